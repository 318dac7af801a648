//! A change of the stored configuration: all nodes that are up check it, this node stores it, and all apply it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use brokerd_access::identities::{Key, NodeResults, Row, Stamp, orders, settings};
use brokerd_config::stored::{Skipped, TENANT_PREFIX, Unit, shown, why_skipped, with_units};
use prost::Message;
use proto::admin::query_config_changed::Refusal;
use proto::admin::query_edit::Action;
use proto::admin::{QueryConfigChange, QueryConfigChanged, QueryEdit, QueryNodeResult, QueryNodeText};
use serde::{Deserialize, Serialize};

use super::census::Census;
use super::check::{self, Proposal, Verdict};
use super::edits::{self, Draft, Refused};
use super::leftovers::delete_messages;
use super::peers::{AskError, Request, can_answer};
use super::versions::Versions;
use super::{StoredConfig, headers, losses};

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// A node waits up to five seconds each for new bridges and histories.
const APPLY_TIMEOUT: Duration = Duration::from_secs(15);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(24);

type Drafts = BTreeMap<String, Draft>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Written {
    unit: String,
    id: u64,
    deletes_data: bool,
}

/// What has become of a change on one node. Worse results come later.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Applied,
    Hidden(String),
    Ignored,
    Pending(String),
    Failed(String),
}

impl Outcome {
    pub(super) fn of(unit: &str, skipped: Option<Skipped>) -> Self {
        match skipped {
            None => Self::Applied,
            Some(Skipped::Hidden(place)) => Self::Hidden(format!("{place} hides {unit}")),
            Some(Skipped::Ignored) => Self::Ignored,
            Some(Skipped::Failed(why)) => Self::Failed(why),
        }
    }

    pub(super) fn on_node(self, node: &str) -> QueryNodeResult {
        match self {
            Self::Applied => node_result(node, "applied", String::new()),
            Self::Hidden(why) => node_result(node, "hidden", why),
            Self::Ignored => node_result(node, "ignored", "`stored.ignore` skips it".into()),
            Self::Pending(why) => node_result(node, "pending", why),
            Self::Failed(why) => node_result(node, "failed", why),
        }
    }
}

fn node_result(node: &str, state: &str, why: String) -> QueryNodeResult {
    QueryNodeResult { node: node.to_owned(), state: state.to_owned(), why }
}

pub(super) fn node_text(node: &str, text: impl Into<String>) -> QueryNodeText {
    QueryNodeText { node: node.to_owned(), text: text.into() }
}

fn refusal(kind: Refusal, problems: Vec<QueryNodeText>) -> QueryConfigChanged {
    QueryConfigChanged { refusal: kind.into(), problems, ..QueryConfigChanged::default() }
}

impl StoredConfig {
    /// The first node by name makes all changes, so that two of them cannot both pass the checks. If that node is starting,
    /// or is the hanging reason for a forced change, this node takes its place.
    pub(super) async fn submit(self: &Arc<Self>, change: &QueryConfigChange, author: &str) -> QueryConfigChanged {
        let Some(leader) = self.leader().filter(|_| !change.is_forced) else {
            return self.change(change, author).await;
        };
        let request = Request::Change { change: change.encode_to_vec(), author: author.to_owned() };
        let node = leader.name.clone();
        // A change would wait much longer for a node that hangs.
        let answer = match self.ask_one::<Vec<u8>>(leader.clone(), Request::Digest, CHECK_TIMEOUT).await {
            Ok(_) => self.ask_one::<Option<Vec<u8>>>(leader, request, CHANGE_TIMEOUT).await,
            Err(AskError::NoAnswer) => {
                return refusal(Refusal::NoAnswer, vec![node_text(&node, AskError::NoAnswer.to_string())]);
            }
            Err(error) => Err(error),
        };
        match answer.map(|bytes| QueryConfigChanged::decode(&*bytes?).ok()) {
            Ok(Some(changed)) => changed,
            Ok(None) | Err(AskError::NotServing) => self.change(change, author).await,
            Err(AskError::NoAnswer) => {
                let why = format!(
                    "`{node}` has stopped answering during the change: `brokerctl conf versions` shows whether it is stored"
                );
                refusal(Refusal::NoAnswer, vec![node_text("", why)])
            }
        }
    }

    /// Answers [`Request::Change`]. `None` while this node is starting.
    pub(super) async fn change_for_peer(self: &Arc<Self>, change: &[u8], author: &str) -> Option<Vec<u8>> {
        let change = QueryConfigChange::decode(change).ok().filter(|_| self.reloader.has_started())?;
        Some(self.change(&change, author).await.encode_to_vec())
    }

