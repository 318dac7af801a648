//! The interface that all store backends implement. `front` groups changes into commits.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use mqtt::message::SharedMessage;
use mqtt::{MessageId, PacketId, Qos};

use crate::embedded::replica::Outgoing;
use crate::error::StoreError;
use crate::new_sessions::NewSessions;
use crate::note::Note;
use crate::op::{Entry, Op, Outcome};
use crate::record::{SessionRecord, Sid, Stamp, UnixMillis};
use crate::stats::BackendStats;

/// The maximum number of claims in one request. Other work waits for all of them.
pub(crate) const MAX_CLAIMS: usize = 256;
/// The messages that one [`Backend::list`] may read, in bytes.
pub(crate) const LIST_BYTES: usize = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Survives {
    Nothing,
    /// A crash of this process and a power cut, but not the loss of the disk.
    PowerCut,
    /// The loss of this node, as far as the server guarantees it.
    Node,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caps {
    pub name: &'static str,
    pub survives: Survives,
    /// Whether other nodes use the same store.
    pub is_shared: bool,
    /// Whether a group of batches is one atomic commit. If not, only each session's part of a batch is atomic.
    pub is_atomic: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub client_id: Box<str>,
    pub epoch: u64,
    /// The new owner.
    pub node: Box<str>,
    /// Whether to drop the old state (Clean Start).
    pub is_clean: bool,
    /// The highest epoch at which the claimant may own the session, if it continues with its own copy. The store
    /// refuses the claim if another node has owned the session since. `None` if the claimant continues with the stored
    /// state.
    pub held: Option<u64>,
}

impl Claim {
    pub(crate) fn is_retry(&self, epoch: u64, node: &str) -> bool {
        self.epoch == epoch && *self.node == *node
    }

    /// Whether the store must grant the claim, given the stored epoch and owner.
    #[must_use]
    pub fn is_granted(&self, epoch: u64, node: &str) -> bool {
        let is_held = self.held.is_none_or(|held| epoch <= held && *self.node == *node);
        self.is_retry(epoch, node) || (self.epoch > epoch && is_held)
    }
}

/// An unfinished delivery without its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    pub seq: u64,
    pub qos: Qos,
    /// The size of the message in bytes; 0 after PUBREC.
    pub size: u32,
    pub expires_at: Option<UnixMillis>,
    /// The packet identifier, once the message was sent.
    pub packet_id: Option<PacketId>,
    /// Whether PUBREC arrived. The message is then gone.
    pub is_released: bool,
    /// The id of a [`crate::Body::Shared`]. Without it, the message counts in full for each of its sessions.
    pub shared: Option<MessageId>,
}

/// A queue entry without its message.
#[derive(Clone, Copy, Debug)]
pub struct QueuedId {
    pub(crate) sid: Sid,
    pub(crate) id: MessageId,
    /// See [`crate::Entry::shared`].
    pub(crate) shared: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimed {
    pub sid: Sid,
    /// The last saved record; `None` for a new session.
    pub record: Option<SessionRecord>,
    /// Queued deliveries and those in flight, in order.
    pub queue: Vec<Waiting>,
    /// QoS 2 packet identifiers from the client without a PUBREL.
    pub received: Vec<PacketId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub seq: u64,
    pub entry: Entry,
    /// The message, even if the entry only refers to it. Use the `expires_at` of the entry, because the message has
    /// none.
    pub message: SharedMessage,
}

impl From<&Stored> for Waiting {
    fn from(Stored { seq, entry, message }: &Stored) -> Self {
        let size = u32::try_from(message.heap_size()).unwrap_or(u32::MAX);
        let shared = matches!(entry.body, crate::Body::Shared(..)).then_some(message.id);
        Self {
            seq: *seq,
            qos: entry.qos,
            size,
            expires_at: entry.expires_at,
            packet_id: None,
            is_released: false,
            shared,
        }
    }
}

/// A session, for the start of a node and for administration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionHead {
    pub sid: Sid,
    pub client_id: Box<str>,
    pub epoch: u64,
    pub node: Box<str>,
    /// The last saved record. `None` if the owner never saved one. If a store belongs to one node, such a session has
    /// no client, and the node drops it at start.
    pub record: Option<SessionRecord>,
    /// Queued deliveries and those in flight. Empty if they were not requested.
    pub queue: Vec<Waiting>,
    /// The first and the last number of the entries that follow `queue`. A backend may leave out the end of a long queue, so
    /// that a start need not read it. `queue` then has all deliveries in flight, and at least one other.
    pub tail: Option<RangeInclusive<u64>>,
    /// QoS 2 packet identifiers from the client without a PUBREL. Empty if they were not requested.
    pub received: Vec<PacketId>,
}

