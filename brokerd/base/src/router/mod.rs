//! Which subscribers, on this node and on others, get a topic. This module delivers nothing itself, and never imports
//! `cluster`: it has the trait `Forward`, which `cluster` implements.

mod groups;
pub(crate) mod index;
mod partition_log;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use groups::{
    GroupFlags, GroupTarget, Groups, MemberId, MemberState, Presence, SelectionInput, Strategy, Target, Weight,
    derived_key, publisher_key,
};
pub use index::full_queues::{ANY_FULL_STORE_FILTER, failed_store_filter, full_store_filter, is_full_store_filter};
pub use index::histories::{ANY_HISTORY_FILTER, only_history_filter};
pub use index::{Counts, Fingerprint, Index, full_queue_filter, is_full_queue_filter};
use mqtt::message::SharedMessage;
use parking_lot::Mutex;
pub use partition_log::{LogEntry, LogRead, NodeTag};
use smallvec::SmallVec;

use crate::registry::{Boxed, Service};

/// Another node of the cluster, numbered by this process. There are at most [`PeerSet::CAPACITY`] at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerSlot(pub u8);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerSet(pub u128);

impl PeerSet {
    /// The maximum number of peers at a time, so a cluster has at most 129 nodes.
    pub const CAPACITY: usize = 128;
    #[must_use]
    pub const fn with(self, slot: PeerSlot) -> Self {
        Self(self.0 | 1 << slot.0)
    }
    #[must_use]
    pub const fn without(self, slot: PeerSlot) -> Self {
        Self(self.0 & !(1 << slot.0))
    }
    #[must_use]
    pub const fn contains(self, slot: PeerSlot) -> bool {
        self.0 & (1 << slot.0) != 0
    }
    #[must_use]
    #[inline]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }
    /// Counting bits takes many instructions, and most messages go to no peer.
    #[must_use]
    #[inline]
    pub const fn len(self) -> u32 {
        if self.is_empty() { 0 } else { self.0.count_ones() }
    }
    #[must_use]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
    #[must_use]
    pub const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = PeerSlot> {
        let mut bits = self.0;
        std::iter::from_fn(move || {
            let slot = u8::try_from(bits.trailing_zeros()).ok().filter(|slot| usize::from(*slot) < Self::CAPACITY)?;
            bits &= bits - 1;
            Some(PeerSlot(slot))
        })
    }
}

/// One subscription of one local session, as the index stores it: 16 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscriber {
    /// The slot of the session in its worker.
    pub session: u32,
    /// Distinguishes this subscription from an earlier one in the same slot. Deliveries that come through another
    /// worker are checked against it. So nothing is delivered after UNSUBACK, or to the next session in this slot.
    pub serial: u32,
    /// The Subscription Identifier; 0 is none.
    pub subscription_id: u32,
    pub worker: u16,
    pub qos: mqtt::Qos,
    /// The bits [`Self::NO_LOCAL`] and [`Self::RETAIN_AS_PUBLISHED`].
    pub flags: u8,
}

impl Subscriber {
    pub const NO_LOCAL: u8 = 1;
    pub const RETAIN_AS_PUBLISHED: u8 = 2;
}

/// The receivers of a topic. The caller keeps and clears this value, so that matching usually allocates no memory.
#[derive(Debug, Default)]
pub struct Matches {
    /// The matching subscriptions. A session appears once for each of its matching filters.
    pub local: Vec<Subscriber>,
    /// The number of filters that contributed to `local`. If it is 1, no session appears twice.
    pub local_filters: usize,
    /// The nodes with a matching row, whether they are up or not.
    pub remote: PeerSet,
    /// The target of each shared group: see [`Groups::choose`].
    pub shared: Vec<GroupTarget>,
}

impl Matches {
    /// Keeps the memory.
    #[inline]
    pub fn clear(&mut self) {
        self.local.clear();
        self.local_filters = 0;
        self.remote = PeerSet::default();
        self.shared.clear();
    }
}

/// Identifies a waiting operation to notify: a worker, and that worker's number for the operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ticket {
    pub worker: u16,
    pub token: u64,
    pub kind: TicketKind,
}

impl Ticket {
    #[must_use]
    pub const fn new(worker: u16, token: u64) -> Self {
        Self { worker, token, kind: TicketKind::Refusable }
    }
}

/// Who waits for a [`Ticket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TicketKind {
    /// A sender that repeats a refused message.
    Refusable,
    /// Nobody would repeat the message, which is a will for example.
    Accepted,
    /// A job from the backlog of another node, on its way to another member.
    Backlog,
}

