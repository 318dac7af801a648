//! Checks a history against the guarantees. Accepts whatever may happen either way.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use guarantees::{Exception, Guarantee, Violation, matches};

use super::{Delivery, Fault, History, Message, Publication, Receiver, Subscription, TimeSinceStart};

#[derive(Clone, Copy, Debug)]
pub struct Checker {
    storage: Storage,
    has_outages: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storage {
    OneNode,
    SharedDatabase,
    Replicas,
}

impl Checker {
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
    pub const fn with_replicas(self) -> Self {
        Self { storage: Storage::Replicas, ..self }
    }

    #[must_use]
    pub fn violations(self, history: &History) -> Vec<Violation> {
        let mut found: Vec<_> = Guarantee::NoLoss.violations(history.missing()).collect();
        for receiver in &history.receivers {
            found.extend(Guarantee::NoDuplicate.violations(self.duplicates(history, receiver)));
            found.extend(Guarantee::Order.violations(self.out_of_order(history, receiver)));
            let unsubscribed = receiver.deliveries.iter().filter_map(|delivery| {
                let sent = history.publications.get(&delivery.message).map(|published| published.sent);
                let text = || format!("{}: {delivery:?} sent at {sent:?} was not subscribed to", receiver.name);
                sent.is_none_or(|sent| !receiver.may_get(delivery, sent)).then(text)
            });
            found.extend(Guarantee::OnlySubscribed.violations(unsubscribed));
        }
        let wrong = history.connections.iter().filter(|one| one.expected == Some(!one.is_present));
        found.extend(Guarantee::SessionPresent.violations(wrong.map(|one| format!("{one:?}"))));
        found
    }

    /// Panics with the first violations of each guarantee, if there are any.
    pub fn assert(self, history: &History) {
        println!("{}", history.summary());
        let (mut counts, mut examples) = (BTreeMap::<Guarantee, usize>::new(), String::new());
        for Violation { guarantee, text } in self.violations(history) {
            let count = counts.entry(guarantee).or_default();
            *count += 1;
            examples.extend((*count <= 8).then(|| format!("{guarantee:?}: {text}\n")));
        }
        let (faults, connections) = (&history.faults, history.connections_by_client());
        assert!(counts.is_empty(), "violated: {counts:?}\nfaults: {faults:?}\n{examples}{connections}");
    }

    fn duplicates(self, history: &History, receiver: &Receiver) -> Vec<String> {
        let mut counts: BTreeMap<(u32, Message), Vec<TimeSinceStart>> = BTreeMap::new();
        for delivery in receiver.deliveries.iter().filter(|delivery| delivery.qos == 2) {
            counts.entry((delivery.session, delivery.message)).or_default().push(delivery.at);
        }
        let is_excused = |message: &Message, times: &[TimeSinceStart]| {
            let has_moved = |pair: &[TimeSinceStart]| history.has_moved_during_fault(&receiver.name, pair[0], pair[1]);
            history.publications.get(message).is_some_and(|published| self.may_arrive_twice(history, published))
                || self.storage == Storage::SharedDatabase
                    && Exception::MovedWithDatabase.applies_if(times.windows(2).all(has_moved))
        };
        let twice = counts.into_iter().filter(|((_, message), times)| times.len() > 1 && !is_excused(message, times));
        let twice = twice.map(|((_, message), times)| {
            format!("{}: {message:?} {:?} came at {times:?}", receiver.name, history.publications.get(&message))
        });
        twice.collect()
    }

    fn may_arrive_twice(self, history: &History, published: &Publication) -> bool {
        let mut faults = history.faults.iter().filter(|fault| fault.affects(published));
        match self.storage {
            _ if Exception::PublisherResent.applies_if(self.has_outages && published.is_resent) => true,
            Storage::OneNode => false,
            Storage::SharedDatabase => Exception::NodeFailedInFlight.applies_if(faults.next().is_some()),
            Storage::Replicas => {
                Exception::SecondFailure.applies_if(faults.any(|fault| history.is_second_fault(fault)))
            }
        }
    }

