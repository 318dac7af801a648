//! The delivery guarantees and their exceptions, as all three checkers state them.

use std::collections::{BTreeMap, BTreeSet};

/// Reports list violations in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guarantee {
    /// An acknowledged message reaches every session that subscribed before it was published.
    NoLoss,
    /// A QoS 2 message arrives once. A QoS 1 message is repeated only with DUP, or after a failure.
    NoDuplicate,
    /// A client that returns finds its persistent session. A clean start finds none.
    SessionPresent,
    /// A client id has one session and one connection. The latest connection wins.
    SingleOwner,
    /// Messages from the same publisher, on the same topic and at the same QoS, arrive in order.
    Order,
    /// A will is published if its client does not return.
    Will,
    /// All nodes have the same retained message for a topic: the latest one.
    Retained,
    /// Exactly one live member of a shared group receives each message.
    Shared,
    /// One client has an exclusive subscription, until it unsubscribes or its session ends.
    Exclusive,
    /// Nothing arrives without a subscription, or if it was published after UNSUBACK.
    OnlySubscribed,
    /// The presence events of a client arrive in order.
    Presence,
    /// All nodes see each other, and their routes and sessions match those of the clients.
    Routes,
    /// The cluster recovers when a fault has ended.
    Recovery,
    /// A healthy cluster answers every request.
    Response,
    /// Nodes send only valid MQTT.
    Protocol,
    /// No node panics, exits by itself or hangs.
    NoCrash,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub guarantee: Guarantee,
    pub text: String,
}

impl Guarantee {
    pub fn violations(self, texts: impl IntoIterator<Item = String>) -> impl Iterator<Item = Violation> {
        texts.into_iter().map(move |text| Violation { guarantee: self, text })
    }
}

