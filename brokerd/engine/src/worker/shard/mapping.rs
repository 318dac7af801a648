//! Passes on the packets of clients with a mountpoint, a tenant or rewritten topics. Other clients skip this.

use mqtt::codec::Violation;
use mqtt::packet::{Packet, Publish};
use mqtt::topic::MAX_TEXT;

use crate::worker::sessions::table::Slot;
use crate::worker::settings::client_topics::ClientTopics;
use crate::worker::shard::{Shard, full_tenants};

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
            full_tenants::publish(self, slot, Publish { topic, ..publish });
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
}
