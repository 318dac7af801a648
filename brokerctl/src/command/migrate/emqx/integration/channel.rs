//! Finds EMQX's actions, sources and older bridges. Each becomes one bridge.

use super::super::node::Node;
use super::{Origin, objects};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Source,
    Action,
    /// Before EMQX 5.4, one section had the settings of a connector and of its action.
    Bridge,
}

pub(super) struct Channel<'n> {
    pub(super) origin: Origin,
    pub(super) role: Role,
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) node: &'n Node,
    pub(super) connector: Option<&'n Node>,
    pub(super) connector_label: String,
}

/// The present name of a type that EMQX has renamed.
pub(super) fn family(kind: &str) -> &str {
    match kind {
        "webhook" => "http",
        "kafka" => "kafka_producer",
        "influxdb_api_v1" | "influxdb_api_v2" => "influxdb",
        other => other,
    }
}

/// Sources come first, so that they keep the names that rules have in their SQL.
pub(super) fn all(config: &Node) -> Vec<Channel<'_>> {
    let mut channels = Vec::new();
    for (table, role) in [("sources", Role::Source), ("actions", Role::Action), ("bridges", Role::Bridge)] {
        for (kind, nodes) in objects(config.get(table)) {
            for (name, node) in objects(Some(nodes)) {
                let label = format!("{table}.{kind}.{name}");
                let (connector, connector_label) = if role == Role::Bridge {
                    (Some(node), label.clone())
                } else {
                    let name = node.read("connector", Some).unwrap_or_default();
                    let find = |kind| config.get("connectors")?.field(kind)?.field(name);
                    (find(&kind).or_else(|| find(family(&kind))), format!("connectors.{kind}.{name}"))
                };
                let is_active = !connector.into_iter().chain([node]).any(|it| it.is("enable", "false"));
                let origin = Origin { label, place: node.place.clone(), is_active };
                channels.push(Channel { origin, role, kind: kind.clone(), name, node, connector, connector_label });
            }
        }
    }
    channels
}
