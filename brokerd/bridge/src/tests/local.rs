//! A model of this broker: the queue, the dead-letter queue and the retained messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mqtt::codec::{self, Limits};
use mqtt::packet::Packet;
use mqtt::{Message, PacketId, Qos, Version};

use super::number_of;
use crate::{Envelope, Failure, LocalTerms, Machine, Note};

pub(super) const LOCAL_TERMS: LocalTerms = LocalTerms {
    limits: Limits {
        max_packet_size: 9000,
        max_topic_len: 99,
        max_filter_len: 99,
        max_topic_levels: 4,
        max_user_properties: 9,
    },
    window: 20,
    queue_window: 0,
    maximum_qos: Qos::ExactlyOnce,
    takes_retained: true,
};

pub(super) enum LocalPacket {
    Queued(PacketId, Envelope),
    Published(PacketId, Result<(), Failure>),
    Completed(PacketId),
}

#[derive(Default)]
pub(super) struct LocalBroker {
    /// Each message has a packet identifier once it has been delivered.
    pub(super) queue: VecDeque<(Option<PacketId>, Envelope)>,
    /// The window, and how many messages are unacknowledged, while the bridge is connected.
    pub(super) connection: Option<(usize, usize)>,
    pub(super) wire: VecDeque<LocalPacket>,
    last_id: u16,
    pub(super) letters: Vec<(PacketId, Message)>,
    pub(super) notes: BTreeMap<String, u32>,
    pub(super) retained: BTreeMap<String, Envelope>,
    /// Whether the target has received the retained messages of the current topic lines.
    pub(super) has_sent_retained: bool,
    pub(super) unreleased: BTreeSet<PacketId>,
    /// What the bridge has published here.
    pub(super) received: Vec<Message>,
    pub(super) is_full: bool,
}

impl LocalBroker {
    pub(super) fn next_id(&mut self) -> PacketId {
        self.last_id += 1;
        PacketId::new(self.last_id).unwrap()
    }

    /// A client publishes a message that matches an `out` line.
    pub(super) fn publish(&mut self, message: Message, id: u128) {
        let envelope = Envelope { id, at: 0, message };
        if envelope.message.retain {
            self.retained.insert(envelope.message.topic().to_owned(), envelope.clone());
        }
        self.queue.push_back((None, envelope));
    }

    pub(super) fn notes(&self) -> Vec<Note> {
        self.notes
            .iter()
            .map(|(filter, fingerprint)| Note { filter: filter.clone(), fingerprint: *fingerprint })
            .collect()
    }

    pub(super) fn close(&mut self) {
        self.connection = None;
        self.wire.clear();
    }

    pub(super) fn resend_retained(&mut self, of_all: bool) {
        if !std::mem::replace(&mut self.has_sent_retained, true) || of_all {
            let is_out = |envelope: &&Envelope| !envelope.message.topic().starts_with("in/");
            self.queue.extend(self.retained.values().filter(is_out).map(|envelope| (None, envelope.clone())));
        }
    }

    pub(super) fn acknowledge(&mut self, id: PacketId) -> Envelope {
        let at =
            self.queue.iter().position(|(given, _)| *given == Some(id)).expect("one acknowledgement for each message");
        self.connection.as_mut().unwrap().1 -= 1;
        self.queue.remove(at).unwrap().1
    }

    pub(super) fn handle_publish(&mut self, packet: &[u8]) {
        let limits = Limits { max_packet_size: u32::MAX, max_user_properties: usize::MAX, ..LOCAL_TERMS.limits };
        let Ok(Packet::Publish(publish)) = codec::decode(Version::V5, packet, &limits) else { panic!("{packet:?}") };
        let mut message = Message::new(publish.topic, publish.properties.as_bytes(), publish.payload);
        (message.qos, message.retain) = (publish.qos, publish.retain);
        let id = publish.packet_id.unwrap();
        let is_known = publish.qos == Qos::ExactlyOnce && self.unreleased.contains(&id);
        if self.is_full && !is_known {
            return self.wire.push_back(LocalPacket::Published(id, Err(Failure::later("full"))));
        }
        if !is_known {
            self.unreleased.extend((publish.qos == Qos::ExactlyOnce).then_some(id));
            if message.retain {
                let envelope = Envelope { id: number_of(&message).into(), at: 0, message: message.clone() };
                self.retained.insert(publish.topic.to_owned(), envelope);
            }
            self.received.push(message);
        }
        self.wire.push_back(LocalPacket::Published(id, Ok(())));
    }

    /// Gives the machine one packet. Returns whether there was one.
    pub(super) fn step(&mut self, machine: &mut Machine) -> bool {
        while let Some((window, handed)) = self.connection
            && handed < window.min(self.queue.len())
        {
            let id = self.queue[handed].0.unwrap_or_else(|| self.next_id());
            self.queue[handed].0 = Some(id);
            self.wire.push_back(LocalPacket::Queued(id, self.queue[handed].1.clone()));
            self.connection = Some((window, handed + 1));
        }
        match self.wire.pop_front() {
            Some(LocalPacket::Queued(id, envelope)) => machine.queued(Some(id), envelope),
            Some(LocalPacket::Published(id, result)) => machine.published(id, result),
            Some(LocalPacket::Completed(id)) => machine.completed(id),
            None => return false,
        }
        true
    }
}
