//! Deletes the rows that full queues have dropped, once no node can refuse the messages that took their places.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::boxed;
use brokerd_engine::worker::Workers;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Answer, Handover, Item, REQUEST_TIMEOUT};

/// Longer than a publisher waits by default (`cluster.route_grace`).
const MAX_WAIT: Duration = Duration::from_secs(70);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// So a node whose queues stay full sends at most 100 requests a second.
const PAUSE_PER_NODE: Duration = Duration::from_millis(10);

/// Runs until it is dropped.
pub(in crate::broker) async fn delete_dropped_messages(workers: Workers, peers: Option<Arc<Handover>>) {
    loop {
        workers.await_evicted_rows().await;
        let mut asked = JoinSet::new();
        if let Some(handover) = &peers {
            for node in other_nodes(handover) {
                asked.spawn(boxed(await_answers_of(handover.clone(), node)));
            }
        }
        let nodes = u32::try_from(1 + asked.len()).unwrap_or(u32::MAX);
        let _ =
            timeout(MAX_WAIT, async { tokio::join!(workers.await_answered_publications(), asked.join_all()) }).await;
        workers.delete_evicted_rows().await;
        sleep(PAUSE_PER_NODE * nodes).await;
    }
}

fn other_nodes(handover: &Handover) -> Vec<String> {
    handover.peers()
}

async fn await_answers_of(handover: Arc<Handover>, node: String) {
    while handover.send(&node, Item::AwaitAnswers(<_>::default())).await != Answer::Taken
        && other_nodes(&handover).contains(&node)
    {
        sleep(RETRY_DELAY).await;
    }
}

pub(super) async fn receive(workers: &Workers) -> Option<Answer> {
    timeout(REQUEST_TIMEOUT, workers.await_answered_publications()).await.ok().map(|()| Answer::Taken)
}