    pub(super) async fn change(self: &Arc<Self>, change: &QueryConfigChange, author: &str) -> QueryConfigChanged {
        // Otherwise two changes through this node could each pass a check that both together would fail.
        let _one_at_a_time = self.changing.lock().await;
        let mut drafts = match self.drafts(change) {
            Ok(drafts) if drafts.is_empty() => return QueryConfigChanged::default(),
            Ok(drafts) => drafts,
            Err(refused) => return refused,
        };
        let proposal = |(unit, draft): (&String, &Draft)| Proposal {
            unit: unit.clone(),
            base: draft.old.id(),
            value: draft.new.clone(),
            deletes_data: draft.deletes_data,
        };
        let request = Request::Check(drafts.iter().map(proposal).collect());
        let others = self.other_members().into_iter().filter(|it| !change.is_forced && can_answer(it));
        let verdicts = self.ask_these(others.collect(), &request, CHECK_TIMEOUT).await;
        let census = self.census(&verdicts);
        if let Some(why) = drafts.iter().find_map(|(unit, draft)| census.why_not_deletable(unit, draft)) {
            return refusal(Refusal::NoAnswer, vec![node_text("", why)]);
        }
        let mut changed = judge(change, &mut drafts, verdicts, &census);
        changed.warnings.extend(drafts.iter().filter_map(|(unit, draft)| headers::removal_warning(unit, draft)));
        changed.changes = drafts.iter().flat_map(|(unit, draft)| edits::key_changes(unit, draft)).collect();
        if changed.refusal() != Refusal::None {
            return changed;
        }
        changed.warnings.extend(self.first_secret_warning(&drafts));
        if change.is_dry_run {
            return changed;
        }
        let (written, stored) = self.store(&drafts, author).await;
        if written.len() < drafts.len() {
            changed.refusal = Refusal::Changed.into();
            let why =
                format!("another change came first, so only {} of {} units were stored", written.len(), drafts.len());
            changed.problems.push(node_text("", why));
        }
        if drafts.keys().any(|unit| !unit.starts_with(TENANT_PREFIX)) {
            self.exchange_markers().await;
        }
        changed.nodes = self.apply_everywhere(written, stored, change.is_forced).await;
        changed
    }

    fn drafts(&self, change: &QueryConfigChange) -> Result<Drafts, QueryConfigChanged> {
        let table = self.reloader.stored().table();
        let drafts = if !table.is_whole() {
            Err(Refused::new(Refusal::NoAnswer, "this node is still copying the configuration: try again in a moment"))
        } else if change.is_forced && change.edits.iter().any(|edit| edit.action() != Action::Remove) {
            Err(Refused::new(Refusal::Invalid, "only a removal can be forced"))
        } else {
            edits::drafts(&change.edits, |unit| Versions::read(table, unit))
        };
        // An outdated value applies again once it is stored as a new version.
        let is_needed = |(unit, draft): &(String, Draft)| {
            draft.is_change() || draft.new.is_some() && self.reloader.stored().is_outdated(unit, draft.old.id())
        };
        let drafts = drafts.map(|drafts| drafts.into_iter().filter(is_needed).collect());
        drafts.map_err(|Refused { kind, missing, why }| {
            let local = self.reloader.stored().local();
            match missing.and_then(|unit| Some((why_skipped(&local, &unit)?, unit))) {
                Some((Skipped::Hidden(place), unit)) => {
                    let why = format!("{unit}: is not stored, but set in {place}: change it there, and reload");
                    refusal(Refusal::Hidden, vec![node_text(&self.node, why)])
                }
                _ => refusal(kind, vec![node_text("", why)]),
            }
        })
    }

    fn census(&self, verdicts: &BTreeMap<String, Result<Verdict, AskError>>) -> Census {
        let absent = self.other_members().into_iter().filter(|member| !can_answer(member) && !member.is_empty);
        let is_replicated = self.cluster.as_ref().is_some_and(|cluster| cluster.service().is_replicated());
        let has_failover = self.shared_store.is_some() || is_replicated;
        Census::new(verdicts.values().flatten(), absent.map(|member| member.name).collect(), has_failover)
    }

