//! The state of one network connection.

use std::sync::Arc;

use super::aliases::{Aliases, OutboundTopics};
use super::{Authentication, Negotiated};
use crate::codec::{Recipient, Violation};
use crate::packet::Publish;
use crate::{Time, Version};

/// A connection, with the terms that server and client agreed on.
#[derive(Debug)]
pub struct Connection {
    /// The protocol version of the client.
    pub version: Version,
    /// Whether the CONNECT says that it comes from a bridge.
    pub is_bridge: bool,
    /// Whether messages begin with the [`crate::bridge_header`].
    pub(super) gets_bridge_header: bool,
    /// The effective keep alive in seconds; 0 turns it off.
    pub keep_alive: u16,
    /// The time of the last packet from the client.
    pub heard_at: Time,
    /// The maximum number of unacknowledged QoS 1 and 2 messages that the client accepts.
    pub window: u16,
    /// The maximum number of unacknowledged messages that we accept from the client.
    pub our_receive_maximum: u16,
    /// The largest packet that the client accepts.
    pub maximum_packet_size: u32,
    /// Whether the client wants reason strings.
    pub wants_reasons: bool,
    /// Whether publishers wait for this client if its queue is long. False once the client was found to be slow.
    pub(super) has_backpressure: bool,
    /// Whether all messages for the client stay in its queue.
    pub(super) is_on_hold: bool,
    /// Whether topics and properties with control characters are sent.
    pub(super) accepts_control_characters: bool,
    /// The longest session expiry that a DISCONNECT may request.
    pub max_session_expiry: u32,
    /// Present if the CONNECT named a method.
    pub(super) authentication: Option<Box<Authentication>>,
    /// Topics of the client's aliases. The index is the alias minus 1.
    aliases: Box<[Option<Arc<str>>]>,
    alias_maximum: u16,
    pub(super) outbound_topics: Option<Box<OutboundTopics>>,
}

impl Connection {
    pub(super) fn new(negotiated: &Negotiated, now: Time) -> Self {
        Self {
            version: negotiated.version,
            is_bridge: negotiated.is_bridge,
            gets_bridge_header: false,
            keep_alive: negotiated.keep_alive,
            heard_at: now,
            window: negotiated.window,
            our_receive_maximum: negotiated.our_receive_maximum,
            maximum_packet_size: negotiated.maximum_packet_size.unwrap_or(u32::MAX),
            wants_reasons: negotiated.wants_reasons,
            has_backpressure: true,
            is_on_hold: false,
            accepts_control_characters: false,
            max_session_expiry: negotiated.max_session_expiry,
            authentication: negotiated
                .authentication_method
                .clone()
                .map(|method| Box::new(Authentication::completed(method))),
            aliases: Box::default(), // allocated for the first alias
            alias_maximum: negotiated.our_alias_maximum,
            outbound_topics: Aliases::new(negotiated.alias_maximum)
                .map(|aliases| Box::new(OutboundTopics { mountpoint: None, aliases: Some(aliases) })),
        }
    }

    pub(super) const fn recipient(&self) -> Recipient {
        let Self { version, maximum_packet_size, wants_reasons, .. } = *self;
        Recipient { version, maximum_packet_size, wants_reasons }
    }

    /// One and a half times the keep alive after the last packet [MQTT-3.1.2-22]. `None` if the keep alive is off.
    pub(super) fn keep_alive_deadline(&self) -> Option<Time> {
        (self.keep_alive != 0).then(|| self.heard_at.after_millis(u64::from(self.keep_alive) * 1500))
    }

    /// The Authentication Method of its CONNECT.
    #[must_use]
    pub fn authentication_method(&self) -> Option<&str> {
        self.authentication.as_ref().map(|authentication| authentication.method())
    }

    /// The topic of an alias that the client has set.
    #[must_use]
    pub fn topic_of_alias(&self, alias: u16) -> Option<&str> {
        self.aliases.get(usize::from(alias).wrapping_sub(1))?.as_deref()
    }

    /// The topic of an alias that we sent to the client.
    #[must_use]
    pub fn topic_behind(&self, alias: u16) -> Option<String> {
        Some(String::from_utf8_lossy(self.outbound_topics.as_ref()?.aliases.as_ref()?.topic(alias)?).into_owned())
    }

    pub(super) fn auth_deadline(&self) -> Option<Time> {
        self.authentication.as_ref().and_then(|authentication| authentication.deadline())
    }

    /// Resolves the alias of a PUBLISH, or records a new one (5.0 section 3.3.2.3.4).
    pub(super) fn resolve_topic_alias(&mut self, publish: &Publish<'_>) -> Result<Topic, Violation> {
        let Some(alias) = publish.topic_alias else {
            return if publish.topic.is_empty() { Err(Violation::TopicAliasUnknown) } else { Ok(Topic::InPacket) };
        };
        if alias > self.alias_maximum {
            return Err(Violation::TopicAliasTooLarge);
        }
        if self.aliases.is_empty() {
            self.aliases = vec![None; usize::from(self.alias_maximum)].into_boxed_slice();
        }
        let known = self.aliases.get_mut(usize::from(alias).wrapping_sub(1)).ok_or(Violation::TopicAliasZero)?;
        if publish.topic.is_empty() {
            return known.clone().map(Topic::FromAlias).ok_or(Violation::TopicAliasUnknown);
        }
        *known = Some(publish.topic.into());
        Ok(Topic::InPacket)
    }
}

pub(super) enum Topic {
    /// The packet contains the topic.
    InPacket,
    /// An alias that was set earlier.
    FromAlias(Arc<str>),
}
