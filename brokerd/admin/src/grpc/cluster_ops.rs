//! This node's answers about its part in the cluster: drains, alarms, forgotten members.

use std::sync::Arc;

use brokerd_base::alarms::{Alarm, Board};
use brokerd_base::registry::Boxed;
use brokerd_base::router::Index;
use brokerd_base::time::wall_millis;
use brokerd_cluster::{Cluster, ForgetError};
use brokerd_engine::worker::Workers;
use proto::admin as wire;
use proto::admin::NodeAnswer;
use proto::admin::drain_order::What;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;

use super::access_differences::Comparison;
use super::answer::{ThisNode, UNSUPPORTED, command_result, refusal, single_page, split_error};
use super::convert;
use super::topics::NameCache;
use crate::doctor::{Finding, Report};
use crate::drain::{Drain, Order};

/// Reloads the cluster secrets. Returns their ids, or why nothing has changed.
pub type ReloadSecrets = Box<dyn Fn() -> Boxed<'static, Result<String, String>> + Send + Sync>;

/// Examines the node and its machine. May block briefly.
pub type Doctor = Box<dyn Fn() -> Boxed<'static, Report> + Send + Sync>;

pub struct Outside {
    pub drain: Drain,
    pub alarms: Arc<Board>,
    pub alarm_history: Arc<super::AlarmHistory>,
    pub cluster: Option<Cluster>,
    pub handoff: Option<Arc<brokerd_handoff::Handoff>>,
    pub index: Arc<Index>,
    pub workers: Workers,
    pub server_reference: String,
    pub node: String,
    /// Also used for SIGHUP.
    pub reload_secrets: ReloadSecrets,
    pub listing: Listing,
    pub doctor: Doctor,
}

fn findings(Report { findings, checked }: Report) -> wire::Findings {
    let row = |finding: Finding| wire::Finding {
        check: finding.check.into(),
        severity: finding.severity.name().into(),
        what: finding.what,
        why: finding.why,
        next: finding.next,
    };
    let checked = checked.into_iter().map(Into::into).collect();
    wire::Findings { rows: findings.into_iter().map(row).collect(), now: wall_millis(), checked }
}

pub(super) fn alarms(alarms: Vec<Alarm>) -> wire::Alarms {
    let row = |alarm: Alarm| wire::Alarm {
        name: alarm.name.into(),
        subject: alarm.subject,
        what: alarm.what,
        since: alarm.since,
        severity: alarm.severity.name().into(),
        next: alarm.next,
        until: alarm.until.unwrap_or(0),
        statement: alarm.description.statement,
        fields: convert::named_numbers(alarm.description.fields).numbers,
        remedy: alarm.description.remedy,
    };
    wire::Alarms { rows: alarms.into_iter().map(row).collect() }
}

/// The sorted routes of one member, while they are listed.
#[derive(Debug, Default)]
pub struct Listing(pub(super) NameCache);

impl Outside {
    pub(super) async fn reply(&self, this: &ThisNode, question: Question) -> NodeAnswer {
        match question {
            Question::Drain(order) => single_page(Answer::Drain(self.control_drain(&order).await)),
            Question::Forget(forget) => self.forget(&forget),
            Question::Alarms(_) => single_page(Answer::Alarms(self.active_alarms())),
            Question::PastAlarms(_) => single_page(Answer::Alarms(self.alarm_history.past_alarms())),
            Question::Doctor(_) => {
                let (mut report, access) = tokio::join!((self.doctor)(), Comparison::run(this));
                access.add_to(&mut report);
                single_page(Answer::Findings(findings(report)))
            }
            Question::RouteSums(_) => self.route_sums().await,
            Question::RoutesOf(list) => self.routes_of(&list).await,
            Question::RoutesFix(owner) => self.fix_routes(owner).await,
            Question::ReloadSecrets(_) => {
                let (ids, why) = split_error((self.reload_secrets)().await);
                single_page(Answer::Secrets(wire::Secrets { ids, why }))
            }
            _ => refusal("invalid request for the cluster"),
        }
    }

    pub(super) fn active_alarms(&self) -> wire::Alarms {
        alarms(self.alarms.active())
    }

    pub(super) async fn drain_state(&self, error: String) -> wire::Drain {
        let (progress, count) = (self.drain.progress(), self.workers.count().await);
        wire::Drain {
            state: progress.phase.name().into(),
            moved: progress.moved,
            wanted: progress.wanted,
            connected: count.connected,
            offline: count.total.saturating_sub(count.connected),
            rate: progress.rate,
            since: progress.since,
            handed_over: progress.handed_over,
            error,
        }
    }

    pub(super) fn gauges(&self) -> Vec<(&'static str, u64)> {
        let mut figures = vec![("alarms.count", self.alarms.active().len() as u64)];
        figures.extend(self.cluster.iter().flat_map(Cluster::figures));
        figures
    }

    async fn control_drain(&self, order: &wire::DrainOrder) -> wire::Drain {
        let done = match What::try_from(order.what) {
            Ok(What::Status) => Ok(()),
            Ok(What::Start) => {
                let wanted = Order::new(order.rate, order.clients, &order.references, order.is_for_good);
                let wanted = wanted.sessions_to(&order.heirs);
                self.drain.start(wanted).await.map_err(str::to_owned)
            }
            Ok(What::Stop) => self.drain.stop().await,
            Err(_) => Err(UNSUPPORTED.to_owned()),
        };
        self.drain_state(done.err().unwrap_or_default()).await
    }

    fn forget(&self, forget: &wire::ForgetQuestion) -> NodeAnswer {
        let done = match &self.cluster {
            Some(_) if forget.node == self.node => Err(ForgetError::NotDown),
            Some(cluster) => {
                let done = cluster.force_forget(&forget.node, forget.is_trial);
                // A node that has just started knows an absent member only from its view.
                let is_absent = matches!(done, Ok(()) | Err(ForgetError::Unknown));
                let handoff = self.handoff.as_ref();
                let is_in_view =
                    is_absent && handoff.is_some_and(|handoff| handoff.remove(&forget.node, forget.is_trial));
                if is_in_view { Ok(()) } else { done }
            }
            None => Err(ForgetError::Unknown),
        };
        command_result(done != Err(ForgetError::Unknown), done.err())
    }

    async fn fix_routes(&self, owner: String) -> NodeAnswer {
        let Some(cluster) = self.cluster.clone() else { return refusal("this node is not in a cluster") };
        match brokerd_base::blocking(move || cluster.fix_routes(&owner)).await {
            Ok(()) => single_page(Answer::Ordered(wire::Ordered { is_found: true, why: String::new() })),
            Err(error) => refusal(&error.to_string()),
        }
    }
}