impl TicketKind {
    #[inline]
    #[must_use]
    pub fn of(ticket: Option<Ticket>) -> Self {
        ticket.map_or(Self::Accepted, |ticket| ticket.kind)
    }
}

/// How a wait ended. Of several outcomes, the worst one counts, which is the last in this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// Every peer concerned has confirmed, or is down.
    Done,
    /// `cluster.subscribe_timeout` was over before every peer had answered (SUBACK only).
    TimedOut,
    /// A node has no space for the messages of its stored sessions, and all other receivers have the message.
    FullThere,
    /// The message was not stored. A retry may succeed.
    Full,
    /// The same, because the store of a peer has failed.
    Down,
}

impl Outcome {
    /// Whether a receiver may lack the message.
    #[must_use]
    pub fn is_refusal(self) -> bool {
        self >= Self::FullThere
    }
}

/// What a peer does with a message for shared groups. Without this, the peer serves no group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Share {
    pub serve: Vec<Arc<str>>,
    /// The groups for which a member is already chosen. Set if the message is flooded.
    pub served: Vec<Arc<str>>,
    /// The peers that get this message by flooding, including the receiver. They decide among themselves which node
    /// serves the groups that the publisher's node does not know.
    pub flooded: PeerSet,
    /// Whether the peer gets this message only by flooding. It is unlikely to have a subscriber.
    pub is_guess: bool,
    /// See [`publisher_key`]; 0 if unknown.
    pub key: u64,
    /// Whether the peer's non-shared subscribers already have the message.
    pub only_groups: bool,
    /// Whether the peer is down, and no live node has a member. The message then waits for the peer's sessions.
    pub waits: bool,
    /// How often the message was sent to a node without finding a member there.
    pub hops: u8,
    /// See [`GroupDelivery::floor`].
    pub floor: u64,
}

#[derive(Clone, Debug)]
pub struct Outbound {
    pub message: SharedMessage,
    /// The publisher that waits for the peer's acknowledgement, at QoS 1 and 2 only.
    pub ticket: Option<Ticket>,
    /// The work for shared groups; `None` if the peer serves none.
    pub share: Option<Arc<Share>>,
    /// If the peer must retain the message, the clock of that write; else 0.
    pub retained_at: u64,
}