/// All that a checker may excuse. `tests/lint` fails if the manual lacks a quote, or if no checker uses an exception.
#[derive(Clone, Copy, Debug)]
pub enum Exception {
    /// delivery.md: "The guarantees for failures apply to persistent sessions with replicas, and to one failure at a time."
    UncoveredFailure,
    /// delivery.md: "the subscriber gets every later message from all nodes that confirm the subscription"
    UnconfirmedSubscription,
    /// delivery.md: "the subscriber receives no further messages for that filter"
    Unsubscribed,
    /// reference/without-replicas.md: "A subscription made during the partition may miss the other side's messages."
    SubscribedInPartition,
    /// reference/without-replicas.md: "If a client has a session on both sides, the newer session wins."
    SessionOnBothSides,
    /// delivery.md: "Its clean sessions miss the messages of the majority."
    IsolatedCleanSession,
    /// delivery.md: "The majority removes a node whose sessions are in memory and have no replica"
    FencedWithoutReplica,
    /// topics.md: "QoS 2 messages that were already sent stay with the member, to avoid duplicates. These QoS 2
    /// messages are lost if the member's session ends."
    SentToEndedMember,
    /// reference/messages.md: "A PUBACK for a retained message means that every live node has it."
    RetainedOnDeadNode,
    /// reference/messages.md: "The will is lost if the client's node and the node that holds the will both die, or are both
    /// fenced, within a few seconds"
    BothWillNodesFailed,
    /// reference/messages.md: "With replicas, a subscriber whose node is failing can get the will of a clean session twice, or
    /// not at all."
    CleanWillMissed,
    /// reference/history.md: "After such an outage or any network partition, the history keeps its messages, but counts as complete
    /// only from then on."
    HistoryGap,
    /// reference/history.md: "misses messages, and shows the gap once they are back"
    HistoryOffline,
    /// reference/replicas.md: "In these cases, the will of a clean session may arrive twice too."
    CleanWillRepeated,
    /// delivery.md: "brokerd delivers at least once at QoS 1"
    AtLeastOnce,
    /// reference/without-replicas.md: "The publisher resends the message while a subscriber's node is down, or after a database has failed."
    PublisherResent,
    /// reference/without-replicas.md: "The publisher's node stops or crashes before it sends PUBREC", or
    /// reference/without-replicas.md: "A subscriber's node crashes while another node is forwarding the message to it."
    NodeFailedInFlight,
    /// reference/without-replicas.md: "A shared subscription member's node fails, or is partitioned before it has acknowledged the message."
    MemberNodeFailed,
    /// reference/database.md: "A QoS 2 message may arrive twice if its client changes nodes while a node is slow"
    MovedWithDatabase,
    /// reference/without-replicas.md: "A client gets a delayed message or a will, and changes nodes before that message has reached its new
    /// node."
    MovedAfterDelayedOrWill,
    /// reference/replicas.md: "If a second node fails before the failover has ended, as in a power cut, or while a store is
    /// offline, a message in flight may arrive twice."
    SecondFailure,
    /// delivery.md: "the client's subscriptions, queue and in-flight messages are restored"
    RestoredInFlight,
    /// reference/messages.md: "Shared subscriptions have no order guarantee"
    SharedOrder,
    /// reference/messages.md: "Messages from the same publisher, on the same topic and at the same QoS, arrive in order."
    OtherQos,
    /// reference/messages.md: "Without replicas, messages that different nodes have queued for a node that is down arrive in any order."
    QueuedOnTwoNodes,
    /// reference/messages.md: "If a publisher changes nodes, this order is guaranteed only if it waits for all
    /// acknowledgements before it reconnects."
    PublisherMoved,
    /// reference/messages.md: "After a client moves to another node, redelivered messages may arrive after newer ones."
    Redelivered,
    /// reference/messages.md: "With a shared database, messages that were queued for a dead or stopped node may also arrive after
    /// newer ones."
    WaitedForDeadNode,
    /// reference/without-replicas.md: "each side considers the other side down, and serves all clients alone"
    IndependentSides,
    /// reference/replicas.md: "A fenced node that is still running closes all connections"
    FencedNode,
    /// delivery.md: "a clean start on that node does not end the client's stored session"
    IsolatedCleanStart,
    /// reference/replicas.md: "Even if a client gets no CONNACK, its CONNECT may have created a session or moved one to another
    /// node."
    UnansweredConnect,
    /// presence.md: "each side assumes the other has failed, and can publish `disconnected` for clients still connected there"
    AssumedDisconnect,
}

impl Exception {
    /// Returns `applies`. Ties a checker's condition to the passage that permits it.
    #[must_use]
    pub const fn applies_if(self, applies: bool) -> bool {
        applies
    }
}

/// Checks [`Guarantee::Order`] for messages that are numbered in the order of publishing.
#[derive(Debug, Default)]
pub struct OrderChecker<Stream> {
    seen: BTreeSet<(usize, usize)>,
    newest: BTreeMap<(usize, Stream), usize>,
}

impl<Stream: Ord> OrderChecker<Stream> {
    /// Returns the newest message of the stream that has overtaken this one. Only a message's first arrival counts.
    pub fn record(&mut self, session: usize, stream: Stream, number: usize) -> Option<usize> {
        if !self.seen.insert((session, number)) {
            return None;
        }
        let newest = self.newest.entry((session, stream)).or_default();
        *newest = number.max(*newest);
        (*newest > number).then_some(*newest)
    }
}

/// The filter of a shared subscription without its group. `None` for a plain filter.
#[must_use]
pub fn shared_filter(filter: &str) -> Option<&str> {
    filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/')).map(|(_, filter)| filter)
}

/// MQTT 4.7 without the rule for `$`, because no checked topic begins with it.
#[must_use]
pub fn matches(filter: &str, topic: &str) -> bool {
    let (mut levels, mut names) = (shared_filter(filter).unwrap_or(filter).split('/'), topic.split('/'));
    loop {
        match (levels.next(), names.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some("+"), Some(_)) => {}
            (Some(level), Some(name)) if level == name => {}
            _ => return false,
        }
    }
}
