//! Makes a bridge of each action or source.

use super::super::connection::Translated;
use super::channel::{Channel, Role, canonical_type};
use super::draft::{BridgeDraft, TranslateFn};
use super::origin::ConfigOrigin;
use super::translator::{TranslatedAction, Translator};
use super::{http, influxdb, kafka, mqtt, postgres};
use crate::bridges::MAX_BRIDGES;

fn translator_for(channel: &Channel<'_>) -> Translated<TranslateFn> {
    Ok(match (canonical_type(&channel.kind), channel.role) {
        ("mqtt", _) => mqtt::translate,
        (kind, Role::Source) => {
            return Err(format!("brokerd has no source of the type `{kind}`: publish these messages over MQTT"));
        }
        ("http", _) => http::translate,
        ("influxdb", _) => influxdb::translate,
        ("kafka_producer", _) => kafka::translate,
        ("pgsql" | "timescale", _) => postgres::translate,
        (kind, _) => {
            return Err(format!(
                "brokerd has no bridge of the type `{kind}`: use a webhook, Kafka, PostgreSQL or an MQTT subscriber"
            ));
        }
    })
}

impl Translator<'_> {
    /// Returns the rules that the bridge needs for its own topics.
    pub(super) fn add_bridge(&mut self, channel: &Channel<'_>) -> Vec<(ConfigOrigin, rules::Definition)> {
        let origin = &channel.origin;
        let name = self.bridge_names.reserve(&channel.name, "unnamed");
        let translated = if self.sinks.len() == MAX_BRIDGES {
            Err(format!("brokerd allows {MAX_BRIDGES} bridges: let several rules share an action"))
        } else {
            translator_for(channel).and_then(|translate| BridgeDraft::new(channel, name.clone(), self.paths, translate))
        };
        let mut target = if origin.is_active { TranslatedAction::NotTranslated } else { TranslatedAction::Disabled };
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
                target = draft.action.map_or(target, TranslatedAction::Action);
                implied.extend(draft.rules.into_iter().map(|definition| (origin.clone(), definition)));
            }
        }
        if channel.role != Role::Source {
            self.targets.entry((canonical_type(&channel.kind).to_owned(), channel.name.clone())).or_insert(target);
        }
        implied
    }
}
