//! Features that a server may lack. CONNACK states the missing ones, and the session refuses their use.

use super::Will;
use crate::codec::Violation;
use crate::{Qos, ReasonCode, topic};

/// The features that this server offers to all clients. CONNACK names the missing ones (5.0 section 3.2.2.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// Maximum QoS of publications and subscriptions.
    pub max_qos: Qos,
    /// Retain Available.
    pub retain: bool,
    /// Wildcard Subscription Available.
    pub wildcards: bool,
    /// Subscription Identifiers Available.
    pub subscription_ids: bool,
    /// Shared Subscription Available: `$share/group/filter` and `$queue/filter`.
    pub shared: bool,
    /// Whether clients may subscribe to `$exclusive/filter`, which is not part of MQTT.
    pub exclusive: bool,
}

impl Default for Capabilities {
    /// All features of MQTT, without extensions.
    fn default() -> Self {
        let max_qos = Qos::ExactlyOnce;
        Self { max_qos, retain: true, wildcards: true, subscription_ids: true, shared: true, exclusive: false }
    }
}

impl Capabilities {
    /// Whether a client may publish with these flags [MQTT-3.2.2-11, -14]. 3.x clients do not know the limits, but
    /// there is no other way to refuse.
    pub(super) fn check_publish(self, qos: Qos, retain: bool) -> Result<(), Violation> {
        if qos > self.max_qos {
            return Err(Violation::QosNotSupported);
        }
        if retain && !self.retain {
            return Err(Violation::RetainNotSupported);
        }
        Ok(())
    }

    /// Whether a CONNECT may have this will [MQTT-3.2.2-12, -13].
    pub(super) fn check_will(self, will: &Will) -> Result<(), ReasonCode> {
        self.check_publish(will.qos(), will.message.retain).map_err(Violation::reason)
    }

    /// Whether a client may subscribe to a filter. `id` 0 means none. A refused filter does not affect the others.
    ///
    /// # Errors
    /// The code for the SUBACK.
    pub fn check_filter(self, filter: &str, id: u32) -> Result<(), ReasonCode> {
        if id != 0 && !self.subscription_ids {
            return Err(ReasonCode::SubscriptionIdentifiersNotSupported);
        }
        if topic::is_shared(filter) && !self.shared {
            return Err(ReasonCode::SharedSubscriptionsNotSupported);
        }
        if topic::is_queue(filter) {
            return Err(ReasonCode::TopicFilterInvalid); // a valid one was expanded
        }
        // Refused as in EMQX. As a plain filter, a disabled or malformed `$exclusive/` would never match anything.
        let plain = topic::parse_share(filter).map_or(filter, |(_, inner)| inner);
        if topic::is_exclusive(plain) && !(self.exclusive && topic::parse_exclusive(filter).is_some()) {
            return Err(ReasonCode::TopicFilterInvalid);
        }
        if !self.wildcards && filter.contains(['+', '#']) {
            return Err(ReasonCode::WildcardSubscriptionsNotSupported);
        }
        Ok(())
    }
}
