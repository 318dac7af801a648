//! Deletes tenants in the whole cluster. While the unit `tenants.deleted.NAME` exists, all nodes refuse the tenant's
//! clients. One node lets all nodes sweep, round after round. It removes the unit when a round has found nothing on any
//! member. So a deletion survives restarts, and includes nodes that were down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_cluster::Member;
use brokerd_config::stored::{DELETION_PREFIX, Unit};
use proto::admin::query_edit::Action;
use proto::admin::{QueryConfigChange, QueryEdit, QueryTenantData};
use tokio::time::Instant;

use super::StoredConfig;
use super::change::node_text;
use super::peers::{AskError, Request, can_answer};
use super::sweeps::{COUNT_TIME, Progress};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a round with a problem. It spares the node a constant scan of its histories.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// The pause while a member is absent. Other nodes may take over its sessions meanwhile.
const ABSENCE_DELAY: Duration = Duration::from_secs(30);

type Reports = BTreeMap<String, Result<Progress, AskError>>;

/// The rounds of one deletion.
#[derive(Debug, PartialEq, Eq)]
struct Rounds {
    current: u64,
    /// The members at the begin of the round, and whether each was present.
    members: Vec<(String, u64, bool)>,
    /// Whether an earlier round has ended with the same members. Before that, clients may have added data behind a sweep.
    is_repeated: bool,
    /// When the next round begins, if this one has ended.
    next_at: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Poll,
    Wait,
    Finish,
}

impl Rounds {
    fn new(round: u64, members: Vec<(String, u64, bool)>) -> Self {
        Self { current: round, members, is_repeated: false, next_at: None }
    }

    /// Whether to ask the nodes now.
    fn begin(&mut self, members: Vec<(String, u64, bool)>, now: Instant) -> Step {
        if members != self.members {
            *self = Self::new(self.current + 1, members);
        } else if self.next_at.is_some_and(|at| at <= now) {
            (self.current, self.is_repeated, self.next_at) = (self.current + 1, true, None);
        }
        if self.next_at.is_some() { Step::Wait } else { Step::Poll }
    }

    fn record(&mut self, reports: &Reports, now: Instant) -> Step {
        let ended: Vec<&Progress> = reports.values().flatten().filter(|it| it.round == self.current).collect();
        if ended.len() < reports.len() {
            return Step::Poll;
        }
        let is_clean = self.is_repeated && ended.iter().all(|it| it.is_clean);
        if is_clean && self.members.iter().all(|(.., is_present)| *is_present) {
            return Step::Finish;
        }
        let has_problem = ended.iter().any(|it| it.problem.is_some());
        let delay = if is_clean {
            ABSENCE_DELAY
        } else if has_problem {
            RETRY_DELAY
        } else {
            Duration::ZERO
        };
        self.next_at = Some(now + delay);
        Step::Wait
    }
}

fn is_present(member: &Member) -> bool {
    can_answer(member)
}

impl StoredConfig {
    /// Runs until it is dropped.
    pub(super) async fn run_deletions(self: &Arc<Self>) {
        let mut all: BTreeMap<String, (u64, Rounds)> = BTreeMap::new();
        loop {
            let stored = self.reloader.stored();
            let tenants = stored.deletions();
            let others = if tenants.is_empty() { Vec::new() } else { self.other_members() };
            let is_leader = !tenants.is_empty() && self.leader().is_none();
            all.retain(|tenant, _| is_leader && tenants.contains(tenant));
            for tenant in tenants.iter().filter(|_| is_leader) {
                let id = stored.version_of(&format!("{DELETION_PREFIX}{tenant}"));
                let known = all.remove(tenant).filter(|(known, _)| *known == id).map(|(_, rounds)| rounds);
                // Another node may have led before, with other numbers.
                let mut rounds = known.unwrap_or_else(|| Rounds::new(stored.table().now(), Vec::new()));
                self.advance(tenant, id, &mut rounds, &others).await;
                all.insert(tenant.clone(), (id, rounds));
            }
            let pause = if tenants.is_empty() { IDLE_INTERVAL } else { POLL_INTERVAL };
            let _ = tokio::time::timeout(pause, self.has_applied.notified()).await;
        }
    }

