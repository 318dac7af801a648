//! A message with the metadata that its queue stores for it.

use mqtt::{Message, Time};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Envelope {
    /// A UUID. It stays the same whenever the message is sent again.
    pub id: u128,
    /// When it entered the queue, in milliseconds since 1970.
    pub at: u64,
    /// Has the topic as the source broker knows it, and the QoS and RETAIN flag of the original PUBLISH.
    pub message: Message,
}

impl Envelope {
    pub(crate) fn is_expired(&self, now: Time) -> bool {
        self.message.expires_at.is_some_and(|at| at <= now)
    }

    /// Identifies the topic in sets and maps.
    pub(crate) fn topic_key(&self) -> u64 {
        topic_hash(&self.message)
    }
}

pub(crate) fn topic_hash(message: &Message) -> u64 {
    xxhash_rust::xxh3::xxh3_64(message.topic_bytes())
}

/// Identifies the tenant of a message in sets and maps. 0 without a tenant.
pub(crate) fn tenant_key(message: &Message) -> u64 {
    match message.tenant() {
        "" => 0,
        tenant => xxhash_rust::xxh3::xxh3_64(tenant.as_bytes()).max(1),
    }
}

/// Formats an id as a hyphenated UUID.
#[must_use]
pub fn uuid(id: u128) -> String {
    let low = id as u64;
    format!(
        "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        id >> 96,
        (id >> 80) as u16,
        (id >> 64) as u16,
        low >> 48,
        low << 16 >> 16
    )
}
