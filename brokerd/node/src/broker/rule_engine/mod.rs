//! The rules of this node for operators: stored rules, their metrics, and trials. Connects the table of stored rules,
//! the rulebook and the bridges.

mod changes;
mod differences;
mod metrics;
mod table;
mod trials;

use std::sync::Arc;

use brokerd_access::identities::Identities;
use brokerd_base::registry::Boxed;
use brokerd_base::rulebook::{Counts, LastError, Origin, RuleEntry, Rulebook};
use brokerd_cluster::Cluster;
use brokerd_connectors::Bridges;
use prost::Message;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{self as wire, ListQuestion, NodeAnswer};
use rules::{Definition, Rule};
use serde_json::{Map, Value};

pub(super) use self::differences::watch;
pub(super) use self::metrics::metric_values;
pub use self::metrics::rule_metrics;
pub(super) use self::table::{load, open};
use super::NodeParts;

/// Limit for the rules in one answer.
const PAGE_BYTES: usize = 256 << 10;

pub(super) struct Rules {
    table: Identities,
    rulebook: Arc<Rulebook>,
    bridges: Arc<Bridges>,
    cluster: Option<Cluster>,
    trials: trials::Trials,
}

impl Rules {
    /// From now on, every change of the table takes effect.
    pub(super) async fn new(base: &NodeParts, bridges: Arc<Bridges>, cluster: Option<Cluster>) -> Arc<Self> {
        let (table, rulebook) = (base.stored_rules.clone(), base.workers.rulebook().clone());
        let rules = Arc::new(Self { table, rulebook, bridges, cluster, trials: <_>::default() });
        rules.follow_table().await;
        rules
    }

    /// The cursor is the last id of the previous page.
    fn list(&self, list: &ListQuestion) -> NodeAnswer {
        if let Some(id) = &list.only {
            let rows = self.rulebook.get(id).iter().map(|listed| state(listed, true)).collect();
            return answer(Answer::Rules(wire::RuleStates { rows }));
        }
        let (mut rows, mut bytes, mut next) = (Vec::new(), 0, Vec::new());
        for listed in self.rulebook.list().iter().filter(|listed| *listed.definition.id.as_bytes() > *list.cursor) {
            let row = state(listed, false);
            bytes += row.encoded_len();
            rows.push(row);
            if bytes >= PAGE_BYTES {
                next = listed.definition.id.clone().into_bytes();
                break;
            }
        }
        NodeAnswer { next, ..answer(Answer::Rules(wire::RuleStates { rows })) }
    }

    fn reset(&self, id: &str) -> wire::Ordered {
        let listed = self.rulebook.get(id).inspect(|listed| listed.stats.reset());
        wire::Ordered { is_found: listed.is_some(), why: String::new() }
    }

    async fn answer(self: Arc<Self>, question: Question) -> NodeAnswer {
        answer(match question {
            Question::Rules(list) => return self.list(&list),
            Question::Rule(order) => Answer::RuleChanged(self.change(&order).await),
            Question::RuleReset(id) => Answer::Ordered(self.reset(&id)),
            Question::RuleTrial(order) => Answer::RuleTrial(self.trial(&order).await),
            Question::RulesDigest(_) => Answer::RulesDigest(differences::digest(&self.rulebook)),
            _ => Answer::Error("invalid request about rules".into()),
        })
    }
}

impl brokerd_admin::grpc::RuleControl for Rules {
    fn reply(self: Arc<Self>, question: Question) -> Boxed<'static, NodeAnswer> {
        let task = tokio::spawn(brokerd_base::boxed(self.answer(question)));
        let aborted = |_| answer(Answer::Error("an internal error ended the request: see the log".into()));
        Box::pin(async move { task.await.unwrap_or_else(aborted) })
    }

    fn table(&self) -> &Identities {
        &self.table
    }
}

fn answer(answer: Answer) -> NodeAnswer {
    NodeAnswer { answer: Some(answer), ..NodeAnswer::default() }
}

fn state(RuleEntry { definition, origin, rule, stats }: &RuleEntry, has_errors: bool) -> wire::RuleState {
    let error = |LastError { at, topic, why }| wire::RuleError { at, topic, message: why };
    wire::RuleState {
        id: definition.id.clone(),
        definition: json(definition),
        is_configured: *origin == Origin::Configuration,
        sources: rule.as_deref().map(sources).unwrap_or_default(),
        error: rule.as_ref().err().map(ToString::to_string).unwrap_or_default(),
        counts: Some(counts(stats.counts())),
        errors: if has_errors { stats.last_errors().into_iter().map(error).collect() } else { Vec::new() },
    }
}

fn sources(rule: &Rule) -> Vec<String> {
    let of_messages = rule.message_events().iter().map(|event| event.topic().to_owned());
    rule.sources().iter().map(ToString::to_string).chain(of_messages).collect()
}

const fn counts(Counts { passed, no_result, failed, actions, actions_failed }: Counts) -> wire::RuleCounts {
    wire::RuleCounts { passed, no_result, exceptions: failed, actions, actions_failed }
}

/// Only a map with keys that are not text could fail.
fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// Replaces the keys of a definition with those of a JSON object.
fn patch_definition(base: &Definition, given: &str) -> Result<Definition, String> {
    let given: Map<String, Value> =
        serde_json::from_str(given).map_err(|error| format!("the rule is no JSON object: {error}"))?;
    let mut all = serde_json::to_value(base).map_err(|error| error.to_string())?;
    for (key, value) in given {
        if proto::rules::is_used(&key)? {
            all[&key] = value;
            // After each key, because the error does not name it.
            <Definition as serde::Deserialize>::deserialize(&all).map_err(|error| format!("{key}: {error}"))?;
        }
    }
    serde_json::from_value(all).map_err(|error| error.to_string())
}
