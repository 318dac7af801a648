//! The source node's side of a batch move.

use std::sync::Arc;

use brokerd_base::registry::batch::{MAX_SESSIONS, Moved};
use brokerd_base::registry::{Deletion, MovingPage, Owned};

use crate::worker::handle::ShardHandle;
use crate::worker::parts::takeover::claims::ownership_of;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;
use crate::worker::shard::ended_members::may_have_jobs;
use crate::worker::transfer::serve;
use crate::worker::workers::{Cursor, Workers};

const MAX_BYTES: usize = 1 << 20;
/// The slots that a worker visits in one turn.
const SCAN_LIMIT: u32 = 16_384;
/// Estimates what a message or a subscription adds to a page besides its texts.
const ITEM_OVERHEAD: usize = 256;

/// A page of the offline sessions of this node.
#[derive(Debug, Default)]
pub struct MovableSessions {
    /// For [`Workers::hand_over_batch`].
    pub batch: Vec<Owned>,
    /// For [`Workers::give`]: large sessions, members of shared groups, and holders of exclusive filters.
    pub singles: Vec<Arc<str>>,
    pub bridges: Vec<Arc<str>>,
    /// Without replicas: sessions that another node has claimed but not fetched. That node may have failed.
    pub claimed: Vec<Arc<str>>,
    pub next: Option<Cursor>,
}

/// `None` for a session that must move alone.
fn size_in_batch(entry: &Entry) -> Option<usize> {
    let (session, (messages, bytes)) = (&entry.session, entry.session.held());
    let mut size = bytes
        + messages * ITEM_OVERHEAD
        + session.client_id().len()
        + entry.replays.size_in_record()
        + session.will().map_or(0, |will| will.message.heap_size());
    for granted in session.subscriptions() {
        size += granted.filter.len() + ITEM_OVERHEAD;
        if granted.concerns_others() || size > MovingPage::BYTES {
            return None;
        }
    }
    (size < MovingPage::BYTES * 3 / 4 && session.is_counted()).then_some(size)
}

fn list_movable(shard: &Shard, mut place: u32, limit: usize) -> MovableSessions {
    let (mut found, mut bytes, end) =
        (MovableSessions::default(), 0, shard.sessions().slot_count().min(place.saturating_add(SCAN_LIMIT)));
    while place < end && bytes < MAX_BYTES && found.batch.len() + found.singles.len() < limit {
        if let Some(entry) = shard.sessions().at(Slot(place)).filter(|entry| entry.conn.is_none()) {
            // Gaps travel with the watermarks, which a batch lacks.
            let moves_alone =
                shard.arrivals().has_open_gap(entry.handle(Slot(place))) || may_have_jobs(shard, Slot(place));
            match size_in_batch(entry).filter(|_| !moves_alone) {
                _ if shard.is_claimed_but_not_fetched(entry) => found.claimed.push(entry.session.client_id().clone()),
                _ if entry.is_moving() => {}
                _ if entry.identity.principal.is_bridge() => found.bridges.push(entry.session.client_id().clone()),
                Some(size) => {
                    bytes += size;
                    found.batch.push(ownership_of(entry));
                }
                None => found.singles.push(entry.session.client_id().clone()),
            }
        }
        place += 1;
    }
    let next = if place < shard.sessions().slot_count() {
        Cursor { worker: shard.worker(), place }
    } else {
        Cursor { worker: shard.worker() + 1, place: 0 }
    };
    MovableSessions {
        next: Some(next).filter(|next| usize::from(next.worker) < shard.shared().mailboxes.iter().len()),
        ..found
    }
}

/// Deletes the sessions that are complete on their new node. Their registrars know that node already.
pub(crate) async fn delete_moved(shard: ShardHandle, sessions: Vec<Owned>) -> Vec<Option<Deletion>> {
    let deletions = {
        let shard = &mut *shard.borrow_mut();
        shard.begin_turn();
        if !shard.service().is_serving() || shard.is_stopping() {
            return Vec::new();
        }
        sessions.iter().map(|one| Some(shard.delete_offered_session(one))).collect()
    };
    if serve::await_commit(&shard).await { deletions } else { Vec::new() }
}

impl Workers {
    /// Lists up to `limit` offline sessions of clients.
    pub async fn movable(&self, Cursor { worker, place }: Cursor, limit: usize) -> MovableSessions {
        self.call_paced(worker, move |shard| list_movable(shard, place, limit.min(MAX_SESSIONS)))
            .await
            .unwrap_or_default()
    }

    /// Like [`Self::give`], for many sessions. Returns how many have moved. Do not cancel this.
    pub async fn hand_over_batch(&self, sessions: Vec<Owned>, to: &str) -> u64 {
        let cluster =
            self.call(0, |shard| shard.reaches_all_peers().then(|| shard.shared().cluster.clone())).await.flatten();
        let Some(peers) = cluster.as_ref().and_then(|elsewhere| elsewhere.batches()) else { return 0 };
        let results = peers.offer(to.to_owned(), sessions.clone()).await;
        self.call_sharded(
            sessions.into_iter().zip(results.clone()).collect(),
            |(one, _): &(Owned, Moved)| &one.client_id,
            Shard::finish_session_offer,
        )
        .await;
        results.iter().filter(|moved| **moved == Moved::Yes).count() as u64
    }
}
