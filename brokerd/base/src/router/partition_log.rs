//! What workers and the cluster exchange about partition logs. A node without replicas logs its messages during a network
//! partition, because it cannot know where sessions move meanwhile.
//! docs/contributing/decisions/0052-moved-sessions-read-a-partition-log.md

use mqtt::MessageId;
use mqtt::message::SharedMessage;

/// A hash of a node's name. It is the upper half of the origin in the ids of that node's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeTag(u32);

impl NodeTag {
    /// FNV-1a. It is part of the protocol.
    #[must_use]
    pub fn of_name(name: &str) -> Self {
        Self(name.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)))
    }

    #[must_use]
    pub const fn of_message(id: MessageId) -> Self {
        Self((id.origin >> 32) as u32)
    }

    /// The origin of one process of the node.
    #[must_use]
    pub const fn origin(self, process: u32) -> u64 {
        (self.0 as u64) << 32 | process as u64
    }
}

#[derive(Clone, Debug)]
pub struct LogEntry {
    /// The position in its worker's order. This is the id of the message, except for wills and delayed messages.
    pub position: MessageId,
    pub message: SharedMessage,
    /// See [`super::publisher_key`]; 0 if unknown.
    pub publisher: u64,
}

impl LogEntry {
    #[must_use]
    pub const fn new(position: MessageId, message: SharedMessage, publisher: u64) -> Self {
        Self { position, message, publisher }
    }
}

#[derive(Debug)]
pub enum LogRead {
    /// Some entries, and the position after which the log continues.
    Page(Vec<LogEntry>, Option<MessageId>),
    /// The node is alive, but has not answered.
    NotYet,
    Unreachable,
}
