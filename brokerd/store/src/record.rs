//! The content of stored sessions. `format` encodes it.

use std::net::IpAddr;

use mqtt::Version;
use mqtt::session::{Granted, Will};

use crate::{Membership, SessionDetails};

/// The client id of a placeholder begins with this.
const PLACEHOLDER_PREFIX: &str = "$ended/";
/// The client id of a history begins with this.
pub const HISTORY_PREFIX: &str = "$history/";
const SUPERSEDED_PREFIX: &str = "$superseded/";

/// The client id under which a session waits to be merged into a later one. `random` makes it unique.
#[must_use]
pub fn superseded_id(client_id: &str, random: u64) -> String {
    format!("{SUPERSEDED_PREFIX}{random:016x}{:08x}/{client_id}", checksum(client_id, random))
}

/// The client id that was given to [`superseded_id`].
#[must_use]
pub fn successor_id(client_id: &str) -> Option<&str> {
    let (digits, successor) = client_id.strip_prefix(SUPERSEDED_PREFIX)?.split_once('/')?;
    let random = u64::from_str_radix(digits.get(..16)?, 16).ok()?;
    (superseded_id(successor, random) == client_id).then_some(successor)
}

/// Tells the id of a superseded session from one that a client has chosen.
fn checksum(client_id: &str, random: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(client_id.as_bytes(), random) >> 32
}

/// Milliseconds since 1970. The caller reads the clock, and must expect it to jump.
pub type UnixMillis = u64;

/// The id of a session in its store. The store assigns it at the first claim, and never reuses it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Sid(pub u64);

/// The time and node of a change to a retained message. The latest stamp wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    pub hlc: u64,
    /// The tie-breaker for equal clocks.
    pub node: u64,
}

impl Stamp {
    /// Bytes that sort in the order of stamps.
    pub(crate) fn to_be_bytes(self) -> [u8; 16] {
        (u128::from(self.hlc) << 64 | u128::from(self.node)).to_be_bytes()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRecord {
    pub client_id: Box<str>,
    /// The protocol version of the last connection.
    pub version: Version,
    /// Session Expiry Interval in seconds; `u32::MAX` means never.
    pub expiry: u32,
    /// The end of the last connection; `None` while the client is connected.
    pub detached_at: Option<UnixMillis>,
    /// The client's principal for `authorize`; `None` for an anonymous client.
    pub principal: Option<Box<str>>,
    /// The client's last address for `authorize`, if known.
    pub ip: Option<IpAddr>,
    pub subscriptions: Vec<Granted>,
    pub will: Option<Will>,
    /// The next sequence number of the queue at the time of saving. The queue may have higher ones since.
    pub next_seq: u64,
    pub first_serial: u32,
    pub serials: u32,
    pub details: SessionDetails,
}

impl SessionRecord {
    /// The end of the session, unless the client connects earlier.
    #[must_use]
    pub fn ends_at(&self) -> Option<UnixMillis> {
        let at = self.detached_at.filter(|_| self.expiry != u32::MAX)?;
        Some(at.saturating_add(u64::from(self.expiry) * 1000))
    }

    /// The record of a session that has ended at `now`, but keeps messages for other clients. Saving it renames the stored
    /// session, so that a new session of its client does not delete these messages. `random` makes the name unique.
    #[must_use]
    pub fn into_placeholder(self, now: UnixMillis, random: u64) -> Self {
        let client_id = format!("{PLACEHOLDER_PREFIX}{random:016x}").into();
        let (subscriptions, details) = Default::default();
        Self { client_id, expiry: 0, detached_at: Some(now), subscriptions, will: None, details, ..self }
    }

    /// The current and former groups of the session.
    #[must_use]
    pub fn memberships(&self) -> Vec<Membership> {
        let current = self.subscriptions.iter().filter(|granted| granted.is_shared()).map(Membership::from);
        current.chain(self.details.former_groups.iter().cloned()).collect()
    }

    /// A history searches the times of its messages, and the jobs of a group may have to move to other members.
    pub(crate) fn needs_whole_queue(&self) -> bool {
        self.client_id.starts_with(HISTORY_PREFIX) || self.is_placeholder() || !self.memberships().is_empty()
    }

    /// Whether saving the record may have to rename the stored session. One that leaves its queue to a segment gives it its
    /// place in the store, and takes another one.
    pub(crate) fn may_have_new_name(&self) -> bool {
        let is_split = crate::segment_id(&self.client_id).is_some() || !self.details.segments.is_empty();
        is_split || self.is_placeholder() || successor_id(&self.client_id).is_some()
    }

    /// Whether the import of a replica may leave the end of the queue in the replica.
    #[doc(hidden)]
    #[must_use]
    pub fn may_have_segments(&self) -> bool {
        !self.is_placeholder() && self.memberships().is_empty()
    }

    /// See [`Self::into_placeholder`].
    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        self.expiry == 0 && self.client_id.starts_with(PLACEHOLDER_PREFIX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_id_with_its_checksum_is_superseded() {
        let id = superseded_id("a/b", 7);
        assert_eq!(successor_id(&id), Some("a/b"));
        assert_eq!(successor_id(&format!("{id}c")), None);
        assert_eq!(successor_id("$superseded/0123456789abcdef/device"), None);
        assert_eq!(successor_id("$superseded/0123456789abcde\u{e9}/device"), None);
    }
}