    fn first_secret_warning(&self, drafts: &Drafts) -> Option<QueryNodeText> {
        let has_secret = |(unit, draft): (&String, &Draft)| draft.new.iter().any(|value| shown(unit, value) != *value);
        let text =
            "backups now contain a secret, so `data export` needs the local admin socket or one of `stored.writers`";
        (drafts.iter().any(has_secret) && !self.stores_secrets()).then(|| node_text("", text))
    }

    /// Leaves out a unit whose row has changed since its draft.
    async fn store(&self, drafts: &Drafts, author: &str) -> (Vec<Written>, NodeResults) {
        let keys: Vec<Key> =
            drafts.keys().filter_map(|unit| Key::new(brokerd_access::identities::Kind::Setting, unit).ok()).collect();
        let write = |key: &Key, row: &mut Row, stamp: Stamp| {
            let draft = drafts.get(&*key.name).ok_or(orders::Refusal::Unknown)?;
            if row.about.as_ref().map_or(0, |about| Versions::parse(&about.definition).id()) != draft.old.id() {
                return Err(orders::Refusal::Changed);
            }
            let versions = if draft.deletes_data && check::session_of(&key.name).is_some() {
                draft.old.followed_by_deletion(stamp.hlc, author)
            } else {
                draft.old.followed_by(stamp.hlc, author, draft.new.clone())
            };
            settings::write(row, stamp, versions);
            Ok(Written { unit: key.name.to_string(), id: stamp.hlc, deletes_data: draft.deletes_data })
        };
        let (written, stored) = self.reloader.stored().table().change_all(&keys, write).await;
        let written: Vec<Written> = written.into_iter().flatten().collect();
        for Written { unit, .. } in &written {
            let version = drafts.get(unit).map(|draft| draft.old.number() + 1);
            tracing::info!(unit, version, author, "changed the stored configuration");
        }
        (written, stored)
    }

    async fn apply_everywhere(
        self: &Arc<Self>,
        written: Vec<Written>,
        stored: NodeResults,
        is_forced: bool,
    ) -> Vec<QueryNodeResult> {
        let unconfirmed: Vec<String> = stored.into_iter().filter(|it| it.error.is_some()).map(|it| it.node).collect();
        let others = self.other_members().into_iter().filter(can_answer);
        // A change is forced because a node hangs.
        let (hanging, others): (Vec<_>, Vec<_>) = others.partition(|it| is_forced && unconfirmed.contains(&it.name));
        let mut answers = self.ask_these(others, &Request::Apply { written, unconfirmed }, APPLY_TIMEOUT).await;
        answers.extend(hanging.into_iter().map(|member| (member.name, Err(AskError::NoAnswer))));
        let outcome = |answer: Result<Outcome, AskError>| match answer {
            Ok(outcome) => outcome,
            Err(AskError::NoAnswer) => Outcome::Pending("it has not answered in time".into()),
            Err(error) => Outcome::Failed(error.to_string()),
        };
        let outcomes: BTreeMap<String, Outcome> =
            answers.into_iter().map(|(node, answer)| (node, outcome(answer))).collect();
        let absent = self.other_members().into_iter().filter(|member| !outcomes.contains_key(&member.name));
        let absent: Vec<_> =
            absent.map(|it| node_result(&it.name, "down", "it gets the change when it returns".into())).collect();
        outcomes.into_iter().map(|(node, outcome)| outcome.on_node(&node)).chain(absent).collect()
    }

    /// Answers [`Request::Apply`].
    pub(super) async fn apply(&self, written: Vec<Written>, must_persist: bool) -> Outcome {
        let stored = self.reloader.stored();
        stored.mark_changed(written.iter().map(|it| it.unit.clone()));
        if !self.reloader.has_started() {
            return Outcome::Pending("it is starting".into());
        }
        self.reloader.apply_stored().await;
        let (running, mut worst) = (stored.effective(), Outcome::Applied);
        if must_persist
            && let Err(error) = settings::persist(stored.table(), written.iter().map(|it| it.unit.as_str())).await
        {
            worst = Outcome::Pending(format!("it writes the change to its disk as soon as it can: {error}"));
        }
        for Written { unit, id, deletes_data } in written {
            if stored.version_of(&unit) < id {
                worst = worst.max(Outcome::Pending("it has not got the change yet".into()));
                continue;
            }
            worst = worst.max(Outcome::of(&unit, stored.skipped(&unit)));
            if deletes_data && !check::is_in_force(&running, &unit) && delete_messages(&self.workers, &unit).await {
                self.workers.commit().await;
            }
        }
        worst
    }

