//! Finds EMQX's actions, sources and older bridges. Each becomes one bridge.

use super::super::node::Node;
use super::origin::{ConfigOrigin, child_objects};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Source,
    Action,
    /// Before EMQX 5.4, one section had the settings of a connector and of its action.
    Bridge,
}

#[derive(Clone)]
pub(super) struct Channel<'n> {
    pub(super) origin: ConfigOrigin,
    pub(super) role: Role,
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) node: &'n Node,
    pub(super) connector: Option<&'n Node>,
    pub(super) connector_label: String,
}

impl Channel<'_> {
    /// An older MQTT bridge has a source and an action. As one bridge, they would send all topics and fetch some of
    /// them, which brokerd takes for a loop.
    fn split_directions(&self) -> Vec<Self> {
        let half = |(key, role): (&str, Role)| {
            let node = self.node.get(key).filter(|it| it.get("remote").is_some())?;
            let label = format!("{}.{key}", self.origin.label);
            let origin = ConfigOrigin { label, place: node.place.clone(), ..self.origin };
            Some(Self { origin, role, node, ..self.clone() })
        };
        let has_halves = self.role == Role::Bridge && self.kind == "mqtt";
        let halves = [("ingress", Role::Source), ("egress", Role::Action)];
        halves.into_iter().filter(|_| has_halves).filter_map(half).collect()
    }
}

/// The present name of a type that EMQX has renamed.
pub(super) fn canonical_type(kind: &str) -> &str {
    match kind {
        "webhook" => "http",
        "kafka" => "kafka_producer",
        "influxdb_api_v1" | "influxdb_api_v2" => "influxdb",
        other => other,
    }
}

/// Sources come first, so that they keep the names that rules have in their SQL.
pub(super) fn find_all(config: &Node) -> Vec<Channel<'_>> {
    let mut channels = Vec::new();
    for (table, role) in [("sources", Role::Source), ("actions", Role::Action), ("bridges", Role::Bridge)] {
        for (kind, nodes) in child_objects(config.get(table)) {
            for (name, node) in child_objects(Some(nodes)) {
                let label = format!("{table}.{kind}.{name}");
                let (connector, connector_label) = if role == Role::Bridge {
                    (Some(node), label.clone())
                } else {
                    let name = node.read("connector", Some).unwrap_or_default();
                    let find = |kind| config.get("connectors")?.field(kind)?.field(name);
                    (find(&kind).or_else(|| find(canonical_type(&kind))), format!("connectors.{kind}.{name}"))
                };
                let is_active = !connector.into_iter().chain([node]).any(|it| it.has_text_at("enable", "false"));
                let origin = ConfigOrigin { label, place: node.place.clone(), is_active };
                let channel = Channel { origin, role, kind: kind.clone(), name, node, connector, connector_label };
                let halves = channel.split_directions();
                channels.extend(if halves.is_empty() { vec![channel] } else { halves });
            }
        }
    }
    channels
}