/// What the router needs from the cluster. A single node uses [`StandaloneForward`].
pub trait Forward: Send + Sync {
    /// A filter has got its first local subscription (`present`), or lost its last one. This is called under the lock
    /// of the filter's shard, so that versions have the order of the changes. It must not block or call the index.
    /// Returns the version of the route table that contains the change.
    fn route_changed(&self, filter: &Arc<str>, present: bool) -> u64;
    /// The weight of a shared group on this node has changed. Called in the same way as [`Forward::route_changed`].
    fn group_changed(&self, group: &Arc<str>, weight: Weight) -> u64 {
        self.route_changed(group, weight.total > 0)
    }
    /// Like [`Forward::group_changed`], with the states of the members.
    fn members_changed(&self, group: &Arc<str>, weight: Weight, _: GroupFlags) -> u64 {
        self.group_changed(group, weight)
    }
    /// Requests a call of [`Mailboxes::settled`] when every peer that can reach this node either uses the routes of
    /// `version` or floods. If that is already so, returns true and makes no call.
    fn when_live(&self, version: u64, ticket: Ticket) -> bool;
    /// The peers that are up. The rows of others are masked.
    fn up(&self) -> PeerSet;
    /// The peers that are gone, and whose sessions are about to move to other nodes. A shared group chooses one of them only if
    /// it has no other member.
    fn held(&self) -> PeerSet {
        PeerSet::default()
    }
    /// The peers that are down and may return with their sessions. Matching messages at QoS 1 and 2 are queued for
    /// them, and no publisher waits for that.
    fn away(&self) -> PeerSet {
        PeerSet::default()
    }
    /// [`Forward::up`] and [`Forward::away`] of one moment. A peer that fails or returns is in exactly one of them.
    fn up_and_away(&self) -> (PeerSet, PeerSet) {
        (self.up(), self.away())
    }
    /// The peers in [`Forward::away`] whose routes this node has never had. Every message at QoS 1 and 2 is queued for
    /// them.
    fn unmet(&self) -> PeerSet {
        PeerSet::default()
    }
    /// Whether this node has a partition log now. It then needs every message at QoS 1 and 2.
    fn is_logging(&self) -> bool {
        false
    }
    /// Appends to the partition log. `is_expected` says that an unreachable peer has a route for the message.
    fn log(&self, _: LogEntry, _is_expected: bool) {}
    /// Takes the duplicate of a will or last event. If the first sender has failed, it goes to the groups that it names,
    /// and to that sender's sessions in a shared store.
    fn repeat_if_interrupted(&self, _: Outbound) {}
    /// Whether a will or last event has come from a process that has failed since.
    fn is_from_failed_peer(&self, _: mqtt::MessageId) -> bool {
        false
    }
    /// Whether a linked peer runs the previous release, which cannot hold deep queues.
    fn has_former_peer(&self) -> bool {
        false
    }
    /// The matching shared groups that peers have withdrawn since the partition log began.
    fn withdrawn_groups(&self, _topic: &str) -> Vec<Arc<str>> {
        Vec::new()
    }
    /// The nodes whose messages a migrating session may miss. They are partitioned from this node, or have not
    /// confirmed this version of its routes. Empty with replicas or a shared store.
    fn unreachable(&self, _version: u64) -> Vec<NodeTag> {
        Vec::new()
    }
    /// Reads the entries of a node's partition log that match one of the filters, or all if there is no filter.
    fn read_log(&self, _: NodeTag, _after: mqtt::MessageId, _filters: Vec<String>) -> Boxed<'_, LogRead> {
        Box::pin(std::future::ready(LogRead::Page(Vec::new(), None)))
    }
    /// Read this after [`Forward::flood`], which leaves out the members for which the node pauses.
    fn service(&self) -> Service {
        Service::Unreplicated
    }

    /// The former peers whose routes are those of the offline stores. `None` if this node lacks some of these routes.
    fn offline(&self) -> Option<PeerSet> {
        Some(PeerSet::default())
    }

    /// When this node was last suspended for so long that its clients may have taken their sessions to other nodes. 0
    /// means never. The value is an [`mqtt::Time`]. This may read a clock.
    fn last_pause(&self) -> u64 {
        0
    }
    /// The peers that are up but not in sync with this node at the moment, and so get every message. This reads a
    /// clock, so call it once a turn, after the socket read that brought the PUBLISH.
    fn flood(&self) -> PeerSet;
    /// Whether this node has just stalled for a notable part of a lease.
    fn was_suspended(&self) -> bool {
        false
    }
    /// Whether other nodes may have declared this node down, as after a suspension. This reads a clock.
    fn may_have_been_away(&self) -> bool {
        !self.flood().is_empty()
    }
    /// Queues a turn's messages for a peer, in order, and empties `batch`. Never blocks. If the peer's queue is full,
    /// QoS 0 is dropped and counted. QoS 1 and 2 are still accepted, and [`Forward::is_congested`] applies
    /// back-pressure.
    fn forward(&self, peer: PeerSlot, batch: &mut Vec<Outbound>);
    /// Like [`Forward::forward`], for messages that may wait a moment for later ones.
    fn forward_soon(&self, peer: PeerSlot, batch: &mut Vec<Outbound>) {
        self.forward(peer, batch);
    }
    /// Whether a peer's queue is above its limit. Workers then stop reading from publishers. [`Mailboxes::uncongested`]
    /// tells them when to resume.
    fn is_congested(&self) -> bool;
    /// Like [`Forward::is_congested`], for these peers only.
    fn is_any_congested(&self, _: PeerSet) -> bool {
        self.is_congested()
    }
    /// Whether messages are routed although the service is paused. Messages for the failed node then wait in its queue.
    fn routes_during_import(&self) -> bool {
        false
    }
    fn names(&self, _: PeerSet) -> Vec<String> {
        Vec::new()
    }
}

/// The receivers of a message. A single one needs no allocation.
pub type Subscribers = SmallVec<Subscriber, 1>;

/// A local delivery from outside the receiving worker.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub message: SharedMessage,
    /// All of them belong to the receiving worker. They are sorted by session, so that overlapping filters of a session
    /// are adjacent.
    pub subscribers: Subscribers,
    /// Set for a shared group. `subscribers` then has the chosen member. If it is empty, the worker chooses again.
    pub shared: Option<GroupDelivery>,
    /// See [`publisher_key`]; 0 if unknown.
    pub publisher: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDelivery {
    /// `$share/name/filter`.
    pub group: Arc<str>,
    pub key: u64,
    pub hops: u8,
    /// The outbox of the message has settled all messages below this number, so their receipts can be deleted. 0 if
    /// unknown.
    pub floor: u64,
}

type OnOutcome = Box<dyn FnOnce(Outcome) + Send + Sync>;

