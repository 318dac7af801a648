//! The codec between bytes and packets. It is strict, and does not allocate for PUBLISH and acknowledgements. It keeps
//! no state between packets, and never decides how to react to a packet.

pub mod client;
mod connect;
mod decode;
mod disconnect_auth;
mod encode;
mod frame;
mod property;
mod publish;
mod recipient;
mod responses;
mod subscribe;
mod violation;
pub(crate) mod wire;

pub use connect::{ConnectError, claimed_client_id, decode_connect};
pub use decode::decode;
pub use disconnect_auth::{AuthOut, auth, disconnect, redirect};
pub use encode::{MAX_PACKET_LEN, PublishOut, ack, publish, publish_head, publish_len};
pub use frame::{Framed, frame};
pub use property::{Property, check_forwardable, filter_properties, forwardable, properties, put_user_property};
pub(crate) use property::{has_control_character, without_control_characters};
pub use recipient::Recipient;
pub use responses::{ConnAck, codes_fit, connack, pingresp, suback, unsuback};
pub use violation::Violation;

/// The limits for packets from clients. CONNACK states only the first one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The longest packet in bytes, header included.
    pub max_packet_size: u32,
    /// The longest topic name in bytes.
    pub max_topic_len: usize,
    /// The longest topic filter in bytes, `$share/group/` included.
    pub max_filter_len: usize,
    /// The maximum number of levels in a topic name or filter, not counting `$share/group/`.
    pub max_topic_levels: usize,
    /// The maximum number of User Properties in one section.
    pub max_user_properties: usize,
}
