//! Read access to a session.

use std::sync::Arc;

use super::{Connection, Delivery, Granted, Session, Will};
use crate::packet::AckKind;
use crate::{PacketId, Qos, Version};

impl Session {
    /// The client identifier.
    #[must_use]
    pub const fn client_id(&self) -> &Arc<str> {
        &self.client_id
    }

    /// The version of the current or last connection.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }

    /// Session expiry in seconds.
    #[must_use]
    pub const fn expiry(&self) -> u32 {
        self.expiry
    }

    /// The current connection, if any.
    #[must_use]
    pub fn connection(&self) -> Option<&Connection> {
        self.connection.as_deref()
    }

    /// The will, until it is sent or deleted.
    #[must_use]
    pub fn will(&self) -> Option<&Will> {
        self.will.as_deref()
    }

    /// The subscriptions of the client, in the order of their creation.
    pub fn subscriptions(&self) -> impl Iterator<Item = &Granted> {
        self.subscriptions.iter()
    }

    /// The number of subscriptions.
    #[must_use]
    pub fn subscribed(&self) -> usize {
        self.subscriptions.len()
    }

    /// The current subscription with this serial.
    #[must_use]
    pub fn subscription(&self, serial: u32) -> Option<&Granted> {
        self.subscriptions.get(serial)
    }

    /// The shared and exclusive subscriptions, which affect other clients.
    pub fn subscriptions_of_others(&self) -> impl Iterator<Item = &Granted> {
        self.subscriptions.shared_or_exclusive()
    }

    /// The subscriptions as a member of a shared group.
    pub fn shared_subscriptions(&self) -> impl Iterator<Item = &Granted> {
        self.subscriptions.shared_or_exclusive().filter(|granted| granted.is_shared())
    }

    /// Whether the subscription with this serial is active.
    #[must_use]
    pub fn is_subscribed(&self, serial: u32) -> bool {
        self.subscriptions.get(serial).is_some()
    }

    /// How many serials were used, including those of ended subscriptions.
    #[must_use]
    pub const fn serials(&self) -> u32 {
        self.subscriptions.serials
    }

    /// Whether a serial belongs to the first `serials` subscriptions.
    #[must_use]
    pub const fn is_of_first(&self, serials: u32, serial: u32) -> bool {
        serial.wrapping_sub(self.subscriptions.first_serial) <= serials
    }

    /// Whether the client must not be read, because it still waits for too many acknowledgements or SUBACKs. This is
    /// back-pressure for 3.x, which has no Receive Maximum, and for clients that ignore it.
    #[must_use]
    pub fn owes_too_many(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| {
            self.inbound.pending_acks().max(self.subscriptions.pending_subacks.into())
                >= usize::from(connection.our_receive_maximum)
        })
    }

    /// Whether the client may be read despite [`Self::owes_too_many`], to get its acknowledgements. They follow its
    /// publications in the stream. No correct client has more publications open than there are packet identifiers.
    #[must_use]
    pub fn may_read_ahead(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| {
            self.outbound.sent > 0
                && self.inbound.pending_acks() <= usize::from(u16::MAX)
                && self.subscriptions.pending_subacks < connection.our_receive_maximum
        })
    }

    /// The number of messages that the client still needs, queued or sent, and the length of their topics, properties
    /// and payloads.
    #[must_use]
    pub fn held(&self) -> (usize, usize) {
        self.outbound.undelivered()
    }

    /// The messages that the client still needs, with only the first one of each run. Each has its sequence number in the
    /// store, its packet identifier if it is in flight, and its body unless only the store has it.
    pub fn waiting(&self) -> impl Iterator<Item = (u64, Option<PacketId>, Option<&Delivery>)> {
        let in_flight = self.outbound.in_flight.iter().map(|one| (Some(one.id), &one.entry));
        let queued = self.outbound.queue.iter().map(|place| (None, place));
        in_flight.chain(queued).map(|(id, place)| (place.seq, id, place.body.as_ref()))
    }

    /// The delivery that this packet from the client would acknowledge: its QoS, and its body unless only the store has
    /// it. Only a PUBACK and the first PUBREC acknowledge one.
    #[must_use]
    pub fn acknowledged_by(&self, kind: AckKind, id: PacketId) -> Option<(Qos, Option<&Delivery>)> {
        let in_flight = &self.outbound.in_flight;
        let entry = &in_flight.get(in_flight.find(id)?).filter(|one| !one.is_released)?.entry;
        matches!((kind, entry.qos), (AckKind::PubAck, Qos::AtLeastOnce) | (AckKind::PubRec, Qos::ExactlyOnce))
            .then_some((entry.qos, entry.body.as_ref()))
    }

    /// The identifiers of the client's QoS 2 messages that wait for PUBREL.
    pub fn unreleased(&self) -> impl Iterator<Item = PacketId> {
        self.inbound.unreleased()
    }

    /// Metrics for the management API: (in flight, awaiting PUBREL, queued messages, queued bytes).
    #[must_use]
    pub fn depths(&self) -> (usize, usize, usize, usize) {
        let queue = &self.outbound.queue;
        (self.outbound.in_flight.len(), self.inbound.awaiting_release(), queue.len(), queue.bytes())
    }
}