/// Runs its function when dropped. All deliveries of a batch share it. It reports that all of them were completed or
/// dropped with their worker, or that one could not be stored.
pub struct OnDelivered {
    done: Mutex<Option<OnOutcome>>,
    has_failed: AtomicBool,
    waits_forever: bool,
    is_urgent: AtomicBool,
    may_use_reserve: AtomicBool,
    lacks_space: AtomicBool,
}

impl OnDelivered {
    /// Calls `done` once, when the last clone of the returned handle is dropped.
    #[must_use]
    pub fn new(done: impl FnOnce(Outcome) + Send + Sync + 'static) -> Arc<Self> {
        Self::from_callback(Box::new(done), false)
    }

    /// Like [`Self::new`], for a caller that waits for as long as necessary.
    #[must_use]
    pub fn patient(done: impl FnOnce(Outcome) + Send + Sync + 'static) -> Arc<Self> {
        Self::from_callback(Box::new(done), true)
    }

    fn from_callback(done: OnOutcome, waits_forever: bool) -> Arc<Self> {
        let (has_failed, is_urgent) = (AtomicBool::new(false), AtomicBool::new(true));
        Arc::new(Self {
            done: Mutex::new(Some(done)),
            has_failed,
            waits_forever,
            is_urgent,
            may_use_reserve: false.into(),
            lacks_space: false.into(),
        })
    }

    /// Lets the deliveries wait for `persistence.commit_delay`.
    pub fn allow_delay(&self) {
        self.is_urgent.store(false, Ordering::Relaxed);
    }

    #[must_use]
    pub fn is_urgent(&self) -> bool {
        self.is_urgent.load(Ordering::Relaxed)
    }

    pub fn fail(&self) {
        self.has_failed.store(true, Ordering::Release);
    }

    /// A delivery may still be stored, but not in time. Reports a failure to the caller, unless the caller waits for as
    /// long as necessary.
    pub fn give_up(&self) {
        if self.waits_forever {
            return;
        }
        let done = self.done.lock().take();
        if let Some(done) = done {
            done(Outcome::Full);
        }
    }
}

impl Drop for OnDelivered {
    fn drop(&mut self) {
        let outcome = if self.has_failed.load(Ordering::Acquire) {
            Outcome::Full
        } else if self.lacks_space.load(Ordering::Acquire) {
            Outcome::FullThere
        } else {
            Outcome::Done
        };
        if let Some(done) = self.done.get_mut().take() {
            done(outcome);
        }
    }
}

/// The mailboxes of the workers, as the router and the cluster see them. Posting never blocks.
pub trait Mailboxes: Send + Sync {
    fn workers(&self) -> usize;
    /// Passes deliveries to a worker. `done` is dropped when the worker has completed them.
    fn deliver(&self, worker: u16, batch: Vec<Delivery>, done: Option<Arc<OnDelivered>>);
    /// Tells a worker how its waits ended.
    fn settled(&self, worker: u16, tickets: Vec<(u64, Outcome)>);
    /// Whether the worker's mailbox is above its limit. The readers of peer links must then stop reading.
    fn is_full(&self, worker: u16) -> bool;
    /// Whether the workers have loaded the stored sessions. Before that, there are no subscriptions.
    fn is_open(&self) -> bool {
        true
    }
    fn drained(&self) -> std::pin::Pin<Box<dyn Future<Output = ()> + Send + '_>>;
    /// Tells all workers that a peer's queue is no longer congested.
    fn uncongested(&self);
}

#[derive(Debug, Default)]
pub struct StandaloneForward;

impl Forward for StandaloneForward {
    fn route_changed(&self, _: &Arc<str>, _: bool) -> u64 {
        0
    }
    fn when_live(&self, _: u64, _: Ticket) -> bool {
        true
    }
    fn up(&self) -> PeerSet {
        PeerSet::default()
    }
    fn flood(&self) -> PeerSet {
        PeerSet::default()
    }
    fn forward(&self, _: PeerSlot, batch: &mut Vec<Outbound>) {
        batch.clear();
    }
    fn is_congested(&self) -> bool {
        false
    }
}

impl OnDelivered {
    /// Lets a full disk store these deliveries in its reserve. Their publishers have their acknowledgements, so a refusal
    /// would lose them.
    pub fn allow_reserve(&self) {
        self.may_use_reserve.store(true, Ordering::Relaxed);
    }

    #[inline]
    #[must_use]
    pub fn may_use_reserve(&self) -> bool {
        self.may_use_reserve.load(Ordering::Relaxed)
    }

    /// Like [`OnDelivered::fail`], for a full store. The outcome is `FullThere` unless something else fails too.
    pub fn fail_for_space(&self) {
        self.lacks_space.store(true, Ordering::Release);
    }
}
