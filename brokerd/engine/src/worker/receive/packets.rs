//! Passes packets to their session, and performs what the session requests.

use brokerd_base::metrics::Metric;
use mqtt::packet::{AckKind, Packet};
use mqtt::session::{Closing, Event};

use crate::worker::shard::Shard;
use crate::worker::shard::rewrite::Who;

impl Shard {
    fn handle_packet(&mut self, slot: u32, packet: Packet<'_>) {
        self.count_packet(&packet);
        self.step(slot, |session, limits, now, out| session.packet(packet, limits, now, out));
        self.carry_out(slot);
    }

    pub(crate) fn carry_out(&mut self, slot: u32) {
        let mut events = std::mem::take(&mut self.out.events);
        for event in events.drain(..) {
            match event {
                Event::Publish(message, token) => self.publish(slot, message, token),
                Event::Subscribe(packet_id, requested) => self.subscribe(slot, Some(packet_id), requested),
                Event::SubscribeLong(long) => self.subscribe_long(slot, long),
                Event::Unsubscribe(gone) => self.unsubscribe(slot, &gone),
                Event::UnsubscribeLong(long) => self.unsubscribe_long(slot, long),
                Event::Authenticate { begins, data } => self.authenticate(slot, begins, data),
                Event::Close(Closing::Violation(violation)) => self.violated(slot, violation, &[]),
                Event::Close(closing) => self.close(slot, closing),
            }
        }
        self.out.events = events;
    }

    fn count_packet(&self, packet: &Packet<'_>) {
        self.counters.inc(match packet {
            Packet::Ack(ack) => match ack.kind {
                AckKind::PubAck => Metric::PubackReceived,
                AckKind::PubRec => Metric::PubrecReceived,
                AckKind::PubRel => Metric::PubrelReceived,
                AckKind::PubComp => Metric::PubcompReceived,
            },
            Packet::Unsubscribe(_) => Metric::UnsubscribeReceived,
            Packet::PingReq => Metric::PingreqReceived,
            Packet::Disconnect(_) => Metric::DisconnectReceived,
            Packet::Connect(_) => Metric::ConnectReceived,
            Packet::Publish(_) | Packet::Subscribe(_) | Packet::Auth(_) => return, // counted where they are handled
        });
        match packet {
            Packet::Unsubscribe(_) => self.counters.inc(Metric::UnsubackSent),
            Packet::PingReq => self.counters.inc(Metric::PingrespSent),
            _ => return,
        }
        self.counters.inc(Metric::PacketsSent);
    }

    /// Rewrites topics before the session processes the packet.
    pub(crate) fn packet(&mut self, slot: u32, packet: Packet<'_>) {
        if self.shared.rewrite.is_empty() {
            return self.handle_packet(slot, packet);
        }
        let (shared, client_id) = (self.shared.clone(), self.sessions.client_id(slot));
        let username = self.sessions.at(slot).and_then(|entry| entry.username().map(str::to_owned));
        let who = Who { client_id: &client_id, username: username.as_deref() };
        let (rewrite, mut bytes) = (&shared.rewrite, Vec::new());
        match packet {
            Packet::Publish(publish) => match rewrite.name(publish.topic, who) {
                Some(topic) => {
                    self.handle_packet(slot, Packet::Publish(mqtt::packet::Publish { topic: &topic, ..publish }))
                }
                None => self.handle_packet(slot, packet),
            },
            Packet::Subscribe(subscribe) => {
                let renamed = subscribe.renamed(|filter| rewrite.filter(filter, who), &mut bytes);
                self.handle_packet(slot, Packet::Subscribe(renamed));
            }
            Packet::Unsubscribe(unsubscribe) => {
                let renamed = unsubscribe.renamed(|filter| rewrite.filter(filter, who), &mut bytes);
                self.handle_packet(slot, Packet::Unsubscribe(renamed));
            }
            other => self.handle_packet(slot, other),
        }
    }
}
