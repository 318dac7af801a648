//! Judges a history. Each promise is one function over the record. Excuses only what `docs/delivery.md` excludes, and
//! accepts whatever may happen either way.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::{Delivery, Fault, History, Message, Moment, Publication, Receiver, Subscription};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// An acknowledged message reaches everyone who was subscribed before its publication and remained so.
    NothingMissing,
    OnceAtQos2,
    /// A publisher's messages to one topic arrive in order.
    Order,
    /// Nothing arrives without a subscription, or if it was published after UNSUBACK.
    NothingAfterUnsuback,
    /// A kept session is there when its client returns.
    SessionPresent,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    pub promise: Promise,
    pub what: String,
}

#[derive(Clone, Copy, Debug)]
pub struct Promises {
    storage: Storage,
    has_outages: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storage {
    OneNode,
    SharedDatabase,
    Replicas,
}

impl Promises {
    /// For one node whose store outlives its process.
    #[must_use]
    pub const fn of_one_node() -> Self {
        Self { storage: Storage::OneNode, has_outages: false }
    }

    /// For several nodes with a shared database.
    #[must_use]
    pub const fn of_many_nodes() -> Self {
        Self { storage: Storage::SharedDatabase, has_outages: false }
    }

    /// For a database that fails. It may store a message without an answer.
    #[must_use]
    pub const fn with_outages(self) -> Self {
        Self { has_outages: true, ..self }
    }

    /// For nodes with replicas. The failure of one node excuses nothing.
    #[must_use]
    pub const fn with_copies(self) -> Self {
        Self { storage: Storage::Replicas, ..self }
    }

    #[must_use]
    pub fn judge(self, history: &History) -> Vec<Broken> {
        let mut broken: Vec<Broken> = history.missing().map(|what| fault(Promise::NothingMissing, what)).collect();
        for receiver in &history.receivers {
            broken.extend(self.twice(history, receiver).map(|what| fault(Promise::OnceAtQos2, what)));
            broken.extend(self.out_of_order(history, receiver).into_iter().map(|what| fault(Promise::Order, what)));
            let sent =
                |delivery: &Delivery| history.publications.get(&delivery.message).map(|published| published.sent);
            let may_get = |delivery: &&Delivery| sent(delivery).is_some_and(|sent| receiver.may_get(delivery, sent));
            let unasked = receiver.deliveries.iter().filter(|delivery| !may_get(delivery));
            broken.extend(unasked.map(|delivery| {
                let what =
                    format!("{}: {delivery:?} sent at {:?} was not subscribed to", receiver.name, sent(delivery));
                fault(Promise::NothingAfterUnsuback, what)
            }));
        }
        let lost =
            history.connections.iter().filter(|one| one.expected.is_some_and(|expected| expected != one.is_present));
        broken.extend(lost.map(|one| fault(Promise::SessionPresent, format!("{one:?}"))));
        broken
    }

    /// Panics with the details if a promise is broken.
    pub fn hold(self, history: &History) {
        println!("{}", history.summary());
        let broken = self.judge(history);
        let kinds: BTreeMap<Promise, usize> = broken.iter().fold(BTreeMap::new(), |mut kinds, one| {
            *kinds.entry(one.promise).or_default() += 1;
            kinds
        });
        let mut some = vec![];
        for kind in kinds.keys() {
            let of_kind = broken.iter().filter(|one| one.promise == *kind).take(8);
            some.extend(of_kind.map(|one| format!("{kind:?}: {}", one.what)));
        }
        let faults = &history.faults;
        let came = if broken.is_empty() { String::new() } else { history.itinerary() };
        assert!(broken.is_empty(), "promises broken: {kinds:?}\nfaults: {faults:?}\n{}\n{came}", some.join("\n"));
    }

    fn twice(self, history: &History, receiver: &Receiver) -> impl Iterator<Item = String> {
        let mut counts: BTreeMap<(u32, Message), Vec<Moment>> = BTreeMap::new();
        for delivery in receiver.deliveries.iter().filter(|delivery| delivery.qos == 2) {
            counts.entry((delivery.session, delivery.message)).or_default().push(delivery.at);
        }
        let is_excused = |message: &Message, times: &[Moment]| {
            let has_moved = |pair: &[Moment]| history.has_moved_during_fault(&receiver.name, pair[0], pair[1]);
            history.publications.get(message).is_some_and(|published| self.may_arrive_twice(history, published))
                || self.storage == Storage::SharedDatabase && times.windows(2).all(has_moved)
        };
        let twice = counts.into_iter().filter(|((_, message), times)| times.len() > 1 && !is_excused(message, times));
        let twice = twice.map(|((_, message), times)| {
            format!("{}: {message:?} {:?} came at {times:?}", receiver.name, history.publications.get(&message))
        });
        twice.collect::<Vec<_>>().into_iter()
    }

