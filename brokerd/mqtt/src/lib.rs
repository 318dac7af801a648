//! The MQTT protocol as data and state machines. Performs no I/O, reads no clock, and needs no runtime.

#![warn(missing_docs)]

pub mod bridge_header;
pub mod bridge_topic;
pub mod chunks;
pub mod codec;
pub mod message;
mod metadata;
pub mod mountpoint;
pub mod packet;
pub mod pool;
pub mod reason;
pub mod receipt;
pub mod session;
pub mod topic;
pub mod trie;

mod hash_index;
mod text;
mod types;

pub use message::{Message, MessageId};
pub use metadata::{Metadata, Publisher};
pub use reason::ReasonCode;
pub use receipt::{Receipt, Tags};
pub use types::{PacketId, Qos, RetainHandling, Time, Version};