impl SessionHead {
    /// The number of the last delivery, or 0.
    #[must_use]
    pub fn last_seq(&self) -> u64 {
        self.tail.as_ref().map(|tail| *tail.end()).or(self.queue.last().map(|last| last.seq)).unwrap_or(0)
    }
}

/// A retained message, or the record of a deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retained {
    pub topic: Box<str>,
    pub stamp: Stamp,
    /// `None` after a deletion.
    pub message: Option<SharedMessage>,
    pub expires_at: Option<UnixMillis>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delayed {
    pub id: MessageId,
    pub due: UnixMillis,
    pub message: SharedMessage,
    pub expires_at: Option<UnixMillis>,
    /// The publisher, whose permission is checked again when the message is due.
    pub client_id: Box<str>,
    /// The publisher's principal for `authorize`; `None` for an anonymous client.
    pub principal: Option<Box<str>>,
    /// The publisher's address for `authorize`, if known.
    pub ip: Option<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T, C> {
    pub items: Vec<T>,
    /// The start of the next page; `None` at the end.
    pub next: Option<C>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    pub sessions: Vec<(Sid, Box<str>)>,
    /// Messages removed from queues. Those in flight stay until their exchange is finished.
    pub messages: Vec<(Sid, u64)>,
    /// Whether this call has completed a full scan of the store.
    pub is_round: bool,
}

/// A store that is being opened. It is boxed here, because otherwise every caller would compile the whole future again.
pub type Opening<'a> = Pin<Box<dyn Future<Output = Result<Arc<dyn Backend>, StoreError>> + Send + 'a>>;

/// A store backend. Calls to embedded stores block, so the committer runs them on its own thread. Calls to server
/// stores are asynchronous.
///
/// One caller makes all changes, one after the other (`apply`, `claim`, `expire`, `maintain`). Reads may run at any
/// time.
#[async_trait]
pub trait Backend: std::fmt::Debug + Send + Sync + 'static {
    fn caps(&self) -> Caps;

    /// Applies batches in order, as one commit if [`Caps::is_atomic`]. Repeating a batch changes nothing. With
    /// `is_durable`, this returns only once the changes survive the failures in [`Caps::survives`]. Returns an outcome
    /// for each batch.
    async fn apply(&self, batches: &[&[Op]], is_durable: bool) -> Result<Vec<Outcome>, StoreError>;

    /// Whether the store accepts changes. Called repeatedly after failures. On success, a change at the same time would
    /// succeed too.
    async fn probe(&self) -> Result<(), StoreError> {
        self.apply(&[&[]], false).await.map(|_| ())
    }

    /// Transfers a session to the claimant, atomically. The epoch must be higher than the stored one, or the claim a
    /// repetition by the same node. With [`Claim::held`], the claimant must still own the session.
    async fn claim(&self, claim: &Claim) -> Result<Claimed, StoreError>;

    /// Claims sessions of different clients, and returns the results in the same order.
    async fn claim_all(&self, claims: &[Claim]) -> Vec<Result<Claimed, StoreError>> {
        let mut results = Vec::with_capacity(claims.len());
        for claim in claims {
            results.push(self.claim(claim).await);
        }
        results
    }

    /// Makes Clean Start claims for different clients, and returns the ids of the new sessions in the same order.
    async fn claim_many(&self, claims: &[Claim]) -> Result<Vec<Sid>, StoreError> {
        let mut sids = Vec::with_capacity(claims.len());
        for claims in claims.chunks(MAX_CLAIMS) {
            for claimed in self.claim_all(claims).await {
                sids.push(claimed?.sid);
            }
        }
        Ok(sids)
    }

    /// Like [`Self::claim_many`], and saves the records of the new sessions.
    async fn insert_sessions(&self, sessions: &NewSessions) -> Result<Vec<Sid>, StoreError> {
        let sids = self.claim_many(&Vec::from_iter(sessions.iter().map(|one| one.claim()))).await?;
        let mut ops = Vec::new();
        for (session, &sid) in sessions.iter().zip(&sids) {
            let record = session.record.map(crate::format::decode_session).transpose();
            let record = record.map_err(|error| StoreError::Refused(error.to_string()))?.map(Box::new);
            ops.extend(record.map(|record| Op::SaveSession { sid, epoch: session.epoch, record }));
        }
        self.apply(&[&ops], true).await.map(|_| sids)
    }

    /// Raises the epoch of all sessions of this node. The server then refuses all pending batches of an earlier
    /// process, each as a whole. Call this at start, before reading.
    async fn fence(&self, _node: &str) -> Result<(), StoreError> {
        Ok(())
    }

    /// Returns entries after `after`, in order. Returns at most `max_n`, and stops once they have `max_bytes`.
    async fn fetch(&self, sid: Sid, after: u64, max_n: usize, max_bytes: usize) -> Result<Vec<Stored>, StoreError>;

    /// Like [`Self::fetch`], without the messages and their packet identifiers. Only an empty result is the end of the queue.
    async fn list(&self, sid: Sid, after: u64, max_n: usize) -> Result<Vec<Waiting>, StoreError> {
        Ok(self.fetch(sid, after, max_n, LIST_BYTES).await?.iter().map(Waiting::from).collect())
    }

    /// Returns sessions after `after`. `with_queues` includes their queues, which takes more reads.
    async fn scan_sessions(
        &self,
        after: Option<Sid>,
        limit: usize,
        with_queues: bool,
    ) -> Result<Page<SessionHead, Sid>, StoreError>;

    /// Returns up to `limit` of the sessions that [`Self::expire`] would drop at `now`, without their queues.
    async fn expired_sessions(&self, now: UnixMillis, limit: usize) -> Result<Vec<SessionHead>, StoreError> {
        let has_ended =
            |head: &SessionHead| head.record.as_ref().and_then(SessionRecord::ends_at).is_some_and(|at| at <= now);
        let mut expired = Vec::new();
        let mut after = None;
        loop {
            let page = self.scan_sessions(after, limit, false).await?;
            expired.extend(page.items.into_iter().filter(has_ended));
            after = page.next;
            if after.is_none() || expired.len() >= limit {
                expired.truncate(limit);
                return Ok(expired);
            }
        }
    }

    /// Returns retained messages after a topic, in any stable order. Names that begin with `+` are not topics; they
    /// must directly follow the cursor `+`, with no other names between them.
    async fn scan_retained(&self, after: Option<&str>, limit: usize) -> Result<Page<Retained, Box<str>>, StoreError>;

    async fn scan_delayed(
        &self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, StoreError>;

    /// Checks at most `limit` sessions and `limit` entries, and drops expired ones.
    async fn expire(&self, now: UnixMillis, limit: usize) -> Result<Expired, StoreError>;

    /// Does a limited amount of background work. Returns whether more is left.
    async fn maintain(&self) -> Result<bool, StoreError>;

    /// Asks the server for its settings that may lose acknowledged changes. Each text begins with `NAME is VALUE`, unless
    /// the setting cannot be read.
    async fn unsafe_settings(&self) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }

    /// The record of the broker to which a server's store belongs. The store does not interpret it.
    async fn owner_record(&self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(None)
    }

    /// Atomically replaces the owner record if it is still `expected`, and does nothing otherwise. This may run at any
    /// time, like a read, and also works in a full Redis.
    async fn replace_owner_record(&self, _expected: Option<&[u8]>, _new: &[u8]) -> Result<(), StoreError> {
        Err(StoreError::Refused("this backend has no owner record".into()))
    }

    /// Whether the store is full. Must return at once, because workers call it.
    fn is_full(&self) -> bool {
        false
    }

    /// Whether the store may become full before the next commit. Must return at once.
    fn is_nearly_full(&self) -> bool {
        false
    }

    /// About how many bytes the store can take until it is full. Must return at once.
    fn spare_bytes(&self) -> u64 {
        if self.is_full() { 0 } else { u64::MAX }
    }

    /// The bytes of wills and due delayed messages that the store can take now, even if it is full. Must return at once.
    fn space_for_due_messages(&self) -> u64 {
        if self.is_full() { 0 } else { u64::MAX }
    }

    /// The outgoing replication stream, if this backend supports replicas.
    fn copies(&self) -> Option<&Arc<Outgoing>> {
        None
    }

    /// The queue entries of these sessions, in order. Only a store with notes needs this.
    async fn queued_ids(&self, _: RangeInclusive<Sid>) -> Result<Vec<QueuedId>, StoreError> {
        Ok(Vec::new())
    }

    /// All notes, in the order of their keys.
    async fn notes(&self) -> Result<Vec<Note>, StoreError> {
        Ok(Vec::new())
    }

    /// The metrics of the store. Must return at once, without waiting for a disk.
    fn stats(&self) -> BackendStats;
}
