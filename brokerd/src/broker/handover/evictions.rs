//! Deletes the rows that full queues have dropped, once no node can refuse the messages that took their places.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::boxed;
use brokerd_engine::internal::{await_answered_publications, await_evicted_rows, delete_evicted_rows};
use brokerd_engine::worker::Workers;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Answer, Handover, Item, REQUEST_TIMEOUT};

/// Longer than a publisher waits by default (`cluster.route_grace`). A peer of an earlier version never answers.
const MAX_WAIT: Duration = Duration::from_secs(70);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// So a node whose queues stay full sends at most 100 requests a second.
const PAUSE_PER_NODE: Duration = Duration::from_millis(10);

/// Runs until it is dropped.
pub(in crate::broker) async fn delete_dropped_messages(workers: Workers, peers: Option<Arc<Handover>>) {
    loop {
        await_evicted_rows(&workers).await;
        let mut asked = JoinSet::new();
        if let Some(handover) = &peers {
            for node in other_nodes(handover) {
                asked.spawn(boxed(await_answers_of(handover.clone(), node)));
            }
        }
        let nodes = u32::try_from(1 + asked.len()).unwrap_or(u32::MAX);
        let _ =
            timeout(MAX_WAIT, async { tokio::join!(await_answered_publications(&workers), asked.join_all()) }).await;
        delete_evicted_rows(&workers).await;
        sleep(PAUSE_PER_NODE * nodes).await;
    }
}

fn other_nodes(handover: &Handover) -> Vec<String> {
    handover.peers()
}

async fn await_answers_of(handover: Arc<Handover>, node: String) {
    while handover.send(&node, Item::AwaitAnswers(())).await != Answer::Taken && other_nodes(&handover).contains(&node)
    {
        sleep(RETRY_DELAY).await;
    }
}

pub(super) async fn receive(workers: &Workers) -> Option<Answer> {
    timeout(REQUEST_TIMEOUT, await_answered_publications(workers)).await.ok().map(|()| Answer::Taken)
}
