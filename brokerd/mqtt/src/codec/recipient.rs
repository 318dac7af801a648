//! The limits that a client sets for the responses that it receives.

use super::wire::varint_len;
use crate::{ReasonCode, Version};

/// What a client accepts in a response. The smallest CONNACK has five bytes, so every connected client accepts all
/// acknowledgements, DISCONNECT and PINGRESP. Only responses of variable length can be too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recipient {
    /// The protocol version of the connection.
    pub version: Version,
    /// Maximum Packet Size; `u32::MAX` means no limit.
    pub maximum_packet_size: u32,
    /// Request Problem Information. If it is false, only CONNACK and DISCONNECT may have a reason string
    /// [MQTT-3.1.2-29].
    pub wants_reasons: bool,
}

impl Recipient {
    /// A client without limits beyond those of its version.
    #[must_use]
    pub const fn of(version: Version) -> Self {
        Self { version, maximum_packet_size: u32::MAX, wants_reasons: true }
    }

    /// Whether the client accepts a packet with this Remaining Length [MQTT-3.1.2-24].
    #[must_use]
    pub const fn takes(self, remaining: usize) -> bool {
        let length = 1 + varint_len(remaining) + remaining;
        !matches!(self.version, Version::V5) || length <= self.maximum_packet_size as usize
    }

    /// The reason string for an error. `bare` is the Remaining Length without properties. Returns `None` if the client
    /// does not want the string, or it does not fit. Success has no reason string, to keep it cheap.
    pub(super) fn reason_string(self, reason: ReasonCode, bare: usize) -> Option<&'static str> {
        if !reason.is_error() || !self.wants_reasons || self.version != Version::V5 {
            return None;
        }
        let properties = 3 + reason.text().len();
        self.takes(bare + varint_len(properties) + properties).then(|| reason.text())
    }
}
