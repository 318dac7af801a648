//! Records which node owns a client id or another exclusive key, and with which epoch. This module never imports
//! `cluster`: it has the trait `ClusterRegistry`, which `cluster` implements.

use std::pin::Pin;
use std::sync::Arc;

use proto::peer::{QueueAnswer, QueueRequest};

/// The fencing token for the owners of a client id: the higher one wins. It is a stamp of the hybrid logical clock, in
/// microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

/// A request to a registrar. A CONNECT claims its client id, and a SUBSCRIBE to an exclusive topic claims its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// A client id, or an [`exclusive_key`].
    pub client_id: Arc<str>,
    /// The claimant. It cannot take a key that another holder has on a live node.
    pub holder: Holder,
    /// Whether the claim is refused if the registrar does not answer. Otherwise this node grants the claim itself.
    pub needs_registrar: bool,
    /// Whether the claim is for a session whose node is gone. Such a claim does not take an id that a live node owns
    /// with a higher epoch than `known`.
    pub is_orphan: bool,
    pub clean_start: bool,
    /// The granted session expiry, in seconds.
    pub session_expiry: u32,
    /// The highest epoch of this id that the claimant knows; 0 is none. For an exclusive key, 0 means a new
    /// subscription, which every existing one refuses.
    pub known: Epoch,
}

impl Claim {
    /// Whether the client resumes a session, or begins one that outlives its connection.
    #[must_use]
    pub const fn is_persistent(&self) -> bool {
        !self.clean_start || self.session_expiry > 0
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Higher than every known epoch of the id.
    pub epoch: Epoch,
    /// The previous owner, if it is another live node. It has been notified. If the registrar did not answer, this is
    /// one of the nodes that may have owned the id. The claimant's own name means that any node may have the session.
    pub previous: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Another holder has the key, on a live node.
    Held,
    /// The registrar did not answer, and the claim needs it.
    Silent,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owned {
    pub client_id: Arc<str>,
    pub epoch: Epoch,
    pub holder: Holder,
}

/// The prefix of a key that is not a client id. No client id can begin with it [MQTT-1.5.4-2].
const EXCLUSIVE_PREFIX: char = '\0';

#[must_use]
pub fn exclusive_key(filter: &str) -> Arc<str> {
    format!("{EXCLUSIVE_PREFIX}{filter}").into()
}

/// The filter of an [`exclusive_key`]; `None` for a client id.
#[must_use]
pub fn exclusive_filter(key: &str) -> Option<&str> {
    key.strip_prefix(EXCLUSIVE_PREFIX)
}

pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A page of owned ids, and where the next page begins; `None` on the last one.
pub type OwnedPage = (Vec<Owned>, Option<u64>);

/// What the workers need from the registry of the cluster. A single node uses [`StandaloneRegistry`].
pub trait ClusterRegistry: Send + Sync {
    /// See [`LocalSessions::answer_about_queue`]. `None` if the node has no answer within the limit.
    fn ask_about_queue(
        &self,
        _node: String,
        _: QueueRequest,
        _limit: std::time::Duration,
    ) -> Boxed<'_, Option<QueueAnswer>> {
        Box::pin(std::future::ready(None))
    }

    /// Whether every other node could take over a session that refers to segments.
    fn may_leave_segments(&self) -> bool {
        false
    }

    /// Claims an id. Completes within `cluster.claim_timeout` plus a grace period. If the registrar does not answer,
    /// this node grants the claim itself, unless the claim needs the registrar.
    fn claim(&self, claim: Claim) -> Boxed<'_, Result<Grant, Refusal>>;
    /// The session of the id ended on this node, or moved to another one, at this epoch. Its entry is deleted.
    fn release(&self, client_id: &Arc<str>, epoch: Epoch);
    /// Passes messages for a stored session on to its new owner. Returns true if the owner has stored them, or the
    /// session is gone.
    fn relay(&self, _: Relayed) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(false))
    }
    /// Like [`Self::relay`], but tells whether the session is gone. [`RelayResult::NotHere`] is a failure.
    fn relay_with_result(&self, relayed: Relayed) -> Boxed<'_, RelayResult> {
        let is_done = self.relay(relayed);
        Box::pin(async { if is_done.await { RelayResult::Kept } else { RelayResult::NotHere } })
    }
    /// Call this after a stored session has moved here, and every node routes to this node. Completes when all messages
    /// that had reached the former node are here, or after a timeout.
    fn collect(&self, _: String, _: Arc<str>, _: Epoch) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// With replicas: the last epoch that the registrar has granted for an id, or 0. `None` without an answer.
    fn last_grant(&self, _client_id: Arc<str>) -> Boxed<'_, Option<Epoch>> {
        Box::pin(std::future::ready(Some(Epoch(0))))
    }
    /// With replicas: completes with true when `node` has every message that any member had routed to it, and all
    /// members have settled the messages that were in their outboxes.
    fn barrier(&self, _node: String) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// With replicas: asks the former node of a session to delete it. `None` without an answer.
    fn ask_to_delete(&self, _node: String, _: Arc<str>, _: Epoch) -> Boxed<'_, Option<Deletion>> {
        Box::pin(std::future::ready(None))
    }

    /// Replicates the will of a connecting client to another node. Completes when that node has it, or after a timeout.
    fn entrust(&self, _: LastWill) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// Whether there is no other node to replicate wills to.
    fn is_alone(&self) -> bool {
        false
    }
    /// Notifies the will's replica node that the connection has ended, and that the will is delayed. Also replicates
    /// the last presence event of a client.
    fn will_waits(&self, _: LastWill) {}
    /// The will of this connection was sent or deleted, so no node may send it any more.
    fn withdraw(&self, _: &Arc<str>, _: Epoch) {}
    /// Whether a client has reconnected since this epoch, on any node. A node that may have been declared down must
    /// check this, because another node has then sent the will.
    fn is_back(&self, _: &Arc<str>, _: Epoch) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(false))
    }
    /// Whether a session of this id later than `epoch` exists on another node, or has ended. `None` if that is not
    /// known yet.
    fn is_outdated(&self, _: &Arc<str>, _epoch: Epoch) -> Boxed<'_, Option<bool>> {
        Box::pin(std::future::ready(Some(true)))
    }
    /// Whether a message that [`is_sent_once`] is neither a duplicate nor an event of an earlier connection. Call this
    /// once for each arrival.
    fn is_first_copy(&self, _: mqtt::MessageId) -> bool {
        true
    }
    /// Whether [`Self::is_first_copy`] has accepted exactly this will, or this last event of a connection.
    fn has_seen(&self, _: mqtt::MessageId) -> bool {
        false
    }
    /// The epoch of the client's last clean start, if this node has learned of one recently. Otherwise 0.
    fn clean_since(&self, _client_id: &str) -> Epoch {
        Epoch::default()
    }
    /// False for a queued event if an event of a later connection has overtaken it.
    fn is_current(&self, _: mqtt::MessageId) -> bool {
        true
    }
    /// A page of a session from its former node; `None` if that node does not answer in time.
    fn fetch(&self, _: String, _: Fetch) -> Boxed<'_, Option<Fetched>> {
        Box::pin(std::future::ready(None))
    }
    /// Whether this node has a link to another one.
    fn hears(&self, _node: &str) -> bool {
        true
    }
    fn others(&self) -> Vec<String> {
        Vec::new()
    }
    fn batches(&self) -> Option<&dyn batch::Peers> {
        None
    }
    /// Hands an offline session to another node, because this node leaves. Returns whether the other node has it.
    fn give(&self, _: Owned, _: u32, _: String) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(false))
    }
}

