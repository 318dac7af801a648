//! Which listeners EMQX opens.

use super::node::{Node, Value};
use super::values::boolean;

/// EMQX has these listeners even if the configuration does not mention them.
pub(super) const DEFAULT_LISTENERS: [(&str, u16); 4] = [("tcp", 1883), ("ssl", 8883), ("ws", 8083), ("wss", 8084)];

pub(super) fn named<'n>(config: &'n Node, kind: &str) -> Vec<(String, &'n Node)> {
    config.get(&format!("listeners.{kind}")).filter(|it| it.is_object()).map(Node::children).unwrap_or_default()
}

pub(super) fn is_enabled(node: &Node) -> bool {
    let is_deleted = matches!(node.value, Value::Null) || node.text() == Some("marked_for_deletion");
    !is_deleted && !["enable", "enabled"].map(|key| node.read(key, boolean)).contains(&Some(false))
}

/// The kind, the name and the settings of each enabled listener that the configuration names.
pub(super) fn enabled(config: &Node) -> impl Iterator<Item = (&'static str, String, &Node)> {
    let of_kind = |(kind, _)| named(config, kind).into_iter().map(move |(name, node)| (kind, name, node));
    DEFAULT_LISTENERS.into_iter().flat_map(of_kind).filter(|(.., node)| is_enabled(node))
}
