//! What the machine knows about its bridge and the two sides.

use mqtt::bridge_topic::BridgeTopic;
use mqtt::codec::Limits;
use mqtt::{Message, Qos};

use crate::Marks;

/// The maximum number of unacknowledged messages that the queue delivers.
pub const WINDOW: u16 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Out,
    In,
}

#[derive(Clone, Debug)]
pub struct Settings {
    pub lines: Vec<BridgeTopic>,
    /// Whether the target takes batches, one at a time. An MQTT broker takes single messages, many at a time.
    pub takes_batches: bool,
    pub addresses: usize,
    /// Milliseconds without progress.
    pub timeout: u64,
    pub rejected_bytes: usize,
    /// Whether a full dead-letter queue refuses messages, instead of dropping its oldest.
    pub refuses: bool,
    pub has_clean_session: bool,
    pub marks: Marks,
    /// A digest of the addresses and the client id.
    pub target: u64,
}

/// What the target has agreed to for one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    pub has_session: bool,
    /// The maximum number of messages in flight, or in a batch.
    pub window: usize,
    /// Whether it has the subscription options of MQTT 5.0.
    pub is_v5: bool,
    pub has_subscription_ids: bool,
}

/// What this broker accepts from the bridge.
#[derive(Clone, Copy, Debug)]
pub struct LocalTerms {
    pub limits: Limits,
    /// The maximum number of incoming messages that this broker has not confirmed.
    pub window: usize,
    /// The maximum number of unacknowledged messages that the queue delivers.
    pub queue_window: usize,
    pub maximum_qos: Qos,
    pub takes_retained: bool,
}

impl Settings {
    /// Whether this bridge has sent a message that now arrives at this broker again, with the same topic and payload.
    #[must_use]
    pub fn is_echo(&self, message: &Message) -> bool {
        self.marks.was_sent(message, || Some(self.translate(Direction::Out, message.topic())?.0))
    }

    /// The name of a topic on the other side, and the QoS of its topic line. `None` if no line matches the topic.
    pub(crate) fn translate(&self, direction: Direction, topic: &str) -> Option<(String, Qos)> {
        let mut name = String::new();
        let line = self.lines.iter().find(|line| match direction {
            Direction::Out => line.goes_out && line.here.translate(&line.there, topic, &mut name),
            Direction::In => line.comes_in && line.there.translate(&line.here, topic, &mut name),
        })?;
        Some((name, line.qos))
    }

    /// Whether the target can change this local topic too.
    pub(crate) fn is_incoming(&self, topic: &str) -> bool {
        self.lines.iter().any(|line| line.comes_in && mqtt::topic::matches(&line.here.filter, topic))
    }
}