    fn out_of_order(self, history: &History, receiver: &Receiver) -> Vec<String> {
        // By publisher and topic: the messages that have arrived for the first time.
        let mut arrived: HashMap<(u16, &str), BTreeSet<u32>> = HashMap::new();
        let mut seen = HashSet::new();
        let mut found = vec![];
        for delivery in receiver.deliveries.iter().filter(|delivery| seen.insert((delivery.session, delivery.message)))
        {
            let Message { publisher, number } = delivery.message;
            let before = arrived.entry((publisher, &delivery.topic)).or_default();
            let overtaken_by = before.range(number..).find(|later| {
                let later = Message { publisher, number: **later };
                let is_late =
                    self.storage == Storage::SharedDatabase && history.may_be_overtaken(delivery.message, later);
                let is_replayed = self.storage == Storage::Replicas && receiver.is_replay(history, delivery, later);
                !is_late && !is_replayed && !receiver.subscribed_before_resend(history, delivery.message)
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
                found.push(format!(
                    "{}: {:?} {published:?} came at {:?}, after {later:?} sent at {sent:?}: {arrivals:?}, {subscription:?}",
                    receiver.name, delivery.message, delivery.at
                ));
            }
            before.insert(number);
        }
        found
    }
}

impl History {
    pub fn missing(&self) -> impl Iterator<Item = String> + '_ {
        self.losses().map(|(receiver, message, published)| format!("{receiver}: {message:?} {published:?} is lost"))
    }

    /// How many messages of each publisher each receiver lacks, from the first to the last.
    #[must_use]
    pub fn gaps(&self) -> String {
        let mut gaps: BTreeMap<(&str, u16), Vec<(u32, TimeSinceStart)>> = BTreeMap::new();
        for (receiver, message, published) in self.losses() {
            gaps.entry((receiver, message.publisher)).or_default().push((message.number, published.sent));
        }
        let line = |((receiver, publisher), mut lost): ((&str, u16), Vec<(u32, TimeSinceStart)>)| {
            lost.sort_unstable();
            let (count, first, last) = (lost.len(), lost[0], lost[lost.len() - 1]);
            format!("{receiver} lacks {count} messages of publisher-{publisher}, {first:?} to {last:?}\n")
        };
        gaps.into_iter().map(line).collect()
    }

    fn losses(&self) -> impl Iterator<Item = (&str, &Message, &Publication)> + '_ {
        self.receivers.iter().enumerate().flat_map(move |(index, receiver)| {
            let received: HashSet<Message> = receiver.deliveries.iter().map(|delivery| delivery.message).collect();
            let due = self.publications.iter().filter(move |(message, published)| {
                let is_due =
                    published.acknowledged.is_some() && !received.contains(message) && receiver.expects(published);
                is_due && !self.was_subscription_unknown(message.publisher.into(), index, published)
            });
            due.map(|(message, published)| (&*receiver.name, message, published))
        })
    }

    /// Whether the message was in flight during a partition, and the publisher's node could not know the subscription.
    fn was_subscription_unknown(&self, publisher: usize, receiver: usize, published: &Publication) -> bool {
        let end = published.acknowledged.unwrap_or(TimeSinceStart::MAX);
        self.homes > 0
            && self.severances.iter().any(|one| {
                let is_between = one.pairs.contains(&(publisher % self.homes, receiver % self.homes));
                let is_during = one.begun <= end && one.ended.is_none_or(|ended| published.sent <= ended);
                let is_known = || self.receivers[receiver].has_subscribed(published, one.begun);
                Exception::SubscribedInPartition.applies_if(is_between && is_during && !is_known())
            })
    }

    fn has_moved_during_fault(&self, client: &str, from: TimeSinceStart, until: TimeSinceStart) -> bool {
        let connections: Vec<_> = self.connections.iter().filter(|one| one.client == client).collect();
        let mut moves = connections.windows(2).filter(|pair| pair[0].node != pair[1].node).map(|pair| pair[1].at);
        let is_during = |fault: &Fault, at| (fault.struck.0..fault.mended.unwrap_or(TimeSinceStart::MAX)).contains(&at);
        moves.any(|at| (from..until).contains(&at) && self.faults.iter().any(|fault| is_during(fault, at)))
    }

