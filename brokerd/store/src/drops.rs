//! How many messages a session has lost, why, and which was the last.

use mqtt::session::DropReason;

/// A longer topic is cut.
const MAX_TOPIC_BYTES: usize = 200;

/// Sessions store the numbers, so only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropCause {
    QueueFull,
    Qos0,
    TooLarge,
    Expired,
    ControlCharacter,
    Forbidden,
    Purged,
}

/// The last parts of the names of their metrics, in the order of the numbers.
const NAMES: [&str; 7] = ["queue_full", "qos0_msg", "too_large", "expired", "control_character", "forbidden", "purged"];

impl From<DropReason> for DropCause {
    fn from(reason: DropReason) -> Self {
        match reason {
            DropReason::Qos0 => Self::Qos0,
            DropReason::TooLarge => Self::TooLarge,
            DropReason::Expired => Self::Expired,
            DropReason::ControlCharacter => Self::ControlCharacter,
            _ => Self::QueueFull,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drops {
    /// In the order of [`DropCause`].
    pub counts: [u64; NAMES.len()],
    /// Milliseconds since 1970.
    pub last_at: u64,
    /// The last topic that is known since the last purge, or empty.
    pub last_topic: String,
    /// Whether that is the topic of the newer message which has taken the place of the dropped one.
    pub is_topic_of_newer: bool,
}

impl Drops {
    pub fn add(&mut self, cause: DropCause, count: u64, topic: Option<&str>, now: u64) {
        self.counts[cause as usize] += count;
        self.last_at = now;
        if let Some(topic) = topic {
            topic[..topic.floor_char_boundary(MAX_TOPIC_BYTES)].clone_into(&mut self.last_topic);
            self.is_topic_of_newer = false;
        } else if cause == DropCause::Purged {
            // The earlier topic would seem to be that of a purged message.
            self.last_topic.clear();
            self.is_topic_of_newer = false;
        }
    }

    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The causes that have occurred, with their counts.
    pub fn by_cause(&self) -> impl Iterator<Item = (&'static str, u64)> {
        NAMES.into_iter().zip(self.counts).filter(|(_, count)| *count > 0)
    }
}
