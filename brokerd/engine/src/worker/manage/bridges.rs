//! What a bridge needs of its sessions, beyond what an MQTT client can do.

use std::sync::Arc;

use mqtt::session::{Delivery, MessageMeta, Stage};
use mqtt::{Message, MessageId, PacketId};

use crate::worker::journal::records;
use crate::worker::manage::client_queue::QueueListing;
use crate::worker::parts::intake::EchoCheck;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;
use crate::worker::shared::Shared;
use crate::worker::workers::Workers;

/// The limits of one read behind the window.
const PAGE: QueueListing = QueueListing { is_in_flight: false, after: 0, max_messages: 1024, max_bytes: 1 << 20 };
/// A search ends after this many pages, because a bridge repeats it for as long as its target refuses the first messages.
const SEARCHED_PAGES: usize = 256;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BridgeQueue {
    /// Messages that the bridge has not acknowledged.
    pub waiting: u64,
    /// The size of those that are not in flight.
    pub bytes: u64,
    /// The size at which the queue is full now.
    pub limit: u64,
    /// Messages that expired, or did not fit into the queue.
    pub dropped: u64,
    /// Whether retained messages are still to be queued.
    pub is_replaying: bool,
}

/// Ranks a waiting message, which has a packet identifier if it is in flight. The first message of the lowest rank
/// wins, and rank 0 ends the search. Among messages of rank `u32::MAX`, the last one wins.
pub type Lookahead = Arc<dyn Fn(Option<PacketId>, &Delivery) -> Option<u32> + Send + Sync>;

impl Workers {
    /// Sets the check for messages that return through a bridge. The workers acknowledge them, and do not route them.
    pub async fn drop_echoes(&self, is_echo: Option<EchoCheck>) {
        self.call_all(move |shard| shard.intake_mut().is_echo.clone_from(&is_echo)).await;
    }

    pub async fn bridge_queue(&self, session: &str) -> Option<BridgeQueue> {
        let count = |shard: &mut Shard, slot: Slot| {
            let entry = shard.sessions().at(slot)?;
            let (in_flight, _, queued, bytes) = entry.session.depths();
            let limit = crate::worker::shard::queue_space::bridge_limit(shard, entry) as u64;
            let (dropped, is_replaying) = (entry.history.dropped(), !entry.replays.is_empty());
            Some(BridgeQueue {
                waiting: (in_flight + queued) as u64,
                bytes: bytes as u64,
                limit,
                dropped,
                is_replaying,
            })
        };
        self.with_session(session, count).await.flatten()
    }

    /// When the first waiting message entered the queue, in milliseconds since 1970. May read from the store.
    pub async fn oldest_waiting(&self, session: &str) -> Option<u64> {
        let at = |delivery: &Delivery| delivery.tags.receipt().map(|receipt| receipt.at);
        let first = move |entry: &Entry, shared: &Shared| {
            let (seq, _, body) = entry.session.waiting().next()?;
            Some(body.map(at).ok_or_else(|| (shared.store.clone(), entry.sid(), seq, shared.clock())))
        };
        match self.with_entry(session, first).await?? {
            Ok(at) => at,
            Err((store, sid, seq, clock)) => {
                let page = store?.fetch(sid?, seq.saturating_sub(1), 1, 1).await.ok()?;
                at(&records::to_delivery(page.into_iter().next()?, clock))
            }
        }
    }

    /// Searches the queue of a connected bridge, and returns a copy of the message that wins. With `prefers_newest`, any
    /// match in the last page is enough.
    pub async fn look_ahead(&self, session: &str, rank: Lookahead, prefers_newest: bool) -> Option<Delivery> {
        let last_position = |entry: &Entry, _: &Shared| match entry.session.is_kept() {
            true => entry.session.last_seq(),
            false => entry.session.depths().2 as u64,
        };
        let near_end = self.with_entry(session, last_position).await?.saturating_sub(PAGE.max_messages as u64);
        if prefers_newest
            && near_end > 0
            && let Some(newest) = self.search(session, &rank, QueueListing { after: near_end, ..PAGE }).await
        {
            return Some(newest);
        }
        self.search(session, &rank, QueueListing { is_in_flight: true, ..PAGE }).await
    }

