//! Tells all nodes which routed messages were refused after all. Their publishers still have them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::boxed;
use brokerd_base::metrics::Counter;
use brokerd_engine::worker::{RefusedIds, Workers};
use mqtt::MessageId;
use proto::claims::Mark;
use proto::peer::Retraction;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::{Answer, Handover, Item};

/// Each retraction makes every worker scan a table.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
const MAX_WAITING: usize = 65_536;
const RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_TIME: Duration = Duration::from_secs(600);
/// A fenced node refuses all its waiting publications, and has no peers until it has joined again. If a peer retracted
/// only the first of them, their repeats would follow the later ones.
const ABSENCE_GRACE: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(in crate::broker) async fn retract_late_refusals(workers: Workers, peers: Option<Arc<Handover>>) {
    let mut senders = PeerSenders::default();
    loop {
        let refused = Arc::new(workers.take_late_refusals().await);
        if let Some(handover) = &peers {
            senders.send(handover, &refused);
        }
        workers.retract(&refused.ids).await;
        drop(refused);
        sleep(MIN_INTERVAL).await;
    }
}

/// An id, and the batch that stays open until each peer has it.
type Waiting = (Mark, Arc<RefusedIds>);

/// A task for each peer, so that a silent one delays no other.
#[derive(Default)]
struct PeerSenders {
    /// With the time at which the node was last a peer.
    queues: BTreeMap<String, (mpsc::Sender<Waiting>, Instant)>,
    tasks: JoinSet<()>,
}

impl PeerSenders {
    fn send(&mut self, handover: &Arc<Handover>, refused: &Arc<RefusedIds>) {
        let now = Instant::now();
        while self.tasks.try_join_next().is_some() {}
        for node in handover.peers() {
            let (_, seen_at) = self.queues.entry(node).or_insert_with_key(|node| {
                let (queue, waiting) = mpsc::channel(MAX_WAITING);
                self.tasks.spawn(boxed(send_to_peer(handover.clone(), node.clone(), waiting)));
                (queue, now)
            });
            *seen_at = now;
        }
        self.queues.retain(|_, (_, seen_at)| now - *seen_at < ABSENCE_GRACE);
        for (queue, _) in self.queues.values() {
            for id in &refused.ids {
                let id = Mark { origin: id.origin, worker: id.worker.into(), sequence: id.sequence };
                if queue.try_send((id, refused.clone())).is_err() {
                    Counter::RetractionsMissed.count_in_process(1);
                }
            }
        }
    }
}

async fn send_to_peer(handover: Arc<Handover>, node: String, mut waiting: mpsc::Receiver<Waiting>) {
    let mut ids = Vec::new();
    while waiting.recv_many(&mut ids, MAX_WAITING).await > 0 {
        let send =
            || handover.send(&node, Item::Retraction(Retraction { ids: ids.iter().map(|(id, _)| *id).collect() }));
        if !repeat_until_taken(send).await {
            Counter::RetractionsMissed.count_in_process(ids.len() as u64);
        }
        ids.clear();
    }
}

async fn repeat_until_taken<F: Future<Output = Answer>>(mut send: impl FnMut() -> F) -> bool {
    let repeat = async {
        while send().await != Answer::Taken {
            sleep(RETRY_DELAY).await;
        }
    };
    timeout(MAX_RETRY_TIME, repeat).await.is_ok()
}

pub(super) async fn receive(workers: &Workers, retraction: Retraction) -> Option<Answer> {
    let from_wire =
        |id: Mark| Some(MessageId { origin: id.origin, worker: id.worker.try_into().ok()?, sequence: id.sequence });
    let ids: Vec<MessageId> = retraction.ids.into_iter().map(from_wire).collect::<Option<_>>()?;
    workers.retract(&ids).await;
    Some(Answer::Taken)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retraction_is_repeated_until_the_peer_takes_it() {
        let mut answers = vec![Answer::Taken, Answer::NotTaken, Answer::NotTaken];
        assert!(repeat_until_taken(|| ready(answers.pop().unwrap_or(Answer::NotTaken))).await);
        assert_eq!(answers, []);
    }

    #[tokio::test(start_paused = true)]
    async fn peer_that_never_takes_a_retraction_is_given_up() {
        assert!(!repeat_until_taken(|| ready(Answer::NotTaken)).await);
    }
}
