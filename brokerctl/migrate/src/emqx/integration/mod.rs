//! Translates EMQX's data integration: rules, and the connectors, actions, sources and bridges that they use.
//!
//! An active integration without a translation closes all listeners, because brokerd would acknowledge messages and not
//! forward them.

mod bridge;
mod channel;
mod draft;
mod http;
mod influxdb;
mod insert;
mod kafka;
mod mqtt;
mod origin;
mod postgres;
mod rule;
mod sql_text;
mod translator;

use self::origin::child_objects;
pub(super) use self::translator::Integration;
use self::translator::Translator;
use super::super::paths::Paths;
use super::super::report::Report;
use super::node::Node;

pub(super) fn read(config: &Node, paths: &Paths, report: &mut Report) -> Integration {
    let (result, bridge_names, rule_names, sinks, targets, sources, rule_count) = Default::default();
    let mut translator =
        Translator { paths, report, result, bridge_names, rule_names, sinks, targets, sources, rule_count };
    let channels = channel::find_all(config);
    let implied: Vec<_> = channels.iter().flat_map(|channel| translator.add_bridge(channel)).collect();
    for (id, node) in child_objects(config.get("rule_engine.rules")) {
        translator.add_emqx_rule(&id, node);
        node.consume();
    }
    for (origin, definition) in implied {
        translator.add_rule(&origin, definition, None);
    }
    for (kind, connectors) in child_objects(config.get("connectors")) {
        for (name, node) in child_objects(Some(connectors)) {
            if !channels.iter().any(|it| it.connector.is_some_and(|used| std::ptr::eq(used, node))) {
                let why = format!("`connectors.{kind}.{name}`: no action or source uses it, so it is left out");
                translator.report.note(&node.place, why);
            }
        }
    }
    channels.iter().flat_map(|channel| channel.connector.into_iter().chain([channel.node])).for_each(Node::consume);
    translator.result
}
