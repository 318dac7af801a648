//! Begins the configured histories, applies their sections, and removes their old messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::alarms::{AlarmCause, Description};
use brokerd_base::registry::Service;
use brokerd_config::History;
use brokerd_engine::worker::{HistoryLocation, HistoryStatus};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::Histories;
use crate::drain::Phase;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a start or a reload waits for its histories.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The registrar begins a history at once, but it may lack the section. Other nodes wait this long, or up to twice as long.
const REGISTRAR_WAIT_MS: u64 = 3000;
const ALARM_DELAY: Duration = Duration::from_secs(5);
/// Peers close their links to a node that is silent for about this long.
const SUSPENSION: Duration = Duration::from_millis(1500);
/// After a suspension, they still drop its QoS 0 messages until their links are open again.
const RECONNECT_TIME: Duration = Duration::from_millis(3500);

/// When this node begins each history that no node has. If two nodes do, the session only moves.
#[derive(Default)]
pub(super) struct MissingHistories(BTreeMap<String, Instant>);

impl MissingHistories {
    fn is_overdue(&mut self, name: &str) -> bool {
        let wait = || Duration::from_millis(REGISTRAR_WAIT_MS + platform::random() % REGISTRAR_WAIT_MS);
        *self.0.entry(name.to_owned()).or_insert_with(|| Instant::now() + wait()) <= Instant::now()
    }
}

impl Histories {
    /// Call this once, when the node has joined its cluster.
    pub async fn start(self: &Arc<Self>, is_store_shared: bool) {
        if !is_store_shared && self.has_unreplicated_peers() {
            self.mark_gaps().await;
        }
        self.apply().await;
        self.follow_filters().await;
    }