    fn may_arrive_twice(self, history: &History, published: &Publication) -> bool {
        let mut faults = history.faults.iter().filter(|fault| fault.has_struck(published));
        match self.storage {
            // delivery.md: "The publisher resends the message while a subscriber's node is down, or after a database has
            // failed."
            _ if self.has_outages && published.is_resent => true,
            Storage::OneNode => false,
            // The same, and delivery.md: "The publisher's node stops or crashes before it sends PUBREC", and
            // delivery.md: "A subscriber's node crashes while another node is forwarding the message to it."
            Storage::SharedDatabase => faults.next().is_some(),
            // delivery.md: "If a second node fails before the failover has ended, as in a power cut, or while a store is
            // offline, a message in flight may arrive twice."
            Storage::Replicas => faults.any(|fault| history.is_second_fault(fault)),
        }
    }

    fn out_of_order(self, history: &History, receiver: &Receiver) -> Vec<String> {
        // By publisher and topic: the messages that have arrived for the first time.
        let mut came: HashMap<(u16, &str), BTreeSet<u32>> = HashMap::new();
        let mut known = HashSet::new();
        let mut broken = vec![];
        for delivery in receiver.deliveries.iter().filter(|delivery| known.insert((delivery.session, delivery.message)))
        {
            let Message { publisher, number } = delivery.message;
            let before = came.entry((publisher, &delivery.topic)).or_default();
            let overtaken_by = before.range(number..).find(|later| {
                let later = Message { publisher, number: **later };
                let is_late =
                    self.storage == Storage::SharedDatabase && history.may_be_overtaken(delivery.message, later);
                let is_replayed = self.storage == Storage::Replicas && receiver.is_replay(history, delivery, later);
                !is_late && !is_replayed && !receiver.had_no_place_for(history, delivery.message)
            });
            if let Some(later) = overtaken_by {
                let published = history.publications.get(&delivery.message);
                let later = Message { publisher, number: *later };
                let sent = history.publications.get(&later).map(|later| later.sent);
                let arrivals =
                    receiver.deliveries.iter().filter(|one| [delivery.message, later].contains(&one.message));
                let arrivals: Vec<_> = arrivals.map(|one| (one.message.number, one.at)).collect();
                let mut subscriptions = receiver.subscriptions.iter().filter(|one| one.asked <= arrivals[0].1);
                let subscription = subscriptions.rfind(|one| matches(&one.filter, &delivery.topic));
                broken.push(format!(
                    "{}: {:?} {published:?} came at {:?}, after {later:?} sent at {sent:?}: {arrivals:?}, {subscription:?}",
                    receiver.name, delivery.message, delivery.at
                ));
            }
            before.insert(number);
        }
        broken
    }
}

const fn fault(promise: Promise, what: String) -> Broken {
    Broken { promise, what }
}

impl History {
    pub fn missing(&self) -> impl Iterator<Item = String> + '_ {
        self.lacking().map(|(receiver, message, published)| format!("{receiver}: {message:?} {published:?} never came"))
    }

    /// How many messages of each publisher each receiver lacks, from the first to the last.
    #[must_use]
    pub fn gaps(&self) -> String {
        let mut gaps: BTreeMap<(&str, u16), Vec<(u32, Moment)>> = BTreeMap::new();
        for (receiver, message, published) in self.lacking() {
            gaps.entry((receiver, message.publisher)).or_default().push((message.number, published.sent));
        }
        let line = |((receiver, publisher), mut lost): ((&str, u16), Vec<(u32, Moment)>)| {
            lost.sort_unstable();
            let (count, first, last) = (lost.len(), lost[0], lost[lost.len() - 1]);
            format!("{receiver} lacks {count} messages of publisher-{publisher}, {first:?} to {last:?}\n")
        };
        gaps.into_iter().map(line).collect()
    }