    async fn advance(self: &Arc<Self>, tenant: &str, id: u64, rounds: &mut Rounds, others: &[Member]) {
        let members = others.iter().map(|it| (it.name.clone(), it.generation, is_present(it))).collect();
        if rounds.begin(members, Instant::now()) == Step::Wait {
            return;
        }
        let request = Request::DeleteTenant { tenant: tenant.to_owned(), round: Some(rounds.current) };
        let present = others.iter().filter(|it| is_present(it)).cloned().collect();
        let reports = self.ask_these(present, &request, FETCH_TIMEOUT).await;
        if rounds.record(&reports, Instant::now()) == Step::Finish {
            let mut edit =
                QueryEdit::new(Action::Remove, format!("{DELETION_PREFIX}{tenant}"), &serde_json::Value::Null);
            edit.etag = format!("{id:x}");
            let change = QueryConfigChange { edits: vec![edit], is_forced: true, ..QueryConfigChange::default() };
            if Box::pin(self.change(&change, &self.node)).await.problems.is_empty() {
                tracing::info!(tenant, "deleted a tenant");
            }
        }
    }

    /// What a deletion would remove.
    pub(super) async fn count_tenant(self: &Arc<Self>, tenant: &str) -> Result<QueryTenantData, String> {
        Unit::parse(&format!("{DELETION_PREFIX}{tenant}")).map_err(|_| invalid_name(tenant))?;
        let reports = self.ask_all(&Request::CountTenant(tenant.to_owned()), COUNT_TIME + FETCH_TIMEOUT).await;
        Ok(self.tenant_data(tenant, &reports, false))
    }

    /// What a deletion has removed so far.
    pub(super) async fn deletion_progress(self: &Arc<Self>, tenant: &str) -> QueryTenantData {
        let reports =
            self.ask_all(&Request::DeleteTenant { tenant: tenant.to_owned(), round: None }, FETCH_TIMEOUT).await;
        self.tenant_data(tenant, &reports, true)
    }

    /// All nodes have the same users and retained messages, so these are not added up.
    fn tenant_data(&self, tenant: &str, reports: &Reports, are_deleted: bool) -> QueryTenantData {
        let mut data = QueryTenantData::default();
        for (node, report) in reports {
            let Progress { totals, problem, .. } = match report {
                Ok(progress) => progress,
                Err(error) => {
                    data.problems.push(node_text(node, error.to_string()));
                    continue;
                }
            };
            data.users = data.users.max(totals.users);
            data.groups = data.groups.max(totals.groups);
            data.rules = data.rules.max(totals.rules);
            data.retained = data.retained.max(totals.retained);
            data.sessions += totals.sessions;
            data.delayed += totals.delayed;
            data.recorded += totals.recorded;
            data.problems.extend(problem.iter().map(|text| node_text(node, text)));
        }
        data.absent_nodes = self.other_members().into_iter().filter(|it| !is_present(it)).map(|it| it.name).collect();
        let is_clean = |report: &Result<Progress, AskError>| report.as_ref().is_ok_and(|progress| progress.is_clean);
        let is_waiting = are_deleted && !data.absent_nodes.is_empty() && reports.values().all(is_clean);
        data.state = match self.reloader.stored().deletions().contains(tenant) {
            false => "none",
            true if is_waiting => "waiting",
            true => "deleting",
        }
        .into();
        data
    }
}

fn invalid_name(tenant: &str) -> String {
    let shown = brokerd_config::printable(&tenant.chars().take(100).collect::<String>());
    format!("`{shown}` is not the name of a tenant: `brokerctl tenants list` shows all tenants")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn play(rounds: &mut Rounds, is_present: bool, is_clean: bool, now: Instant) -> Step {
        if rounds.begin(vec![("n2".into(), 1, is_present)], now) == Step::Wait {
            return Step::Wait;
        }
        let progress = Progress { round: rounds.current, is_clean, ..Progress::default() };
        rounds.record(&[("n1".to_owned(), Ok(progress))].into(), now)
    }

    #[test]
    fn deletion_ends_with_a_repeated_clean_round_of_all_members() {
        let (mut rounds, now) = (Rounds::new(1, Vec::new()), Instant::now());
        let steps = [(false, false), (false, true), (false, true), (true, true), (true, false), (true, true)];
        let results = steps.map(|(is_present, is_clean)| play(&mut rounds, is_present, is_clean, now) == Step::Finish);
        assert_eq!(results, [false, false, false, false, false, true]);
    }

    #[test]
    fn silent_node_holds_the_round_up() {
        let (mut rounds, now) = (Rounds::new(1, Vec::new()), Instant::now());
        rounds.is_repeated = true;
        assert_eq!(rounds.record(&[("n1".to_owned(), Err(AskError::NoAnswer))].into(), now), Step::Poll);
    }
}