/// A request to the former node of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    pub client_id: Arc<str>,
    /// The epoch with which this node owns the session now.
    pub epoch: Epoch,
    pub after: u64,
    /// Whether to send the session's record too, and not only its messages.
    pub is_head: bool,
    /// Every node routes to this node now. Messages that they sent earlier must reach the former node first.
    pub is_drained: bool,
    /// The bytes already received of the next item: the record, or a message after it.
    pub offset: usize,
    /// The form of the records that the asking node reads.
    pub form: crate::legacy::Form,
}

impl Fetch {
    /// No session has a message after this number. A request with this value only inspects the session, and begins no
    /// transfer.
    pub const NO_MESSAGE: u64 = u64::MAX / 2;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fetched {
    NotHere,
    /// The node is still receiving the session itself.
    Busy,
    Page(Box<MovingPage>),
}

/// A page of a migrating session: some hundred KiB at most.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MovingPage {
    /// The wall clock of the former node, to which its times refer.
    pub wall: u64,
    /// In the format of the store, or a part of it; empty on the pages after the record.
    pub record: bytes::Bytes,
    /// The bytes of the record after this part. Nothing else is sent before the record is complete.
    pub record_missing: usize,
    /// QoS 2 packet identifiers of the client.
    pub received: Vec<u16>,
    /// Ordered by number.
    pub messages: Vec<MovingMessage>,
    /// Whether there are no more messages now.
    pub is_last: bool,
    /// The messages up to this number are complete with this page.
    pub up_to: u64,
    /// The last message that the former node received from each worker of each node. Sent with the end of the record.
    pub marks: Vec<mqtt::MessageId>,
    /// The epoch of the session on the former node, sent with the end of the record; 0 if that node does not report it.
    pub epoch: Epoch,
    /// Sent with the end of the record.
    pub unfetched: Option<Unfetched>,
}

