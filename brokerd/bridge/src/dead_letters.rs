//! The dead-letter queue. Its session delivers all its messages, which stay unacknowledged until they are dropped or
//! retried successfully. The first user property holds the reason: see `docs/contributing/store-format.md`.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use mqtt::codec::{self, Property};
use mqtt::{Message, PacketId, Qos};

use crate::{Action, Direction, Envelope, FailedInput};

const PROPERTY_NAME: &str = "brokerd-rejected";
/// Must stay below the number of packet identifiers.
const MAX_LETTERS: usize = 60_000;
const MAX_REASON_LEN: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    No,
    Wanted,
    Running,
}

#[derive(Clone, Debug)]
pub struct DeadLetter {
    pub envelope: Arc<Envelope>,
    pub direction: Direction,
    /// In milliseconds since 1970.
    pub rejected_at: u64,
    pub why: String,
    pub retry: Retry,
    packet_id: PacketId,
    size: usize,
}

impl DeadLetter {
    /// The input of a failed rule has the topic that the rule's output would have had.
    #[must_use]
    pub fn topic(&self) -> String {
        let message = &self.envelope.message;
        FailedInput::decode(message)
            .map_or_else(|| message.topic().to_owned(), |input| format!("{}/{}", message.topic(), input.topic))
    }
}

#[derive(Debug, Default)]
pub(crate) struct DeadLetters {
    pub(crate) is_open: bool,
    max_bytes: usize,
    refuses_when_full: bool,
    /// Keyed by a sequence number in the order of arrival.
    letters: BTreeMap<u64, DeadLetter>,
    sequence_by_id: HashMap<u128, u64>,
    last_sequence: u64,
    /// The sizes of the messages that are being stored and have not arrived yet, by id.
    pending: HashMap<u128, usize>,
    /// The total size of the stored and the pending messages.
    bytes: usize,
    to_store: Vec<(u128, Message)>,
    retry_queue: VecDeque<u128>,
    /// Whether the last message was refused for lack of capacity.
    pub(crate) is_full: bool,
    pub(crate) dropped: u64,
}

impl DeadLetters {
    pub(crate) fn new(max_bytes: usize, refuses_when_full: bool) -> Self {
        Self { max_bytes, refuses_when_full, ..Self::default() }
    }

    pub(crate) fn close(&mut self) {
        *self = Self {
            dropped: self.dropped,
            last_sequence: self.last_sequence,
            ..Self::new(self.max_bytes, self.refuses_when_full)
        };
    }

    pub(crate) fn len(&self) -> usize {
        self.letters.len()
    }

    pub(crate) fn iter_after(&self, place: u64) -> impl DoubleEndedIterator<Item = (u64, &DeadLetter)> {
        self.letters.range(place.saturating_add(1)..).map(|(place, letter)| (*place, letter))
    }

    /// Begins to store a message. Returns false if that is impossible now.
    pub(crate) fn try_store(&mut self, envelope: &Envelope, direction: Direction, why: &str, wall: u64) -> bool {
        if !self.is_open || self.pending.contains_key(&envelope.id) {
            return false;
        }
        let message = encode(envelope, direction, why, wall);
        let (count, size) = (self.letters.len() + self.pending.len(), message.heap_size());
        self.is_full =
            self.refuses_when_full && count > 0 && (count >= MAX_LETTERS || self.bytes + size > self.max_bytes);
        if !self.is_full {
            self.bytes += size;
            self.pending.insert(envelope.id, size);
            self.to_store.push((envelope.id, message));
        }
        !self.is_full
    }

    pub(crate) fn flush(&mut self) -> Option<Action> {
        (!self.to_store.is_empty()).then(|| Action::Store(std::mem::take(&mut self.to_store)))
    }

    pub(crate) fn remove_pending(&mut self, id: u128) {
        self.bytes -= self.pending.remove(&id).unwrap_or(0);
    }

    pub(crate) fn handle_delivery(&mut self, packet_id: PacketId, message: &Message, actions: &mut VecDeque<Action>) {
        let letter = decode(packet_id, message);
        let id = letter.envelope.id;
        self.remove_pending(id);
        self.remove(id, actions); // a crash before the queue's acknowledgement stores a message twice
        self.bytes += letter.size;
        self.last_sequence += 1;
        self.sequence_by_id.insert(id, self.last_sequence);
        self.letters.insert(self.last_sequence, letter);
        while !self.refuses_when_full
            && self.letters.len() > 1
            && (self.letters.len() > MAX_LETTERS || self.bytes > self.max_bytes)
        {
            let Some(oldest) = self.letters.values().next().map(|letter| letter.envelope.id) else { break };
            self.remove(oldest, actions);
            self.dropped += 1;
        }
    }

