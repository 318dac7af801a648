//! A model of a bad target, which refuses, stalls, closes, limits and forgets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mqtt::packet::AckKind;
use mqtt::{Message, PacketId, Qos, RetainHandling, topic};

use super::{is_poison_message, number_of};
use crate::{Failure, Incoming, Kind, Machine};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TargetHealth {
    #[default]
    Healthy,
    Unreachable,
    /// Answers every message like this.
    Fails(Kind),
    Silent,
}

/// How the target refuses a bad message, or a forbidden subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RefusalMode {
    #[default]
    Answers,
    Crashes,
    Closes,
}

pub(super) enum TargetPacket {
    Answer(Vec<u64>, Result<(), Failure>),
    SubAck(bool),
    Pong,
    Publish(Incoming),
    Release(PacketId),
    Close,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Queued,
    Sent,
    Received,
    Released,
}

#[derive(Default)]
pub(super) struct Target {
    pub(super) condition: TargetHealth,
    pub(super) refusal_mode: RefusalMode,
    pub(super) is_connected: bool,
    pub(super) has_session: bool,
    /// Whether its packets are held up on their way to the bridge.
    pub(super) is_slow: bool,
    pub(super) forbidden_filter: Option<&'static str>,
    pub(super) wire: VecDeque<TargetPacket>,
    /// Maps each filter to its Subscription Identifier.
    pub(super) subscriptions: BTreeMap<String, u32>,
    queue: Vec<(PacketId, Vec<u32>, Message, Stage)>,
    last_id: u16,
    pub(super) retained: BTreeMap<String, Message>,
    /// Each attempt, and whether it was accepted.
    pub(super) attempts: Vec<(Message, bool)>,
    pub(super) requests: usize,
    /// The numbers of the messages that were queued since the bridge has connected.
    live: BTreeSet<u64>,
    /// Topics whose update was still queued here when the bridge's update was accepted. The manual exempts them.
    pub(super) overtaken: BTreeSet<String>,
    /// The numbers of the messages that the bridge must fetch.
    pub(super) expected: BTreeSet<u64>,
}

impl Target {
    pub(super) fn close(&mut self) {
        self.is_connected = false;
        self.live.clear();
        self.wire.clear();
        for (.., stage) in &mut self.queue {
            *stage = if matches!(stage, Stage::Queued | Stage::Sent) { Stage::Queued } else { Stage::Received };
        }
    }

    /// A restart without a store.
    pub(super) fn lose_state(&mut self) {
        for (_, _, message, _) in std::mem::take(&mut self.queue) {
            self.expected.remove(&number_of(&message));
        }
        (self.has_session, self.last_id) = (false, 0);
        self.subscriptions.clear();
        self.retained.clear();
    }

    fn hang_up(&mut self) {
        self.is_connected = false;
        self.wire.push_back(TargetPacket::Close);
    }

    pub(super) fn handle_request(&mut self, numbers: Vec<u64>, messages: Vec<Message>) {
        self.requests += 1;
        self.flush();
        let result = match (self.condition, messages.iter().any(is_poison_message).then_some(self.refusal_mode)) {
            _ if !self.is_connected => None,
            (TargetHealth::Fails(kind), _) => Some(Err(Failure::new(kind, "outage"))),
            (TargetHealth::Silent | TargetHealth::Unreachable, _) => None,
            (_, Some(RefusalMode::Answers)) => Some(Err(Failure::new(Kind::Refused, "bad"))),
            (_, Some(RefusalMode::Crashes)) => Some(Err(Failure::new(Kind::Unclear, "bad"))),
            (_, Some(RefusalMode::Closes)) => {
                self.hang_up();
                None
            }
            (_, None) => Some(Ok(())),
        };
        for message in messages {
            if message.retain && result == Some(Ok(())) {
                let is_delayed = |(_, _, other, stage): &(_, _, Message, Stage)| {
                    *stage == Stage::Queued && other.topic() == message.topic() && self.live.contains(&number_of(other))
                };
                if self.queue.iter().any(is_delayed) {
                    self.overtaken.insert(message.topic().to_owned());
                }
                self.retained.insert(message.topic().to_owned(), message.clone());
            }
            self.attempts.push((message, result == Some(Ok(()))));
        }
        self.wire.extend(result.map(|result| TargetPacket::Answer(numbers, result)));
    }