/// Messages for a session that are still on an earlier node, which does not answer. The session's latest node fetches them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfetched {
    pub node: String,
    /// The number of the last message received from that node.
    pub after: u64,
}

impl MovingPage {
    /// The most bytes of a page. A larger message comes in parts.
    pub const BYTES: usize = 256 << 10;

    /// Adds a message with its whole entry, or as much of it as `room` bytes allow. The new node has `offset` bytes of
    /// the first entry already. False if the page is full: the rest follows on the next page.
    pub fn add(&mut self, message: MovingMessage, offset: usize, room: &mut usize) -> bool {
        let is_first = self.messages.is_empty() && self.record.is_empty();
        if message.entry.len() > *room && !is_first {
            return false;
        }
        let rest = if is_first { message.entry.slice(offset.min(message.entry.len())..) } else { message.entry };
        let missing = rest.len().saturating_sub(Self::BYTES);
        let entry = rest.slice(..rest.len() - missing);
        *room = room.saturating_sub(entry.len());
        if missing == 0 {
            self.up_to = message.seq;
        }
        self.messages.push(MovingMessage { entry, missing, ..message });
        missing == 0
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovingMessage {
    pub seq: u64,
    /// The packet identifier with which it was sent; 0 if it was not.
    pub packet_id: u16,
    /// PUBREC has arrived, so the content is gone.
    pub is_released: bool,
    /// In the format of the store, or a part of it.
    pub entry: bytes::Bytes,
    /// The bytes after this part.
    pub missing: usize,
}

/// Messages for a session that has moved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relayed {
    pub client_id: Arc<str>,
    /// The number of the session in the shared store. A later session of the same client has another one.
    pub sid: u64,
    /// In the format of the store.
    pub entries: Vec<bytes::Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayResult {
    Kept,
    /// The session no longer exists.
    Gone,
    /// The session is not here, or not yet.
    NotHere,
}

/// The response of a session's former node. It is the commit point of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    Deleted,
    /// The former node has taken the session back.
    Refused,
}

/// The notice that another node has taken over an id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    pub epoch: Epoch,
    /// The new owner starts with an empty session, and the old one ends.
    pub is_clean: bool,
    /// A CONNECT waits for the response. The will of the previous connection must not overtake what the client sends
    /// next.
    pub is_awaited: bool,
    /// The registrar does not answer, and the will's replica node may not either. That replica node sends the will.
    pub is_alone: bool,
}