    fn lacking(&self) -> impl Iterator<Item = (&str, &Message, &Publication)> + '_ {
        self.receivers.iter().enumerate().flat_map(move |(index, receiver)| {
            let had: HashSet<Message> = receiver.deliveries.iter().map(|delivery| delivery.message).collect();
            let due = self.publications.iter().filter(move |(message, published)| {
                let is_due =
                    published.acknowledged.is_some() && !had.contains(message) && receiver.is_to_get(published);
                is_due && !self.was_unknown(message.publisher.into(), index, published)
            });
            due.map(|(message, published)| (&*receiver.name, message, published))
        })
    }

    /// Whether the message was in flight during a partition, and the publisher's node could not know the subscription.
    /// delivery.md: "Subscriptions from during the partition may miss the latter."
    fn was_unknown(&self, publisher: usize, receiver: usize, published: &Publication) -> bool {
        let end = published.acknowledged.unwrap_or(Moment::MAX);
        self.homes > 0
            && self.severances.iter().any(|one| {
                let is_between = one.pairs.contains(&(publisher % self.homes, receiver % self.homes));
                let is_during = one.begun <= end && one.ended.is_none_or(|ended| published.sent <= ended);
                is_between && is_during && !self.receivers[receiver].has_subscribed(published, one.begun)
            })
    }

    /// With a database. delivery.md: "A QoS 2 message may arrive twice if its client changes nodes while a node is slow"
    fn has_moved_during_fault(&self, client: &str, from: Moment, until: Moment) -> bool {
        let connections: Vec<_> = self.connections.iter().filter(|one| one.client == client).collect();
        let mut moves = connections.windows(2).filter(|pair| pair[0].node != pair[1].node).map(|pair| pair[1].at);
        let is_during = |fault: &Fault, at| (fault.struck.0..fault.mended.unwrap_or(Moment::MAX)).contains(&at);
        moves.any(|at| (from..until).contains(&at) && self.faults.iter().any(|fault| is_during(fault, at)))
    }

    /// Whether this fault began before the cluster had recovered from an earlier one.
    fn is_second_fault(&self, fault: &Fault) -> bool {
        let mut earlier = self.faults.iter().filter(|first| first.struck.0 < fault.struck.0);
        earlier.any(|first| first.mended.is_none_or(|mended| fault.struck.0 < mended))
    }

    /// Whether both messages were in flight at the same time while a node was down.
    /// delivery.md: "With a shared database, so may messages that waited for a dead or stopped node."
    fn may_be_overtaken(&self, early: Message, late: Message) -> bool {
        let (Some(early), Some(late)) = (self.publications.get(&early), self.publications.get(&late)) else {
            return false;
        };
        let end = early.acknowledged.unwrap_or(Moment::MAX);
        let is_during = |until: Option<Moment>| until.is_none_or(|until| early.sent <= until);
        late.sent <= end && self.faults.iter().any(|fault| fault.struck.0 <= end && is_during(fault.mended))
    }
}

impl Fault {
    /// Whether the message was in flight at this fault, or was resent before the recovery. A message is in flight from its
    /// first PUBLISH to its acknowledgement.
    fn has_struck(&self, published: &Publication) -> bool {
        let is_resent_meanwhile = published.is_resent && self.mended.is_none_or(|mended| published.sent <= mended);
        (published.sent <= self.struck.1 || is_resent_meanwhile)
            && published.acknowledged.is_none_or(|acknowledged| self.struck.0 <= acknowledged)
    }
}

impl Receiver {
    /// Whether a subscription began before the message and has not been left.
    fn is_to_get(&self, published: &Publication) -> bool {
        self.has_subscribed(published, published.sent)
    }

    fn has_subscribed(&self, published: &Publication, before: Moment) -> bool {
        self.subscriptions.iter().any(|subscription| {
            let stands = subscription.begun.is_some_and(|begun| begun < before) && subscription.left.is_none();
            stands && matches(&subscription.filter, &published.topic)
        })
    }

    /// Whether the message was repeated, so that a client that subscribed in between may have received only the
    /// repetition. It is due only later messages, by delivery.md: "the subscriber gets every later message".
    fn had_no_place_for(&self, history: &History, message: Message) -> bool {
        let published = history.publications.get(&message);
        published.is_some_and(|published| published.is_resent && !self.is_to_get(published))
    }

    /// Whether a failover has resent both messages in their order, to a client that had subscribed between the two.
    /// delivery.md: "After a client moves to another node, redelivered messages may arrive after newer ones."
    fn is_replay(&self, history: &History, early: &Delivery, later: Message) -> bool {
        let Some(published) = history.publications.get(&early.message) else { return false };
        let was_subscribed_until = |fault: &Fault| {
            self.subscriptions.iter().filter(|one| matches(&one.filter, &published.topic)).any(|one| {
                one.begun.is_some_and(|at| at < published.sent) && one.left.is_none_or(|at| fault.struck.1 < at)
            })
        };
        let mut following = self.deliveries.iter().skip_while(|one| one.message != early.message);
        published.qos == 1
            && history.faults.iter().any(|fault| fault.has_struck(published) && !was_subscribed_until(fault))
            && following.any(|one| one.message == later)
    }

    /// Messages queued before UNSUBACK may still arrive [MQTT-3.10.4-2]. Those published after it may not.
    fn may_get(&self, delivery: &Delivery, sent: Moment) -> bool {
        let covers = |subscription: &Subscription| {
            subscription.asked <= delivery.at && subscription.ended.is_none_or(|ended| sent <= ended)
        };
        let mut matching = self.subscriptions.iter().filter(|one| matches(&one.filter, &delivery.topic));
        matching.any(covers)
    }
}

/// MQTT 4.7 without the rule for `$`, because no topic of a run begins with it.
fn matches(filter: &str, topic: &str) -> bool {
    let (mut levels, mut names) = (filter.split('/'), topic.split('/'));
    loop {
        match (levels.next(), names.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some("+"), Some(_)) => {}
            (Some(level), Some(name)) if level == name => {}
            _ => return false,
        }
    }
}
