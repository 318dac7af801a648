//! The parts of EMQX's configuration, and why one has no translation.

use super::super::node::Node;
use crate::report::{Location, Remark};

/// A part of EMQX's configuration, as remarks name it.
#[derive(Clone)]
pub(super) struct ConfigOrigin {
    pub(super) label: String,
    pub(super) place: Location,
    pub(super) is_active: bool,
}

impl ConfigOrigin {
    pub(super) fn remark(&self, why: &str) -> Remark {
        Remark::at(&self.place, format!("`{}`: {why}", self.label))
    }
}

/// The fields that are objects. The module `leftovers` checks the others.
pub(super) fn child_objects(node: Option<&Node>) -> impl Iterator<Item = (String, &Node)> {
    node.filter(|it| it.is_object()).into_iter().flat_map(Node::children).filter(|(_, node)| node.is_object())
}
