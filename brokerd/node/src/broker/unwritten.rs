//! Saves the messages that a failed store has left in memory, before this node stops.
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
/// Service managers often kill a process 30 s after SIGTERM.
const SPACE_TIMEOUT: Duration = Duration::from_secs(20);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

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
    is_down && store.is_out_of_room() && !store.caps().is_shared
}

/// Lets a failed store notice space that was just freed. Its peers repeat what it writes after its last answer to them.
pub(super) async fn await_recovery(store: &Store) {
    let recovered = async {
        // It has space again some time before it repeats its commit.
        while matches!(store.state(), State::Down(_)) && !store.caps().is_shared {
            sleep(POLL_INTERVAL).await;
        }
    };
    let _ = timeout(RECOVERY_TIMEOUT, recovered).await;
}

/// Gives the operator the time to free space for messages that exist nowhere else. Returns whether they are written.
pub(super) async fn await_space(store: &Store) -> bool {
    if !lacks_space(store) {
        return true;
    }
    let seconds = SPACE_TIMEOUT.as_secs();
    tracing::error!("the disk has no space for some wills or events: free space within {seconds} s to keep them");
    let written = async {
        while store.flush().await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    };
    let is_written = timeout(SPACE_TIMEOUT, written).await.is_ok();
    if !is_written {
        tracing::error!("stopping although the disk has no space: wills or events may be lost");
    }
    is_written
}