    pub(crate) fn remove(&mut self, id: u128, actions: &mut VecDeque<Action>) {
        if let Some(letter) = self.sequence_by_id.remove(&id).and_then(|place| self.letters.remove(&place)) {
            (self.bytes, self.is_full) = (self.bytes - letter.size, false);
            actions.push_back(Action::AcknowledgeLetter(letter.packet_id));
        }
    }

    fn get(&mut self, id: u128) -> Option<&mut DeadLetter> {
        self.letters.get_mut(self.sequence_by_id.get(&id)?)
    }

    pub(crate) fn retry(&mut self, id: u128) {
        if let Some(letter) = self.get(id).filter(|letter| letter.retry == Retry::No) {
            letter.retry = Retry::Wanted;
            self.retry_queue.push_back(id);
        }
    }

    pub(crate) fn next_retry(&mut self) -> Option<(Direction, Arc<Envelope>)> {
        while let Some(id) = self.retry_queue.pop_front() {
            if let Some(letter) = self.get(id) {
                letter.retry = Retry::Running;
                return Some((letter.direction, letter.envelope.clone()));
            }
        }
        None
    }

    /// Keeps the message, and updates its reason and time.
    pub(crate) fn record_failed_retry(&mut self, id: u128, why: String, wall: u64) {
        if let Some(letter) = self.get(id) {
            (letter.retry, letter.why, letter.rejected_at) = (Retry::No, why, wall);
        }
    }

    /// Queues the running retries again, because the outbox was cleared.
    pub(crate) fn restart_retries(&mut self) {
        for letter in self.letters.values_mut().rev().filter(|letter| letter.retry == Retry::Running) {
            letter.retry = Retry::Wanted;
            self.retry_queue.push_front(letter.envelope.id);
        }
    }
}

fn encode(envelope: &Envelope, direction: Direction, why: &str, wall: u64) -> Message {
    let Envelope { id, at, message } = envelope;
    let direction = if direction == Direction::Out { "out" } else { "in" };
    let why: String = why.chars().filter(|letter| *letter != '\0').take(MAX_REASON_LEN).collect();
    let facts = format!("{id:032x} {direction} {at} {wall} {} {} {why}", message.qos as u8, u8::from(message.retain));
    let mut properties = Vec::new();
    codec::put_user_property(&mut properties, PROPERTY_NAME, &facts);
    properties.extend_from_slice(message.properties());
    let mut letter = Message::from_parts(message.topic(), message.metadata(), &properties, message.payload());
    letter.qos = Qos::AtLeastOnce;
    letter
}

/// A message without readable metadata is kept too, with a digest as its id.
fn decode(packet_id: PacketId, stored: &Message) -> DeadLetter {
    let facts = match codec::properties(stored.properties()).next() {
        Some(Property::User(PROPERTY_NAME, facts)) => Some(facts),
        _ => None,
    };
    let own = facts.map_or(0, |facts| 5 + PROPERTY_NAME.len() + facts.len());
    let mut message =
        Message::from_parts(stored.topic(), stored.metadata(), &stored.properties()[own..], stored.payload());
    let mut words = facts.unwrap_or_default().splitn(7, ' ');
    let id = words.next().and_then(|id| u128::from_str_radix(id, 16).ok());
    let id = id.unwrap_or_else(|| {
        u128::from(xxhash_rust::xxh3::xxh3_64(stored.payload())) << 16 | u128::from(packet_id.get())
    });
    let direction = if words.next() == Some("in") { Direction::In } else { Direction::Out };
    let [at, rejected_at, qos, retain] = [(); 4].map(|()| words.next().and_then(|word| word.parse().ok()).unwrap_or(0));
    (message.qos, message.retain) = (Qos::from_bits(qos as u8).unwrap_or_default(), retain != 0);
    let (envelope, why) = (Arc::new(Envelope { id, at, message }), words.next().unwrap_or_default().to_owned());
    DeadLetter { envelope, direction, rejected_at, why, retry: Retry::No, packet_id, size: stored.heap_size() }
}
