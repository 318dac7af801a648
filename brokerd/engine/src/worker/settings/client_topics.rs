//! Turns the topics that a client sends into those of the broker: first `[[rewrite]]`, then the client's mountpoint.

use brokerd_access::auth::Policy;
use mqtt::Message;
use mqtt::mountpoint::{begins_with_wildcard, is_hidden_from_wildcards, mount_filter, mount_topic};

use crate::worker::sessions::entry::Entry;
use crate::worker::settings::rewrite::{ClientNames, Rewrite};

/// A flag of a subscriber in the index: its client has a mountpoint, and begins the filter with a wildcard.
pub(crate) const WILDCARD_OF_MOUNTPOINT: u8 = 1 << 6;
/// Another flag: a `+` of the filter can match Sparkplug certificates whose permission was not checked.
const WILDCARD_OF_CERTIFICATE: u8 = 1 << 5;
/// A subscriber with one of these flags does not get every topic that its filter matches.
pub(crate) const WILDCARD_FLAGS: u8 = WILDCARD_OF_MOUNTPOINT | WILDCARD_OF_CERTIFICATE;

/// The results can exceed the length that MQTT allows. The caller must then refuse the packet.
#[derive(Clone, Copy)]
pub(crate) struct ClientTopics<'a> {
    pub(crate) rewrite: &'a Rewrite,
    pub(crate) entry: &'a Entry,
}

impl ClientTopics<'_> {
    /// `buffer` saves an allocation for each message.
    #[inline(always)]
    pub(crate) fn topic<'t>(self, name: &'t str, buffer: &'t mut String) -> &'t str {
        if !self.rewrite.is_empty() && self.rewrite_into(name, buffer) {
            return buffer;
        }
        match self.entry.identity.mountpoint() {
            Some(mountpoint) => mount_topic(mountpoint, name, buffer),
            None => name,
        }
    }

    /// Returns whether a rule has changed the topic.
    #[inline(never)]
    fn rewrite_into(self, name: &str, buffer: &mut String) -> bool {
        let Some(rewritten) = self.rewrite.topic(name, self.entry.names()) else { return false };
        let mounted = self.entry.identity.mountpoint().map(|it| mount_topic(it, &rewritten, buffer).to_owned());
        *buffer = mounted.unwrap_or(rewritten);
        true
    }

    pub(crate) fn filter(self, filter: &str) -> String {
        let rewritten = self.rewrite.filter(filter, self.entry.names());
        self.entry.mounted(rewritten.as_deref().unwrap_or(filter))
    }
}

impl Entry {
    /// The values of `%c` and `%u`.
    pub(crate) fn names(&self) -> ClientNames<'_> {
        ClientNames { client_id: self.identity.own_client_id(self.session.client_id()), username: self.username() }
    }

    /// A filter of this client with its mountpoint.
    pub(crate) fn mounted(&self, filter: &str) -> String {
        self.identity.mountpoint().map_or_else(|| filter.to_owned(), |mountpoint| mount_filter(mountpoint, filter))
    }

    /// The [`WILDCARD_FLAGS`] of a subscription.
    pub(crate) fn wildcard_flags(&self, filter: &str) -> u8 {
        let mut flags = 0;
        if self.identity.mountpoint().is_some_and(|mountpoint| begins_with_wildcard(mountpoint, filter)) {
            flags |= WILDCARD_OF_MOUNTPOINT;
        }
        if Policy::may_match_unchecked_certificates(filter) && !self.identity.principal.is_bridge() {
            flags |= WILDCARD_OF_CERTIFICATE;
        }
        flags
    }

    /// Those of `flags` whose subscriptions must not get this message.
    pub(crate) fn hiding_flags(&self, flags: u8, message: &Message, policy: &Policy) -> u8 {
        let mut hiding = 0;
        if self.identity.mountpoint().is_some_and(|it| is_hidden_from_wildcards(it, message.topic_bytes())) {
            hiding |= flags & WILDCARD_OF_MOUNTPOINT;
        }
        if flags & WILDCARD_OF_CERTIFICATE != 0 && policy.is_unchecked_certificate(message.topic()) {
            hiding |= WILDCARD_OF_CERTIFICATE;
        }
        hiding
    }
}
