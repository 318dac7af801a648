//! Checks the guarantees of `docs/reference/bridges.md` against what the two models have recorded.

use std::collections::BTreeMap;

use mqtt::{Message, Qos};

use super::world::World;
use super::{is_poison_message, number_of};

impl World {
    pub(super) fn accepted(&self) -> impl DoubleEndedIterator<Item = &Message> {
        self.target.attempts.iter().filter(|(_, is_accepted)| *is_accepted).map(|(message, _)| message)
    }

    fn is_accepted(&self, message: &Message) -> bool {
        self.accepted().rev().any(|it| it.payload() == message.payload() && it.topic() == message.topic())
    }

    fn is_dead_letter(&self, message: &Message) -> bool {
        self.local.letters.iter().any(|(_, letter)| letter.payload() == message.payload())
    }

    fn is_expired(&self, message: &Message) -> bool {
        message.expires_at.is_some_and(|at| at <= self.now)
    }

    /// No loss: a message leaves the queue only if it is stored somewhere else, or has expired.
    pub(super) fn check_removal(&self, message: &Message) {
        let is_same = |other: &Message| other.payload() == message.payload();
        let has_twin = self.local.queue.iter().any(|(_, other)| is_same(&other.message));
        let came_in = self.local.received.iter().any(|it| is_same(it) && it.topic() == message.topic());
        let is_elsewhere = self.is_accepted(message) || self.is_dead_letter(message) || has_twin || came_in;
        assert!(is_elsewhere || self.is_expired(message), "{message:?} has disappeared");
    }

    /// A message is rejected only if the target has refused it, has accepted another one, and has refused it again.
    pub(super) fn check_rejection(&self, letter: &Message) {
        if self.has_skipped || letter.topic().starts_with("in/") {
            return;
        }
        // The bridge cannot tell a lost answer from a refusal by a closed connection.
        let is_refusal = |(message, _): &(Message, bool)| message.payload() == letter.payload();
        let attempts = &self.target.attempts;
        let (first, last) = (attempts.iter().position(is_refusal), attempts.iter().rposition(is_refusal));
        let between = &attempts[first.expect("a refusal")..last.expect("a refusal")];
        assert!(
            between.iter().any(|attempt| attempt.1 && !is_refusal(attempt)),
            "{} was rejected without proof",
            number_of(letter)
        );
    }

    /// No message blocks the others: only bad ones may still wait.
    pub(super) fn check_delivered(&self) {
        for message in self.published.iter().filter(|message| !is_poison_message(message)) {
            assert!(
                self.is_accepted(message) || self.is_dead_letter(message) || self.is_expired(message),
                "{} is blocked",
                number_of(message)
            );
        }
    }

    /// The last deliveries of a topic's messages are in order. With `is_strict`, the first deliveries are too.
    pub(super) fn check_order(&self, is_strict: bool) {
        // A message that has expired is not sent again.
        let may_expire = |message: &Message| {
            self.published.iter().any(|it| it.payload() == message.payload() && it.expires_at.is_some())
        };
        // Nor is one that the operator has skipped.
        let is_repeatable =
            |message: &Message| !(may_expire(message) || self.has_skipped && self.is_dead_letter(message));
        let ordered = || self.accepted().filter(|it| it.topic().starts_with("out/") && !it.retain && is_repeatable(it));
        for (is_first, mut all) in [(false, ordered().rev().collect::<Vec<_>>()), (true, ordered().collect())] {
            let mut seen = std::collections::BTreeSet::new();
            all.retain(|message| seen.insert(number_of(message)));
            let mut topics: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
            all.iter().for_each(|message| topics.entry(message.topic()).or_default().push(number_of(message)));
            for (topic, numbers) in topics.iter().filter(|_| is_strict || !is_first) {
                assert!(
                    numbers.is_sorted_by(|a, b| (a < b) == is_first),
                    "{topic}, first copies {is_first}: {numbers:?}"
                );
            }
        }
    }

    /// Every message of a granted subscription arrives, and a QoS 2 message arrives once.
    pub(super) fn check_fetched(&self) {
        for number in &self.target.expected {
            let copies: Vec<_> = self.local.received.iter().filter(|message| number_of(message) == *number).collect();
            let is_letter = self.local.letters.iter().any(|(_, letter)| number_of(letter) == *number);
            assert!(!copies.is_empty() || is_letter, "incoming message {number} is missing");
            // Two copies for overlapping subscriptions are two messages, if a connection ends between them.
            let is_once = |message: &Message| message.qos == Qos::ExactlyOnce && message.topic() == "in/a/b";
            assert!(copies.len() <= 1 || !is_once(copies[0]), "{number} came twice");
        }
        for filter in ["both/#", "in/a/#", "in/+/x"] {
            assert!(self.target.subscriptions.contains_key(filter), "{filter} is not subscribed");
        }
    }

    pub(super) fn check_retained(&self) {
        let is_shared = |topic: &&String| !topic.starts_with("in/");
        for topic in self.local.retained.keys().chain(self.target.retained.keys()).filter(is_shared) {
            let (here, there) = (self.local.retained.get(topic).map(|it| &it.message), self.target.retained.get(topic));
            let has_letter = self.local.letters.iter().any(|(_, letter)| letter.topic() == topic);
            assert!(
                has_letter || self.target.overtaken.contains(topic) || here.map(number_of) == there.map(number_of),
                "{topic}: {:?} here, {:?} there",
                here.map(number_of),
                there.map(number_of)
            );
        }
    }
}
