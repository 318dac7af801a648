//! The forms in which releases up to 0.5.0 stored their data. No other module knows them.
//!
//! Their records have the layout of today's, but no fields for a message's metadata, a bridge's receipt or a session's
//! details. Those were disguised as a user property, as Subscription Identifiers and as subscriptions. The readers stay.
//! The writers serve nodes of 0.5.0 during a rolling upgrade.

mod data_dir;
mod entry;
mod message;
mod rows;
mod session;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

pub use data_dir::{last_decision, remove_leftovers};
use mqtt::{Message, Metadata};

use crate::{Entry, SessionRecord};

/// How a message, an entry or a session is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    #[default]
    Typed,
    /// What 0.5.0 reads.
    Legacy,
}

impl Form {
    /// Whether a node that reads this form knows segments.
    #[must_use]
    pub const fn has_segments(self) -> bool {
        matches!(self, Self::Typed)
    }

    /// Nodes of 0.5.0 may share the database, and nothing tells a backend when the last of them has gone.
    #[cfg(any(feature = "redis", feature = "sql"))]
    pub(crate) const OF_DATABASES: Self = Self::Legacy;

    /// The first byte of a record.
    pub(crate) const fn version(self) -> u8 {
        match self {
            Self::Legacy => 1,
            Self::Typed => 3,
        }
    }

    pub(crate) fn of_version(version: u8) -> Option<Self> {
        [Self::Typed, Self::Legacy].into_iter().find(|form| form.version() == version)
    }

    /// The encoded properties and metadata of a message.
    #[inline]
    #[must_use]
    pub fn split_message(self, message: &Message) -> (Cow<'_, [u8]>, &[u8]) {
        match self {
            Self::Typed => (message.properties().into(), message.encoded_metadata()),
            Self::Legacy => (message::properties_with_metadata(message), &[]),
        }
    }

    /// Undoes [`Self::split_message`]. `None` if the metadata is malformed.
    #[inline]
    #[must_use]
    pub fn join_message(self, topic: &str, metadata: &[u8], properties: &[u8], payload: &[u8]) -> Option<Message> {
        match self {
            Self::Typed if metadata.is_empty() => Some(Message::new(topic, properties, payload)),
            Self::Typed => Some(Message::from_parts(topic, Metadata::decode(metadata)?, properties, payload)),
            Self::Legacy => Some(message::with_metadata_of_properties(topic, properties, payload)),
        }
    }

    #[inline]
    pub(crate) fn entry_to_write(self, entry: &Entry) -> Cow<'_, Entry> {
        if self == Self::Typed { Cow::Borrowed(entry) } else { entry::downgrade(entry) }
    }

    #[inline]
    pub(crate) fn read_entry(self, entry: Entry) -> Entry {
        if self == Self::Typed { entry } else { entry::upgrade(entry) }
    }

    pub(crate) fn session_to_write(self, record: &SessionRecord) -> Cow<'_, SessionRecord> {
        if self == Self::Typed { Cow::Borrowed(record) } else { Cow::Owned(session::downgrade(record.clone())) }
    }

    pub(crate) fn read_session(self, record: SessionRecord) -> SessionRecord {
        if self == Self::Typed { record } else { session::upgrade(record) }
    }

    /// Converts the rows for a replica, which its node stores as they come.
    #[inline]
    pub(crate) fn rows_to_send<R: AsRef<[u8]> + From<Vec<u8>>>(self, rows: R) -> R {
        if self == Self::Typed { rows } else { rows::downgrade(rows.as_ref()).into() }
    }
}
