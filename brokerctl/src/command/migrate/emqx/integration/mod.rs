//! Translates EMQX's data integration: rules, and the connectors, actions, sources and bridges that they use.
//!
//! Whatever is active in EMQX and has no translation closes all listeners, because brokerd would acknowledge messages
//! and not forward them.

mod channel;
mod draft;
mod http;
mod influxdb;
mod insert;
mod kafka;
mod mqtt;
mod postgres;
mod rule;
mod sql_text;
mod tls;

use std::collections::{HashMap, HashSet};

use rules::Sinks;
use serde_json::Value as Json;

use self::channel::Channel;
use self::draft::Draft;
use super::super::bridges::{MAX_BRIDGES, MAX_NAME};
use super::super::paths::Paths;
use super::super::report::{Place, Remark, Report};
use super::super::section::Section;
use super::node::Node;

/// The reason and the remedy, if something has no translation. They contain no secret.
type Translated<T> = Result<T, String>;

#[derive(Default)]
pub(super) struct Integration {
    pub(super) sections: Vec<Section>,
    /// Why all listeners must stay closed.
    pub(super) closed: Vec<Remark>,
}

/// A part of EMQX's configuration, as remarks name it.
#[derive(Clone)]
struct Origin {
    label: String,
    place: Place,
    is_active: bool,
}

impl Origin {
    fn remark(&self, why: &str) -> Remark {
        Remark::at(&self.place, format!("`{}`: {why}", self.label))
    }
}

/// What has become of an action of EMQX.
#[derive(Clone)]
enum Target {
    /// The action for a rule of brokerd.
    Action(Json),
    Disabled,
    NotTranslated,
}

/// The names that the sections of one table have.
#[derive(Default)]
struct Names(HashSet<String>);

impl Names {
    fn take(&mut self, wanted: &str) -> String {
        let allowed = |c: char| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' };
        let stem: String = wanted.chars().map(allowed).take(MAX_NAME).collect();
        let stem = if stem.is_empty() { "unnamed".to_owned() } else { stem };
        let (mut name, mut number) = (stem.clone(), 1);
        while !self.0.insert(name.clone()) {
            number += 1;
            name = format!("{stem}-{number}");
        }
        name
    }
}

struct Translator<'a> {
    paths: &'a Paths,
    report: &'a mut Report,
    result: Integration,
    bridge_names: Names,
    rule_names: Names,
    /// The bridges that are not commented out.
    sinks: Sinks,
    /// By the type and the name in EMQX.
    targets: HashMap<(String, String), Target>,
    /// The bridge for each source of EMQX.
    sources: HashMap<String, String>,
    /// The number of rules that are not commented out.
    rule_count: usize,
}

pub(super) fn read(config: &Node, paths: &Paths, report: &mut Report) -> Integration {
    let (result, bridge_names, rule_names, sinks, targets, sources, rule_count) = Default::default();
    let mut translator =
        Translator { paths, report, result, bridge_names, rule_names, sinks, targets, sources, rule_count };
    let channels = channel::all(config);
    let implied: Vec<_> = channels.iter().flat_map(|channel| translator.add_bridge(channel)).collect();
    for (id, node) in objects(config.get("rule_engine.rules")) {
        translator.add_rule_of_emqx(&id, node);
        node.consume();
    }
    for (origin, definition) in implied {
        translator.add_rule(&origin, definition, None);
    }
    for (kind, connectors) in objects(config.get("connectors")) {
        for (name, node) in objects(Some(connectors)) {
            if !channels.iter().any(|it| it.connector.is_some_and(|used| std::ptr::eq(used, node))) {
                let why = format!("`connectors.{kind}.{name}`: no action or source uses it, so it is left out");
                translator.report.note(&node.place, why);
            }
        }
    }
    channels.iter().flat_map(|channel| channel.connector.into_iter().chain([channel.node])).for_each(Node::consume);
    translator.result
}

/// The fields that are objects. [`super::leftovers`] judges the others.
fn objects(node: Option<&Node>) -> impl Iterator<Item = (String, &Node)> {
    node.filter(|it| it.is_object()).into_iter().flat_map(Node::children).filter(|(_, node)| node.is_object())
}

impl Translator<'_> {
    /// Reports what has no translation.
    fn refuse(&mut self, origin: &Origin, why: &str) -> Remark {
        let remark = origin.remark(why);
        if origin.is_active {
            self.result.closed.push(remark.clone());
        } else {
            self.report.notes.push(origin.remark(&format!("is disabled in EMQX. Before you use it: {why}")));
        }
        remark
    }

    /// Returns the rules that the bridge needs for its own topics.
    fn add_bridge(&mut self, channel: &Channel<'_>) -> Vec<(Origin, rules::Definition)> {
        let origin = &channel.origin;
        let name = self.bridge_names.take(&channel.name);
        let translated = if self.sinks.len() == MAX_BRIDGES {
            Err(format!("brokerd allows {MAX_BRIDGES} bridges: let several rules share an action"))
        } else {
            Draft::of(channel, name.clone(), self.paths)
        };
        let mut target = if origin.is_active { Target::NotTranslated } else { Target::Disabled };
        let mut implied = Vec::new();
        match translated {
            Err(why) => drop(self.refuse(origin, &why)),
            Ok(mut draft) if !origin.is_active => {
                let remark = origin.remark("it or its connector is disabled in EMQX, so the bridge is commented out");
                self.report.notes.push(remark.clone());
                self.report.notes.extend(draft.report.lost);
                draft.section.disabled.push(remark);
                self.result.sections.push(draft.section);
            }
            Ok(draft) => {
                if name != channel.name {
                    self.report.notes.push(origin.remark(&format!("the bridge is called `{name}` in brokerd")));
                }
                if draft.is_source {
                    self.sources.entry(channel.name.clone()).or_insert_with(|| name.clone());
                }
                if self.sinks.is_empty() {
                    let why = "bridges: each has a queue of 256 MiB, and repeats a message until the target accepts or \
                               refuses it. EMQX's pools, buffers and timeouts do not apply";
                    self.report.note(&origin.place, why);
                }
                self.report.lost.extend(draft.report.lost);
                self.report.notes.extend(draft.report.notes);
                self.sinks.extend(draft.sink.map(|sink| (name, sink)));
                self.result.sections.push(draft.section);
                target = draft.action.map_or(target, Target::Action);
                implied.extend(draft.rules.into_iter().map(|definition| (origin.clone(), definition)));
            }
        }
        if channel.role != channel::Role::Source {
            self.targets.entry((channel::family(&channel.kind).to_owned(), channel.name.clone())).or_insert(target);
        }
        implied
    }
}