    /// Whether this fault began before the cluster had recovered from an earlier one.
    fn is_second_fault(&self, fault: &Fault) -> bool {
        let mut earlier = self.faults.iter().filter(|first| first.struck.0 < fault.struck.0);
        earlier.any(|first| first.mended.is_none_or(|mended| fault.struck.0 < mended))
    }

    /// Whether both messages were in flight at the same time while a node was down.
    fn may_be_overtaken(&self, early: Message, late: Message) -> bool {
        let (Some(early), Some(late)) = (self.publications.get(&early), self.publications.get(&late)) else {
            return false;
        };
        let end = early.acknowledged.unwrap_or(TimeSinceStart::MAX);
        let is_during = |until: Option<TimeSinceStart>| until.is_none_or(|until| early.sent <= until);
        let was_down = self.faults.iter().any(|fault| fault.struck.0 <= end && is_during(fault.mended));
        Exception::WaitedForDeadNode.applies_if(late.sent <= end && was_down)
    }
}

impl Fault {
    /// Whether the message was in flight at this fault, or was resent before the recovery. A message is in flight from its
    /// first PUBLISH to its acknowledgement.
    fn affects(&self, published: &Publication) -> bool {
        let is_resent_meanwhile = published.is_resent && self.mended.is_none_or(|mended| published.sent <= mended);
        (published.sent <= self.struck.1 || is_resent_meanwhile)
            && published.acknowledged.is_none_or(|acknowledged| self.struck.0 <= acknowledged)
    }
}

impl Receiver {
    /// Whether a subscription was confirmed before the message, and the client has not unsubscribed.
    fn expects(&self, published: &Publication) -> bool {
        self.has_subscribed(published, published.sent)
    }

    fn has_subscribed(&self, published: &Publication, before: TimeSinceStart) -> bool {
        self.subscriptions.iter().any(|subscription| {
            let is_active = subscription.begun.is_some_and(|begun| begun < before) && subscription.left.is_none();
            is_active && matches(&subscription.filter, &published.topic)
        })
    }

    /// Whether the message was repeated, so that a client that subscribed in between may have received only the
    /// repetition.
    fn subscribed_before_resend(&self, history: &History, message: Message) -> bool {
        let published = history.publications.get(&message);
        Exception::UnconfirmedSubscription.applies_if(published.is_some_and(|one| one.is_resent && !self.expects(one)))
    }

    /// Whether a failover has resent both messages in their order, to a client that had subscribed between the two.
    fn is_replay(&self, history: &History, early: &Delivery, later: Message) -> bool {
        let Some(published) = history.publications.get(&early.message) else { return false };
        let was_subscribed_until = |fault: &Fault| {
            self.subscriptions.iter().filter(|one| matches(&one.filter, &published.topic)).any(|one| {
                one.begun.is_some_and(|at| at < published.sent) && one.left.is_none_or(|at| fault.struck.1 < at)
            })
        };
        let mut following = self.deliveries.iter().skip_while(|one| one.message != early.message);
        published.qos == 1
            && history.faults.iter().any(|fault| fault.affects(published) && !was_subscribed_until(fault))
            && Exception::Redelivered.applies_if(following.any(|one| one.message == later))
    }

    /// Messages queued before UNSUBACK may still arrive [MQTT-3.10.4-2]. Those published after it may not.
    fn may_get(&self, delivery: &Delivery, sent: TimeSinceStart) -> bool {
        let covers = |subscription: &Subscription| {
            subscription.asked <= delivery.at && subscription.ended.is_none_or(|ended| sent <= ended)
        };
        let mut matching = self.subscriptions.iter().filter(|one| matches(&one.filter, &delivery.topic));
        matching.any(covers)
    }
}