/// What the cluster asks of the sessions on this node. The workers implement it.
pub trait LocalSessions: Send + Sync {
    /// Answers a request about the stored queues without a client. `None` if this node cannot tell now.
    fn answer_about_queue(&self, _: QueueRequest) -> Boxed<'_, Option<QueueAnswer>> {
        Box::pin(std::future::ready(None))
    }

    /// Another node owns the id from the epoch of `loss` on. A session here with a lower epoch is closed (MQTT 5.0:
    /// DISCONNECT 0x8E) and dropped. Its will is sent by the rules of a takeover.
    ///
    /// This may arrive while a claim for the id is in progress here, or was granted but has no session yet. A session
    /// that is then created with a lower epoch has already lost.
    ///
    /// If all nodes share a store, a stored session is handed over: this completes when the store has every message
    /// received so far. If the loss is awaited, all subscribers have the will by then too.
    fn superseded(&self, client_id: &Arc<str>, loss: Loss) -> Boxed<'_, ()>;
    /// A page of the ids that this node owns, to announce them to new registrars. A page has at most `limit` entries,
    /// of one worker. `cursor` begins at 0, and ends when `None` is returned.
    fn owned(&self, cursor: u64, limit: usize) -> Boxed<'_, OwnedPage>;
    /// The epoch and the holder of an id, if it is owned here.
    fn owned_one(&self, client_id: &Arc<str>) -> Boxed<'_, Option<(Epoch, Holder)>>;
    /// The client that has an [`exclusive_key`] here, even if its registrar does not know that. Completes only after
    /// the stored sessions are loaded.
    fn exclusive_holder(&self, key: &Arc<str>) -> Boxed<'_, Option<Holder>> {
        let owned = self.owned_one(key);
        Box::pin(async { owned.await.map(|(_, holder)| holder) })
    }
    /// The subset of these ids that this node owns.
    fn owned_among(&self, ids: Vec<Arc<str>>) -> Boxed<'_, Vec<Owned>> {
        Box::pin(async move {
            let mut found = Vec::new();
            for client_id in ids {
                found.extend(self.owned_one(&client_id).await.map(|(epoch, holder)| Owned {
                    client_id,
                    epoch,
                    holder,
                }));
            }
            found
        })
    }
    /// Whether this node has a session with a higher epoch. `None` while that session is arriving: its move may still fail.
    fn has_later(&self, client_id: &Arc<str>, epoch: Epoch) -> Boxed<'_, Option<bool>> {
        let owned = self.owned_one(client_id);
        Box::pin(async move { Some(owned.await.is_some_and(|(own, _)| own > epoch)) })
    }
    /// Whether the workers have begun to stop. They then find no sessions, although the store may have some.
    fn is_stopping(&self) -> bool {
        false
    }
    /// Whether a CONNECT for the id is in progress here. Its session exists when that ends.
    fn is_awaited(&self, _: &Arc<str>) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(false))
    }
    fn relayed(&self, _: Relayed) -> Boxed<'_, RelayResult> {
        Box::pin(std::future::ready(RelayResult::NotHere))
    }
    /// Receives messages that were meant for a node that is gone, for sessions here that came from other nodes. Returns
    /// whether the messages are stored.
    fn rematched(&self, _: Vec<mqtt::message::SharedMessage>) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(false))
    }
    /// Completes when every message that the workers have matched so far is in the queues to the peers.
    fn end_turns(&self) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// Whether the store has all that `node` has delivered from its backlog. With `and_log`, no session may be waiting
    /// for its partition log either.
    fn has_stored_backlog(&self, _node: &str, _and_log: bool) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(true))
    }
    fn is_connected(&self, _client_id: &Arc<str>) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(true))
    }
    /// Whether this node has a copy of the session, or a CONNECT for it.
    fn may_have(&self, _: &Arc<str>) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(true))
    }
    /// Call this when no node routes here any more for a session that was handed over. Completes when its new owner has
    /// all its messages, and then drops the session.
    fn let_go(&self, _: &Arc<str>, _: Epoch) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// Completes when the messages that are now in the outboxes are settled.
    fn settle_outboxes(&self) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// With replicas: deletes a session that is complete on its new node. `None` if the deletion is not committed.
    fn delete(&self, _: &Arc<str>, _: Epoch) -> Boxed<'_, Option<Deletion>> {
        Box::pin(std::future::ready(None))
    }

    /// The wills to replicate to another node, in pages like those of [`LocalSessions::owned`].
    fn wills(&self, _: u64, _: usize) -> Boxed<'_, WillPage> {
        Box::pin(std::future::ready((Vec::new(), None)))
    }
    /// Sends the will of a client whose node is down, if its user may publish it. Completes when all subscribers have
    /// it.
    fn send_will(&self, _: LastWill) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// With replicas: a peer has sent a message that [`is_sent_once`] a second time.
    fn repeated(&self, _: &mqtt::Message) {}
    /// Returns a page of a session that another node owns from now on.
    fn fetched(&self, _: Fetch) -> Boxed<'_, Fetched> {
        Box::pin(std::future::ready(Fetched::NotHere))
    }
    fn batches(&self) -> Option<&dyn batch::Sessions> {
        None
    }
    /// A leaving node offers one of its sessions, with this expiry. Returns whether this node takes it.
    fn taken(&self, _: Owned, _: u32, _: String) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(false))
    }
}

pub mod batch;
pub mod hlc;
mod holder;
mod last_will;
mod presence;
mod recent;
mod replication;

pub use hlc::Clock;
pub use holder::Holder;
pub use last_will::{
    LastWill, WillPage, delayed_id, delayed_message_origin, is_delayed, is_sent_once, is_will, stored_will_id, will_id,
};
pub use presence::{ClientEvent, EventDetails, client_of, event_id, event_order, last_event_key, order_text};
pub use recent::Recent;
pub use replication::{Audience, Candidate, Replayed, Service, group_hash, is_from_outbox, outbox_id};

/// The registry of a single node, which grants every claim itself.
#[derive(Debug)]
pub struct StandaloneRegistry {
    clock: Arc<Clock>,
}

impl StandaloneRegistry {
    #[must_use]
    pub const fn new(clock: Arc<Clock>) -> Self {
        Self { clock }
    }
}

impl ClusterRegistry for StandaloneRegistry {
    fn claim(&self, claim: Claim) -> Boxed<'_, Result<Grant, Refusal>> {
        let epoch = Epoch(self.clock.above(claim.known.0));
        Box::pin(std::future::ready(Ok(Grant { epoch, previous: None })))
    }
    fn release(&self, _: &Arc<str>, _: Epoch) {}
    fn is_alone(&self) -> bool {
        true
    }
}

/// Whether a holder may send this message too.
#[must_use]
pub fn is_will_or_last_event(id: mqtt::MessageId) -> bool {
    is_will(id) || event_order(id).is_some_and(|(_, is_last)| is_last)
}
