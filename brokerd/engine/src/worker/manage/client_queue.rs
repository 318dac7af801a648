//! Lists and purges the messages that wait for a client.

use std::sync::Arc;

use mqtt::session::{Listed, MessageMeta, Recount, Stage};
use mqtt::{Message, Qos};

use crate::worker::journal::records;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, purge};
use crate::worker::shared::Shared;
use crate::worker::workers::Workers;

const MESSAGES_PER_STEP: usize = 4096;

#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    #[error("this node has no session of the client: it has ended or moved")]
    Missing,
    #[error("the session is moving or being resumed: try again")]
    Moving,
    #[error("this is the queue of a bridge or a history: see `brokerctl bridges` and `brokerctl history`")]
    NoClient,
    #[error("the store does not answer or accepts no changes: see `brokerctl status`")]
    Store,
}

#[derive(Clone, Copy)]
pub struct QueueListing {
    pub is_in_flight: bool,
    /// The position of the previous page's last message, or 0.
    pub after: u64,
    pub max_messages: usize,
    /// The first message of a page may be larger.
    pub max_bytes: usize,
}

pub struct QueuedMessage {
    pub position: u64,
    pub qos: Qos,
    pub stage: Stage,
    pub retain: bool,
    /// Missing after a PUBREC, and if the store has lost it.
    pub message: Option<Arc<Message>>,
}

pub struct QueuePage {
    pub messages: Vec<QueuedMessage>,
    pub has_more: bool,
    /// The messages of all pages.
    pub count: usize,
}

#[derive(Default)]
pub struct Purged {
    pub queued: usize,
    pub in_flight: usize,
    /// Sent to a connected client, and not acknowledged yet.
    pub kept: usize,
}

fn client_at(shard: &Shard, slot: Slot) -> Result<&Entry, QueueError> {
    match shard.sessions().at(slot) {
        None => Err(QueueError::Missing),
        Some(entry) if entry.is_bridge() => Err(QueueError::NoClient),
        Some(entry) if entry.is_moving() => Err(QueueError::Moving),
        Some(entry) => Ok(entry),
    }
}

impl Workers {
    /// # Errors
    /// If the session is not here, or the store fails.
    pub async fn list_queue(&self, client_id: &str, listing: QueueListing) -> Result<QueuePage, QueueError> {
        let count = move |shard: &mut Shard, slot| {
            let (in_flight, _, queued, _) = client_at(shard, slot)?.session.depths();
            Ok(if listing.is_in_flight { in_flight } else { queued })
        };
        let count = self.with_session(client_id, count).await.ok_or(QueueError::Missing)??;
        let (listed, has_more) = self.read_messages(client_id, listing).await?;
        let message = |(position, MessageMeta { qos, stage, .. }, body): Listed| {
            let (qos, retain) = body.as_ref().map_or((qos, false), |body| (body.qos, body.retain));
            QueuedMessage { position, qos, stage, retain, message: body.map(|body| body.message) }
        };
        Ok(QueuePage { messages: listed.into_iter().map(message).collect(), has_more, count })
    }

    /// A page of any session with its bodies, and whether more follows.
    pub(super) async fn read_messages(
        &self,
        client_id: &str,
        listing: QueueListing,
    ) -> Result<(Vec<Listed>, bool), QueueError> {
        let QueueListing { is_in_flight, after, max_messages, max_bytes } = listing;
        if !is_in_flight && !self.count_beyond(client_id, after).await {
            return Err(QueueError::Store);
        }
        let read = move |entry: &Entry, shared: &Shared| {
            let (listed, is_counted) = match is_in_flight {
                true => (entry.session.list_in_flight(after, max_messages + 1), true),
                false => (entry.session.list_queued(after, max_messages + 1), entry.session.is_counted()),
            };
            (listed, is_counted, entry.sid().zip(shared.store.clone()), shared.clock())
        };
        let (mut listed, is_counted, place, clock) =
            self.with_entry(client_id, read).await.ok_or(QueueError::Missing)?;
        let length = page_length(&listed, max_messages, max_bytes);
        let has_more = listed.len() > length || !is_counted;
        listed.truncate(length);

        let lacks_body =
            |(_, (_, meta, body)): &(usize, &Listed)| body.is_none() && !matches!(meta.stage, Stage::Released(_));
        let mut missing: Vec<_> =
            listed.iter().enumerate().filter(lacks_body).map(|(at, (_, meta, _))| (meta.seq, at)).collect();
        if let Some((sid, store)) = place.filter(|_| !missing.is_empty()) {
            // A full store still has its older messages.
            if self.commit().await {
                let _ = store.flush().await;
            }
            missing.sort_unstable();
            while let Some((first, _)) = missing.first() {
                let page = store.fetch(sid, first.saturating_sub(1), missing.len(), max_bytes).await;
                let page = page.map_err(|_| QueueError::Store)?;
                let last = page.last().map_or(u64::MAX, |stored| stored.seq.max(*first));
                for stored in page {
                    if let Ok(at) = missing.binary_search_by_key(&stored.seq, |(seq, _)| *seq) {
                        listed[missing[at].1].2 = Some(records::to_delivery(stored, clock));
                    }
                }
                missing.retain(|(seq, _)| *seq > last);
            }
        }
        Ok((listed, has_more))
    }
}

fn page_length(listed: &[Listed], max_messages: usize, max_bytes: usize) -> usize {
    let mut bytes = 0;
    let fitting = listed.iter().take(max_messages).take_while(|(_, meta, _)| {
        bytes += meta.size;
        bytes <= max_bytes
    });
    fitting.count().max(1).min(listed.len())
}

impl Workers {
    /// Removes at most as many messages as were queued at the start, so that it ends while publishers go on.
    ///
    /// # Errors
    /// If the session is not here, or the store fails. A part may have been removed.
    pub async fn purge_queue(&self, client_id: &str) -> Result<Purged, QueueError> {
        let (worker, client_id) = (self.mailboxes.worker_of(client_id), Arc::<str>::from(client_id));
        let (mut purged, mut left) = (Purged::default(), usize::MAX);
        while left > 0 {
            // A segment is dropped unread, so that a purge also helps if no node has it.
            let begins_with_segment =
                |entry: &Entry, _: &_| matches!(entry.session.uncounted_after(0), Some(Recount::Segment(_)));
            if self.with_entry(&client_id, begins_with_segment).await != Some(true)
                && !self.count_beyond(&client_id, 0).await
            {
                return Err(QueueError::Store);
            }
            let client_id = client_id.clone();
            let step = move |shard: &mut Shard| {
                let slot = shard.sessions().find(&client_id).ok_or(QueueError::Missing)?;
                let left = left.min(client_at(shard, slot)?.session.depths().2);
                let (queued, in_flight) = purge::purge(shard, slot, left.min(MESSAGES_PER_STEP));
                let entry = client_at(shard, slot)?;
                let kept = if entry.conn.is_some() { entry.session.depths().0 } else { 0 };
                Ok((Purged { queued, in_flight, kept }, left - queued))
            };
            let (part, rest) = self.call_paced(worker, step).await.map_err(|_| QueueError::Missing)??;
            purged =
                Purged { queued: purged.queued + part.queued, in_flight: purged.in_flight + part.in_flight, ..part };
            left = rest;
            // Each step waits for the store, so that the deletions of a long queue do not fill it.
            if !self.commit().await {
                return Err(QueueError::Store);
            }
        }
        Ok(purged)
    }
}
