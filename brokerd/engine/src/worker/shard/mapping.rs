//! Passes on the packets of clients with a mountpoint, a tenant or rewritten topics. Other clients skip this.

use counters::internal::Counter;
use mqtt::codec::Violation;
use mqtt::packet::{Packet, Publish};
use mqtt::session::Event;
use mqtt::topic::{MAX_TEXT, is_delayed};
use mqtt::{Message, Qos, ReasonCode};

use crate::worker::sessions::table::Slot;
use crate::worker::settings::client_topics::ClientTopics;
use crate::worker::shard::Shard;
use crate::worker::turn::AckToken;

impl Shard {
    /// `is_storage_full` means that the client's tenant has reached `max_stored_bytes`.
    #[inline(always)]
    pub(super) fn map_and_handle(&mut self, slot: Slot, packet: Packet<'_>, is_storage_full: bool) {
        match packet {
            Packet::Publish(publish) => self.map_publish(slot, publish, is_storage_full),
            Packet::Subscribe(_) | Packet::Unsubscribe(_) => self.map_filters(slot, packet),
            other => self.handle_packet(slot, other),
        }
    }

    #[inline(always)]
    fn map_publish(&mut self, slot: Slot, publish: Publish<'_>, is_storage_full: bool) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let mut buffer = std::mem::take(&mut self.intake.topic_buffer);
        let topic = ClientTopics { rewrite: &self.shared.rewrite, entry }.topic(publish.topic, &mut buffer);
        if topic.len() > MAX_TEXT {
            self.handle_violation(slot, Violation::TopicTooLong, &[]);
        } else if is_storage_full {
            self.publish_without_storing(slot, Publish { topic, ..publish });
        } else {
            self.handle_packet(slot, Packet::Publish(Publish { topic, ..publish }));
        }
        self.intake.topic_buffer = buffer;
    }

    #[inline(never)]
    fn map_filters(&mut self, slot: Slot, packet: Packet<'_>) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let topics = ClientTopics { rewrite: &self.shared.rewrite, entry };
        let (rename, mut bytes) = (|filter: &str| Some(topics.filter(filter)), Vec::new());
        let is_too_long = |filter: &str| topics.filter(filter).len() > MAX_TEXT;
        match packet {
            Packet::Subscribe(subscribe) if !subscribe.filters().any(|one| is_too_long(one.filter)) => {
                let renamed = subscribe.renamed(rename, &mut bytes);
                self.handle_packet(slot, Packet::Subscribe(renamed));
            }
            Packet::Unsubscribe(unsubscribe) if !unsubscribe.filters().any(is_too_long) => {
                let renamed = unsubscribe.renamed(rename, &mut bytes);
                self.handle_packet(slot, Packet::Unsubscribe(renamed));
            }
            _ => self.handle_violation(slot, Violation::FilterTooLong, &[]),
        }
    }

    /// Refuses a message that a queue or the store would keep. The session sees it first, for its alias and its packet
    /// identifier.
    #[cold]
    fn publish_without_storing(&mut self, slot: Slot, publish: Publish<'_>) {
        self.step_session(slot, |session, limits, now, out| session.packet(Packet::Publish(publish), limits, now, out));
        let is_refused = |event: &mut Event| matches!(event, Event::Publish(message, _) if needs_storage(message));
        let (Some(Event::Publish(message, token)), Some(entry)) =
            (self.out.events.pop_if(is_refused), self.sessions.at_mut(slot))
        else {
            return self.handle_events(slot);
        };
        let (session, limit) = (entry.handle(slot), "its tenant has reached `max_stored_bytes`");
        entry.history.record_refusal("publish", message.topic(), "limit", limit);
        self.intake.rate_limits.tenant(session).into_iter().for_each(|tenant| tenant.count_refused_message());
        self.count_received(&message);
        self.record_refusal_event(slot, &message, ReasonCode::QuotaExceeded);
        self.counters.count(Counter::MessagesDropped);
        self.log().limit_exceeded(slot, "refused a message", limit);
        if token.is_some() {
            self.refuse_publish(session, token.map(AckToken), ReasonCode::QuotaExceeded);
        }
    }
}

/// The deletion of a retained message frees storage, so it is allowed at any QoS.
fn needs_storage(message: &Message) -> bool {
    let is_kept = if message.retain { !message.payload().is_empty() } else { message.qos != Qos::AtMostOnce };
    is_kept || is_delayed(message.topic())
}
