//! Saves the messages that a full disk has left in memory, before this node stops.
//! docs/contributing/decisions/0071-a-backlog-stays-with-its-sender-until-it-is-stored.md

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::router::Outbound;
use brokerd_cluster::Cluster;
use brokerd_handoff::Handoff;
use mqtt::MessageId;
use parking_lot::Mutex;
use store::{State, Store};
use tokio::time::{sleep, timeout};

const PERSIST_TIMEOUT: Duration = Duration::from_secs(10);
/// Added to that timeout, because a large node stores the wills of all its clients.
const TIME_PER_MESSAGE: Duration = Duration::from_micros(200);
const COPY_TIMEOUT: Duration = Duration::from_secs(2);
/// Service managers often kill a process 30 s after SIGTERM.
const SPACE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn connect(cluster: &Cluster, store: &Arc<Store>) {
    let store = Arc::downgrade(store);
    cluster.watch_overflow(move |ids| match store.upgrade() {
        Some(store) => store.find_unwritten(ids),
        None => vec![true; ids.len()],
    });
}

/// With replicas: the copies for full or stopping peers that this node has stored. Without replicas, the file of the queues has them.
#[derive(Default)]
pub(super) struct PersistedCopies(Mutex<BTreeSet<(Arc<str>, u64, MessageId)>>);

impl PersistedCopies {
    /// A full peer may have refused the wills that this stop has caused. A stopping peer takes none.
    pub(super) async fn persist_undelivered(&self, cluster: &Cluster, handoff: &Handoff) {
        let mut messages = cluster.undelivered_to_members();
        messages.append(&mut cluster.unstored_messages());
        self.persist_new(messages, handoff).await;
    }

    pub(super) async fn persist_new(&self, mut messages: Vec<(Arc<str>, u64, Outbound)>, handoff: &Handoff) {
        messages
            .retain(|(peer, generation, one)| !self.0.lock().contains(&(peer.clone(), *generation, one.message.id)));
        let keys: Vec<_> =
            messages.iter().map(|(peer, generation, one)| (peer.clone(), *generation, one.message.id)).collect();
        let limit = PERSIST_TIMEOUT + TIME_PER_MESSAGE.mul_f64(messages.len() as f64);
        match timeout(limit, handoff.persist_unstored(messages)).await {
            Ok(Ok(())) => self.0.lock().extend(keys),
            Ok(Err(error)) => tracing::error!(
                %error,
                "cannot store the messages that another node has not stored: free space on both disks"
            ),
            Err(_) => tracing::warn!("the store has not confirmed the messages that another node has not stored"),
        }
    }
}

/// Without even its working space, the store is down, and its queue has the last changes.
fn lacks_space(store: &Store) -> bool {
    let is_down = matches!(store.state(), State::Down(_));
    store.has_overflow() || is_down && store.is_out_of_room() && !store.caps().is_shared
}

/// Call this after the workers have stopped. Returns whether peers have copies of the overflow.
pub(super) async fn copy_to_peers(cluster: &Cluster, store: &Store) -> bool {
    lacks_space(store)
        && cluster.members().len() > 1
        && timeout(COPY_TIMEOUT, cluster.copy_own_messages()).await == Ok(true)
        && !store.has_unwritten_delayed()
}

/// Gives the operator the time to free space for messages that exist nowhere else. Returns how many stay unwritten.
pub(super) async fn await_space(store: &Store) -> usize {
    if !lacks_space(store) {
        return 0;
    }
    let seconds = SPACE_TIMEOUT.as_secs();
    tracing::error!("the disk has no space for some wills or events: free space within {seconds} s to keep them");
    let written = async {
        while store.flush().await.is_err() || store.has_overflow() {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(SPACE_TIMEOUT, written).await.is_err() {
        tracing::error!("stopping although the disk has no space: wills or events may be lost");
    }
    store.count_overflow()
}