    /// Tests the connection from this node.
    pub(super) async fn probe(&self, edit: &QueryEdit) -> QueryConfigChanged {
        let stored = self.reloader.stored();
        let invalid = |texts: Vec<String>| {
            refusal(Refusal::Invalid, texts.into_iter().map(|it| node_text(&self.node, it)).collect())
        };
        let Ok(Unit::Bridge(name)) = Unit::parse(&edit.key) else {
            return invalid(vec![Unit::parse(&edit.key).err().unwrap_or_else(|| "only a bridge can be tested".into())]);
        };
        let value = match edits::drafts(std::slice::from_ref(edit), |unit| Versions::read(stored.table(), unit)) {
            Ok(mut drafts) => drafts.remove(&edit.key).and_then(|draft| draft.new),
            Err(Refused { kind, why, .. }) => return refusal(kind, vec![node_text("", why)]),
        };
        let units = value.map(|value| (edit.key.clone(), value)).into_iter().collect();
        let tested = match with_units(&stored.local(), &units) {
            Ok(tested) => tested,
            Err(problems) => return invalid(problems.iter().map(ToString::to_string).collect()),
        };
        // Without a value, the name could be that of a local bridge.
        let Some(bridge) = check::bridge(&tested, name).filter(|_| !units.is_empty()) else {
            return invalid(vec!["the bridge has no value".into()]);
        };
        let outcome = Box::pin(self.bridges.probe(bridge)).await.map_or_else(Outcome::Failed, |()| Outcome::Applied);
        let mut changed = QueryConfigChanged::default();
        changed.nodes.push(outcome.on_node(&self.node));
        changed
    }
}

/// Combines the verdicts. The data of a unit stays if a node still has it in its file.
fn judge(
    change: &QueryConfigChange,
    drafts: &mut Drafts,
    verdicts: BTreeMap<String, Result<Verdict, AskError>>,
    census: &Census,
) -> QueryConfigChanged {
    let mut objections: BTreeMap<u8, (Refusal, Vec<QueryNodeText>)> = BTreeMap::new();
    let mut object = |kind: Refusal, node: &str, text: String| {
        let order = [Refusal::Invalid, Refusal::NoAnswer, Refusal::Changed, Refusal::Hidden, Refusal::Unconfirmed];
        let rank = (0..).zip(order).find(|(_, other)| *other == kind).map_or(0, |(rank, _)| rank);
        objections.entry(rank).or_insert_with(|| (kind, Vec::new())).1.push(node_text(node, text));
    };
    let (mut warnings, mut kept) = (Vec::new(), BTreeSet::new());
    for (node, verdict) in verdicts {
        let verdict = match verdict {
            Ok(verdict) => verdict,
            Err(error) => {
                let kind = if error == AskError::NoAnswer { Refusal::NoAnswer } else { Refusal::Invalid };
                object(kind, &node, error.to_string());
                continue;
            }
        };
        verdict.problems.into_iter().for_each(|text| object(Refusal::Invalid, &node, text));
        for unit in verdict.outdated {
            object(Refusal::Changed, &node, format!("{unit}: was changed in the meantime: try again"));
        }
        for (unit, place) in verdict.hidden {
            let is_written = drafts.get(&unit).is_some_and(|draft| draft.new.is_some());
            if is_written && !change.allows_hidden {
                object(Refusal::Hidden, &node, format!("{unit}: is set in {place}, which wins over a stored value"));
            } else if !is_written {
                warnings.push(node_text(&node, format!("{unit}: is also set in {place}, which stays in force")));
                kept.insert(unit);
            }
        }
        for text in verdict.losses.into_iter().filter(|_| !change.is_confirmed) {
            object(Refusal::Unconfirmed, &node, text);
        }
        warnings.extend(verdict.warnings.into_iter().map(|text| node_text(&node, text)));
    }
    for (unit, draft) in drafts {
        draft.deletes_data &= !kept.contains(unit);
        if !change.is_confirmed && !kept.contains(unit) && census.may_lose_uncounted(unit, draft) {
            object(Refusal::Unconfirmed, "", losses::uncounted(unit));
        }
        if let Ok(Unit::Deletion(tenant)) = Unit::parse(unit)
            && draft.new.is_some()
            && !change.is_confirmed
        {
            object(Refusal::Unconfirmed, "", format!("all users, sessions and messages of the tenant {tenant}"));
        }
    }
    let (kind, problems) = objections.into_values().next().unwrap_or_default();
    let mut changed = refusal(kind, problems);
    changed.warnings = warnings;
    changed
}
