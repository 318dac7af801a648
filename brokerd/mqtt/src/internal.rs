//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

use crate::message::UNREPEATABLE;
pub use crate::publisher::{tenant_of, with_owner};
use crate::{Message, MessageId};

/// Whether a full store must keep a message, because nobody would send it again. The id shows that for wills, delayed
/// messages and presence events.
#[inline]
#[must_use]
pub const fn is_unrepeatable(message: &Message) -> bool {
    has_unrepeatable_mark(message) || message.id.worker >= MessageId::EVENTS
}

#[inline]
#[must_use]
pub const fn has_unrepeatable_mark(message: &Message) -> bool {
    message.properties_len & UNREPEATABLE != 0
}

/// The mark is not stored.
#[inline]
pub const fn mark_unrepeatable(message: &mut Message) {
    message.properties_len |= UNREPEATABLE;
}

/// A copy that differs only in its encoded properties.
#[must_use]
pub fn with_properties(message: &Message, properties: &[u8]) -> Message {
    let mut copy = Message::new(message.topic(), properties, message.payload());
    copy.id = message.id;
    copy.qos = message.qos;
    copy.retain = message.retain;
    copy.expires_at = message.expires_at;
    copy.properties_len |= message.properties_len & UNREPEATABLE;
    copy
}
