//! Fetches the late messages of sessions whose previous node was too busy to send them, as soon as that node answers.
//! Only in clusters without replicas.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::worker::handle::ShardHandle;
use crate::worker::transfer::fetch::{PAGE_TIMEOUT, SessionFetcher};

/// The maximum number of sessions that are fetched at a time.
const MAX_CONCURRENT: usize = 32;
/// The pause before a busy node is asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Asks the node until it has no messages left, or has no link.
pub(crate) async fn fetch_all_late(shard: ShardHandle, node: Arc<str>) {
    let cluster = shard.borrow().shared().cluster.clone();
    loop {
        if !cluster.hears(&node) {
            return shard.borrow_mut().takeovers_mut().late_message_sources_mut().forget(&node);
        }
        let apart = shard.borrow_mut().takeovers_mut().late_message_sources_mut().begin_requests(&node);
        if apart.is_empty() {
            return;
        }
        let mut asking = JoinSet::new();
        for (client_id, after) in apart {
            asking.spawn_local(fetch_late_messages(shard.clone(), node.clone(), client_id, after));
            if asking.len() >= MAX_CONCURRENT {
                let _ = asking.join_next().await; // a panic there was reported where it happened
            }
        }
        while asking.join_next().await.is_some() {}
        sleep(RETRY_DELAY).await; // the node keeps the remaining sessions as long as it is asked for them
    }
}

async fn fetch_late_messages(shard: ShardHandle, node: Arc<str>, client_id: Arc<str>, mut after: u64) {
    let found = shard.borrow_mut().begin_late_fetch(&client_id, after);
    let is_over = match found {
        Some((session, epoch)) => {
            let taking = SessionFetcher::new(&shard, &client_id, epoch);
            taking.retry_late(&node, session, &mut after, Instant::now() + PAGE_TIMEOUT).await
        }
        None => true,
    };
    shard.borrow_mut().takeovers_mut().late_message_sources_mut().end_request(&node, &client_id, after, is_over);
}
