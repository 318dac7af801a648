//! Finds bridges that no node runs, because the node with their session, or their registrar, lacks their configuration.
//! A node that has the configuration then connects to the session, which moves there like that of any client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use brokerd_admin::grpc::Asker;
use brokerd_base::registry::Holder;
use brokerd_connectors::{Bridges, Phase, STARTING};
use parking_lot::Mutex;
use proto::admin::ask_part::Part;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{AskPart, AskRequest, NodeAnswer, NodeQuestion, Nothing};
use tokio_util::sync::CancellationToken;

/// Longer than a node needs to start a bridge whose session has arrived.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The polls before the first candidate adopts a bridge, and between two candidates. The first may be draining.
const POLLS_PER_CANDIDATE: usize = 2;

/// The names of the bridges that this node must adopt.
#[derive(Default)]
pub(in crate::broker) struct Orphans(Mutex<BTreeSet<String>>);

/// The nodes' reports about their bridges, by the name of the bridge.
#[derive(Default)]
struct BridgeReports {
    runners: BTreeMap<String, String>,
    candidates: BTreeMap<String, BTreeSet<String>>,
    /// The bridges whose runners may still be subscribing.
    starting: BTreeSet<String>,
}

/// The names of the bridges whose queues take messages on some node.
pub(in crate::broker) async fn prepared_bridges(asker: &Asker) -> BTreeSet<String> {
    let mut reports = BridgeReports::default();
    reports.collect_reports(asker, String::new()).await;
    reports.runners.into_keys().filter(|name| !reports.starting.contains(name)).collect()
}

impl Orphans {
    pub(super) fn must_adopt(&self, session: &str) -> bool {
        session.strip_prefix("$bridge/").is_some_and(|name| self.0.lock().contains(name))
    }

    pub(in crate::broker) async fn watch(
        self: Arc<Self>,
        bridges: Arc<Bridges>,
        asker: Asker,
        stop: CancellationToken,
    ) {
        let (mut survey, mut polls) = (BridgeReports::default(), BTreeMap::<String, usize>::new());
        let watching = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                self.0.lock().clear(); // the answers may take long
                let standby = bridges.states().filter(|(.., state)| state.phase == Phase::Elsewhere);
                let orphans = survey.find_orphans(&asker, standby.map(|(name, ..)| name).collect()).await;
                polls = orphans.into_iter().map(|name| (name.clone(), polls.get(&name).unwrap_or(&0) + 1)).collect();
                let due = polls.iter().filter(|(name, polls)| survey.is_turn_to_adopt(asker.name(), name, **polls));
                *self.0.lock() = due.map(|(name, _)| name.clone()).collect();
            }
        };
        stop.run_until_cancelled(watching).await;
    }
}

impl BridgeReports {
    /// Asks only the last known node of each bridge, as long as that node still runs it.
    async fn find_orphans(&mut self, asker: &Asker, mut names: Vec<String>) -> Vec<String> {
        let mut last = std::mem::take(self);
        for node in names.iter().filter_map(|name| last.runners.remove(name)).collect::<BTreeSet<_>>() {
            self.collect_reports(asker, node).await;
        }
        if names.iter().all(|name| self.runners.contains_key(name)) || !self.collect_reports(asker, String::new()).await
        {
            return Vec::new(); // an unresponsive node may run them
        }
        names.retain(|name| !self.runners.contains_key(name));
        names
    }

    /// Asks one node, or all for an empty name. Returns whether each has answered.
    async fn collect_reports(&mut self, asker: &Asker, node: String) -> bool {
        let question = Some(NodeQuestion { question: Some(Question::Bridges(Nothing {})) });
        let Ok(mut parts) = asker.ask(AskRequest { question, node, ..AskRequest::default() }) else { return false };
        while let Some(Ok(AskPart { node, part })) = parts.recv().await {
            match part {
                Some(Part::Answer(NodeAnswer { answer: Some(Answer::Bridges(bridges)), .. })) => {
                    for row in bridges.rows {
                        if row.state == "elsewhere" {
                            self.candidates.entry(row.name).or_default().insert(node.clone());
                        } else {
                            if row.why == STARTING {
                                self.starting.insert(row.name.clone());
                            }
                            self.runners.insert(row.name, node.clone());
                        }
                    }
                }
                Some(Part::Summary(summary)) => return summary.silent.is_empty(),
                _ => {}
            }
        }
        false
    }

    /// The candidates take turns, so that they do not take the session from each other after a pause of the cluster.
    fn is_turn_to_adopt(&self, node: &str, bridge: &str, polls: usize) -> bool {
        let Some(candidates) = self.candidates.get(bridge) else { return false };
        let hash = |node: &str| Holder::of(&format!("{node}/{bridge}")).0;
        let rank = candidates.iter().filter(|other| hash(other) < hash(node)).count();
        polls.is_multiple_of(POLLS_PER_CANDIDATE) && (polls / POLLS_PER_CANDIDATE - 1) % candidates.len() == rank
    }
}