    /// Applies the sections that the workers have. On return, the histories of this node miss no message.
    pub async fn apply(self: &Arc<Self>) {
        let _ = timeout(APPLY_TIMEOUT, Box::pin(self.check())).await; // the next check continues
    }

    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let checking = async {
            loop {
                let next = Instant::now() + CHECK_INTERVAL;
                let _ = tokio::time::timeout_at(next, self.trim()).await; // the rest follows after the check
                tokio::time::sleep_until(next).await;
                self.check().await;
            }
        };
        let following = async {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                self.follow_filters().await;
                if self.cluster.as_ref().is_some_and(|cluster| cluster.service() == Service::Serving) {
                    self.workers.report_gap_of_offline_histories().await;
                }
            }
        };
        let shrinking = self.workers.shrink_histories_in_bursts();
        let all = async { tokio::join!(checking, following, shrinking, self.watch_for_gaps()) };
        stop.run_until_cancelled(Box::pin(all)).await;
    }

    /// This loop waits for no peer and no store, so its own delay shows a suspension of the node.
    async fn watch_for_gaps(&self) {
        let (mut last, mut gap_ends) = (Instant::now(), Instant::now());
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let was_suspended = std::mem::replace(&mut last, Instant::now()).elapsed() > CHECK_INTERVAL + SUSPENSION;
            if was_suspended && self.has_unreplicated_peers() {
                gap_ends = last + RECONNECT_TIME;
            }
            if self.workers.take_history_drops() || last < gap_ends {
                self.mark_gaps().await;
            }
        }
    }

    /// Such peers go on without this node. They drop its QoS 0 messages, and queue only a limited amount of the others.
    fn has_unreplicated_peers(&self) -> bool {
        self.cluster.as_ref().is_some_and(|it| it.service() == Service::Unreplicated && it.members().len() > 1)
    }

    async fn mark_gaps(&self) {
        for history in self.workers.local_histories().await {
            self.workers.history(&history.name).mark_gap().await;
        }
    }

    async fn trim(&self) {
        let mut names: std::collections::VecDeque<_> = self.last_statuses().into_iter().map(|it| it.name).collect();
        while let Some(name) = names.pop_front() {
            if self.workers.history(&name).trim().await {
                names.push_back(name);
            }
        }
    }

    async fn check(self: &Arc<Self>) {
        let mut missing = self.missing.lock().await;
        let (sections, mut alarms) = (self.workers.configured_histories(), Vec::new());
        missing.0.retain(|name, _| sections.iter().any(|it| it.name == *name));
        if self.cluster.as_ref().is_none_or(|cluster| cluster.service().is_serving()) {
            for section in &sections {
                if let Err(what) = self.begin_if_missing(&section.name, &mut missing).await {
                    let alarm = AlarmCause::warning("history_down", &section.name, what, "brokerctl history");
                    alarms.push(alarm.after(ALARM_DELAY));
                }
                self.workers.history(&section.name).configure(section.clone()).await;
            }
            for history in self.workers.local_histories().await {
                if sections.iter().all(|it| it.name != history.name) {
                    self.follow_other_nodes(history).await;
                }
            }
        }
        let local = self.workers.local_histories().await;
        alarms.extend(local.iter().filter_map(shortage));
        self.births.lock().retain(|name, _| local.iter().any(|it| it.name == *name));
        *self.local.lock() = local;
        self.alarms.report("history", alarms, Instant::now());
    }

    async fn begin_if_missing(&self, name: &str, missing: &mut MissingHistories) -> Result<(), Description> {
        let history = self.workers.history(name);
        let location = history.locate().await;
        if location != HistoryLocation::Nowhere {
            missing.0.remove(name);
            // A new session would replace the old one when its node returns.
            return if let HistoryLocation::Down(nodes) = location { Err(waits_for(name, &nodes)) } else { Ok(()) };
        }
        let is_leaving = matches!(self.drain.progress().phase, Phase::Moving | Phase::Drained);
        if let Some(cluster) = &self.cluster
            && (is_leaving || !missing.is_overdue(name) && !cluster.claims().must_begin(history.client_id()).await)
        {
            return Ok(());
        }
        // For a while after a deletion, the registrar would take a session with a low epoch for the deleted one.
        let is_first = !self.local.lock().iter().any(|it| it.name == name);
        let lone_member = self.cluster.as_ref().filter(|cluster| is_first && cluster.members().len() == 1);
        let remedy = "Fix that cause. The node tries again every second.";
        history
            .open(lone_member.is_some())
            .await
            .map_err(|why| Description::new(format!("the history {name} cannot begin: {why}"), remedy))?;
        lone_member.inspect(|cluster| cluster.claims().announce_all_again());
        history.mark_gap().await; // a shared store may have had it, while no node was recording
        self.births.lock().remove(name); // a new session uses the same sequence numbers again
        tracing::info!(history = name, "this node records a history");
        Ok(())
    }

    /// For a history without a section on this node. If no node has one, its messages stay until they are too old.
    async fn follow_other_nodes(self: &Arc<Self>, status: HistoryStatus) {
        let (history, mut survey) = (self.workers.history(&status.name), self.survey(|_| false).await);
        let mut wanted =
            History { name: status.name, keep: status.keep, max_bytes: status.max_bytes, ..History::default() };
        if let Some((_, section)) = survey.configured.remove(&wanted.name) {
            wanted.filters = section.filters.into_iter().map(|it| it.filter).collect();
            (wanted.keep, wanted.max_bytes) = (Duration::from_millis(section.keep_ms), section.max_bytes);
        } else if survey.has_silent_node {
            return;
        } else if !status.filters.is_empty() {
            tracing::info!(history = wanted.name, "a history stops recording, because no node has its section");
        } else if status.messages == 0 {
            self.workers.delete_session(history.client_id()).await;
        }
        history.configure(wanted).await;
    }
}

/// A history that is far below its reduced size has lost nothing to the shortage.
fn shortage(history: &HistoryStatus) -> Option<AlarmCause> {
    let reduced = history.reduced_bytes.filter(|reduced| history.bytes >= reduced / 4 * 3)?;
    let what = Description::new(
        format!("the history {} keeps less than its max_bytes, because memory or the store is short", history.name),
        "It gives way to clients. Lower its max_bytes, or raise node.max_memory, or give the store more space.",
    );
    let what = what.field("kept_mib", reduced >> 20).field("max_mib", history.max_bytes >> 20);
    Some(AlarmCause::warning("history_reduced", &history.name, what, "brokerctl history").after(ALARM_DELAY))
}

fn waits_for(name: &str, nodes: &[String]) -> Description {
    Description::new(
        format!("the history {name} waits for a node that is down: {}", nodes.join(", ")),
        "Start that node. If it is gone for good, `brokerctl cluster force-leave` lets an empty history begin.",
    )
}