    async fn search(&self, session: &str, rank: &Lookahead, mut listing: QueueListing) -> Option<Delivery> {
        let mut best: Option<(u32, Delivery)> = None;
        for _ in 0..SEARCHED_PAGES {
            let (page, has_more) = self.read_messages(session, listing).await.ok()?;
            for (position, MessageMeta { stage, .. }, body) in page {
                listing.after = position;
                let in_flight = if let Stage::Sent(id) = stage { Some(id) } else { None };
                let Some((new, body)) = body.and_then(|body| Some((rank(in_flight, &body)?, body))) else { continue };
                if new == 0 {
                    return Some(body);
                }
                if best.as_ref().is_none_or(|(best, _)| new < *best || *best == u32::MAX) {
                    best = Some((new, body));
                }
            }
            match (has_more, listing.is_in_flight) {
                (true, _) => {}
                (false, true) => listing = PAGE,
                (false, false) => break,
            }
        }
        best.map(|(_, delivery)| delivery)
    }

    /// Queues messages for one session only. Returns true once they are as durable as that session.
    pub async fn enqueue(&self, session: &str, messages: Vec<Message>) -> bool {
        let enqueue = move |shard: &mut Shard, slot: Slot| shard.enqueue(slot, messages);
        match self.with_session(session, enqueue).await.flatten() {
            Some(stored) => stored.await.unwrap_or(false),
            None => false,
        }
    }

    /// The QoS 2 messages of a session that wait for PUBREL.
    pub async fn unreleased(&self, session: &str) -> Vec<PacketId> {
        self.with_entry(session, |entry, _| entry.session.unreleased().collect()).await.unwrap_or_default()
    }

    /// Disconnects all clients, but no bridge (MQTT 5: 0x8B). The bridges can then pass on the wills and the last
    /// presence events before the node stops.
    pub async fn disconnect_clients(&self) {
        // In the second round, each worker has received what the others sent in the first.
        for worker in (0..2).flat_map(|_| (0..).take(self.workers())) {
            let _ = self.call_paced(worker, Shard::disconnect_clients).await; // a worker that has ended has no clients
        }
    }
}

/// The queued messages of a bridge after a sequence number, as far as one turn has read them.
pub struct ReadAhead {
    pub messages: Vec<(u64, Delivery)>,
    /// The last visited message.
    pub last: u64,
}

impl Workers {
    /// Copies the next messages that `is_wanted` selects from behind the window of a connected bridge.
    pub async fn read_ahead(
        &self,
        session: &str,
        after: u64,
        is_wanted: impl Fn(&Message) -> bool + Send + 'static,
    ) -> ReadAhead {
        const MAX_MESSAGES: usize = 512;
        let mut read = ReadAhead { messages: Vec::new(), last: after };
        // Without sequence numbers, a message could not be removed afterwards.
        if self.with_entry(session, |entry, _| entry.session.is_kept()).await != Some(true) {
            return read;
        }
        let (page, _) = self.read_messages(session, QueueListing { after, ..PAGE }).await.unwrap_or_default();
        for (seq, _, body) in page {
            let Some(body) = body.filter(|_| read.messages.len() < MAX_MESSAGES) else { break };
            read.last = seq;
            if is_wanted(&body.message) {
                read.messages.push((seq, body));
            }
        }
        read
    }

    /// Removes messages that [`read_ahead`] has returned. A queue in memory gets new numbers in a move, so the ids must fit too.
    pub async fn remove_read_ahead(&self, session: &str, messages: Vec<(u64, MessageId)>) {
        self.with_session(session, move |shard, slot| shard.remove_if_queued(slot, &messages)).await;
    }
}
