//! Forwards messages for sessions that have moved to another node, after the shared store has refused them here. Their
//! publishers wait meanwhile. Also accepts such messages from other nodes.

use brokerd_base::registry::{RelayResult, Relayed};
use brokerd_base::router::{OnDelivered, Outcome};
use mqtt::message::SharedMessage;
use mqtt::session::CopyId;
use store::{Sid, Store, StoreError};
use tokio::sync::oneshot;

use crate::worker::handle::ShardHandle;
use crate::worker::mailbox::command::Task;
use crate::worker::sessions::entry::Entry;
use crate::worker::workers::{POLL_INTERVAL, Workers};

/// A history has millions of messages, but only the newest can have been on their way when its node failed.
const HISTORY_LOOKBACK: u64 = 1 << 17;

/// Delivers messages that were meant for a failed node. Some may have reached it and be in the store already. Waits for
/// the sessions that are arriving here right now, because no other node has them.
pub(crate) async fn rematch(shard: ShardHandle, messages: Vec<SharedMessage>, kept: oneshot::Sender<bool>) {
    let store = shard.borrow().shared().store.clone();
    let connecting = shard.borrow().takeovers().pending_claims().last_number();
    let adopted = shard.borrow().takeovers().adoption_claims().last_number();
    // Later claims do not count, or a client that reconnects constantly would delay all messages.
    let is_arriving = || {
        let shard = shard.borrow();
        let claims = shard.takeovers();
        claims.pending_claims().has_pending_up_to(connecting) || claims.adoption_claims().has_pending_up_to(adopted)
    };
    while is_arriving() {
        tokio::time::sleep(POLL_INTERVAL).await; // the caller has its own deadline
    }
    let unread = shard.borrow_mut().queues_to_compare(&messages);
    for (session, sid) in unread {
        let Some(store) = &store else { return }; // only stored sessions are unread
        let of_history = |entry: &Entry| entry.session.is_history().then(|| entry.session.last_seq());
        let last = shard.borrow().sessions().get(session).and_then(of_history).unwrap_or(0);
        let Ok(known) = queued_ids(store, sid, last.saturating_sub(HISTORY_LOOKBACK)).await else { return };
        let mut shard = shard.borrow_mut();
        // The session has moved on, possibly to a node that was asked before it arrived there. The caller must ask all
        // nodes again.
        if shard.sessions().get(session).is_none() {
            return;
        }
        if let Some(arrival) = shard.arrivals_mut().get_mut(session) {
            arrival.record_queued(known);
        }
    }
    let done = OnDelivered::new(move |outcome| {
        let _ = kept.send(outcome == Outcome::Done); // the caller may have given up
    });
    shard.borrow_mut().deliver_to_arrived_sessions(&messages, done);
}

async fn queued_ids(store: &Store, sid: Sid, mut after: u64) -> Result<Vec<CopyId>, StoreError> {
    const PAGE: usize = 256;
    const PAGE_BYTES: usize = 1 << 20;
    let mut known = Vec::new();
    loop {
        let page = store.fetch(sid, after, PAGE, PAGE_BYTES).await?;
        let Some(last) = page.last() else { return Ok(known) };
        after = last.seq;
        known.extend(page.iter().map(|stored| (stored.message.id, stored.entry.shared)));
    }
}

impl Workers {
    pub(crate) async fn rematch_all(&self, messages: Vec<SharedMessage>) -> bool {
        let mut waits = Vec::new();
        for mailbox in self.mailboxes.iter() {
            let (kept, is_kept) = oneshot::channel();
            mailbox.spawn(Task::Rematch(messages.clone(), kept));
            waits.push(is_kept);
        }
        let mut is_kept = true;
        for wait in waits {
            is_kept &= wait.await.unwrap_or(false);
        }
        is_kept
    }

    pub(crate) async fn take_relayed(&self, relayed: Relayed) -> RelayResult {
        let worker = self.mailboxes.worker_of(&relayed.client_id);
        let (done_tx, done) = oneshot::channel();
        let handle = OnDelivered::new(move |outcome| {
            let _ = done_tx.send(outcome); // a worker that has ended has already answered
        });
        match self.call(worker, move |shard| shard.accept_relayed(&relayed, handle)).await {
            Some(Some(reception)) => reception,
            Some(None) if done.await == Ok(Outcome::Done) => RelayResult::Kept,
            _ => RelayResult::NotHere, // the sender tries again, or refuses the message
        }
    }
}