    /// Another client publishes. As mosquitto does, the target sends a copy for each subscription.
    pub(super) fn publish(&mut self, message: &Message) {
        if message.retain {
            self.retained.insert(message.topic().to_owned(), message.clone());
        }
        let matching = self.subscriptions.iter().filter(|(filter, _)| topic::matches(filter, message.topic()));
        for identifier in matching.map(|(_, identifier)| *identifier).collect::<Vec<_>>() {
            self.expected.insert(number_of(message));
            self.enqueue(message.clone(), identifier);
        }
    }

    fn enqueue(&mut self, message: Message, identifier: u32) {
        self.last_id += 1;
        self.live.extend(self.is_connected.then(|| number_of(&message)));
        let ids = (identifier != 0).then_some(identifier).into_iter().collect();
        self.queue.push((PacketId::new(self.last_id).unwrap(), ids, message, Stage::Queued));
    }

    pub(super) fn subscribe(&mut self, filter: String, retained: RetainHandling, identifier: u32) {
        match (self.forbidden_filter == Some(&*filter), self.refusal_mode) {
            _ if !self.is_connected => {}
            (true, RefusalMode::Closes) => self.hang_up(),
            (true, _) => self.wire.push_back(TargetPacket::SubAck(false)),
            (false, _) => {
                self.wire.push_back(TargetPacket::SubAck(true));
                let is_new = self.subscriptions.insert(filter.clone(), identifier).is_none();
                let all = self.retained.values().filter(|message| topic::matches(&filter, message.topic()));
                for message in all.filter(|_| is_new || retained == RetainHandling::Always).cloned().collect::<Vec<_>>()
                {
                    self.enqueue(message, identifier);
                }
            }
        }
    }

    pub(super) fn handle_ack(&mut self, kind: AckKind, id: PacketId) {
        let Some(at) = self.queue.iter().position(|one| one.0 == id).filter(|_| self.is_connected) else { return };
        let is_qos2 = self.queue[at].2.qos == Qos::ExactlyOnce;
        match (kind, self.queue[at].3) {
            (AckKind::PubRec, Stage::Sent) if is_qos2 => self.queue[at].3 = Stage::Received,
            (AckKind::PubAck, Stage::Sent) if !is_qos2 => drop(self.queue.remove(at)),
            (AckKind::PubComp, Stage::Released) => drop(self.queue.remove(at)),
            _ => panic!("{kind:?} does not fit message {id}"),
        }
    }

    /// Sends the queued packets that its window of five messages allows.
    pub(super) fn flush(&mut self) {
        for (id, ids, message, stage) in self.queue.iter_mut().take(5).filter(|_| self.is_connected) {
            if *stage == Stage::Queued {
                let (packet_id, subscription_ids, message) = (Some(*id), ids.clone(), message.clone());
                self.wire.push_back(TargetPacket::Publish(Incoming {
                    packet_id,
                    is_repeated: false,
                    subscription_ids,
                    message,
                }));
                *stage = Stage::Sent;
            } else if *stage == Stage::Received {
                self.wire.push_back(TargetPacket::Release(*id));
                *stage = Stage::Released;
            }
        }
    }

    /// Gives the machine one packet. Returns whether there was one.
    pub(super) fn step(&mut self, machine: &mut Machine) -> bool {
        self.flush();
        if self.is_slow {
            return false;
        }
        if matches!(self.wire.front(), Some(TargetPacket::Publish(_) | TargetPacket::Release(_)))
            && !machine.reads_target()
        {
            return false;
        }
        match self.wire.pop_front() {
            Some(TargetPacket::Answer(numbers, result)) => machine.answered(&numbers, result),
            Some(TargetPacket::SubAck(is_granted)) => {
                machine.subscribed(if is_granted { Ok(()) } else { Err("forbidden") })
            }
            Some(TargetPacket::Pong) => machine.ponged(),
            Some(TargetPacket::Publish(incoming)) => machine.received(incoming),
            Some(TargetPacket::Release(id)) => machine.released(id),
            Some(TargetPacket::Close) => {
                self.close();
                machine.disconnected(Failure::new(Kind::Unclear, "closed"));
            }
            None => return false,
        }
        true
    }
}
