//! What the record of a session has beside the state that MQTT defines.

use std::num::NonZeroU32;
use std::sync::Arc;

use mqtt::session::{EndCause, Granted, Segment};
use mqtt::{MessageId, PacketId};

use crate::{Drops, UnixMillis};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionDetails {
    /// The subscriptions that have not got all their retained messages yet.
    pub retained_cursors: Vec<RetainedCursor>,
    /// The groups that the session has left while it had jobs. A job names only the serial of its subscription, so it
    /// could not return to its group without this list.
    pub former_groups: Vec<Membership>,
    /// Apart from the other subscriptions, so that no reader gives them a route.
    pub suspended: Vec<Granted>,
    /// The QoS 2 jobs of an offline member that no socket has taken, although the store has them as sent.
    pub unsent_jobs: Vec<PacketId>,
    /// The client's QoS 2 identifiers that awaited their PUBREL when an archive was made. The client may have used such an
    /// identifier again since, for a message that must not count as a duplicate.
    pub archived_ids: Vec<PacketId>,
    /// The digests of the messages behind the identifiers that await their PUBREL, while the client is offline.
    pub digests: Vec<(PacketId, NonZeroU32)>,
    /// Where the session waits for the partition log of a node, which may return only after this one has restarted.
    pub gap_marks: Vec<MessageId>,
    /// Which of the users with one name owns the session.
    pub user_stamp: Option<u64>,
    /// The tenant of an anonymous session without a mountpoint or a separate id. Others have it in their principal.
    pub tenant: Option<Box<str>>,
    pub times: Option<SessionTimes>,
    pub drops: Option<Box<Drops>>,
    pub full_queue: Option<FullQueueTimes>,
    /// The parts of the queue that are stored elsewhere, in order.
    pub segments: Vec<Segment>,
}

/// For a queue that has its share of the node's space, so that no restart prolongs the refusal of its publishers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FullQueueTimes {
    pub full_since: UnixMillis,
    /// Since when the client has taken none of its messages.
    pub waiting_since: UnixMillis,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedCursor {
    /// The serial of the subscription.
    pub serial: u32,
    /// The last topic that was sent. `None` before the first.
    pub after: Option<String>,
}

/// A current or former shared subscription of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub group: Arc<str>,
    pub serial: u32,
}

impl From<&Granted> for Membership {
    fn from(granted: &Granted) -> Self {
        Self { group: granted.filter.clone(), serial: granted.serial }
    }
}

/// A time is 0 if it is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionTimes {
    pub created_at: UnixMillis,
    /// The start of the current or last connection.
    pub connected_at: UnixMillis,
    pub disconnected_at: UnixMillis,
    pub end_cause: Option<EndCause>,
}

impl SessionDetails {
    /// About how many bytes the lists take in memory.
    pub(crate) fn heap_size(&self) -> usize {
        let cursors = self.retained_cursors.iter().map(|it| size_of_val(it) + it.after.as_ref().map_or(0, String::len));
        let ids = self.unsent_jobs.len() + self.archived_ids.len() + self.digests.len();
        cursors.sum::<usize>()
            + 96 * (self.former_groups.len() + self.suspended.len())
            + 8 * ids
            + size_of_val(&*self.gap_marks)
            + size_of_val(&*self.segments)
    }

    /// Adds the numbers of a segment that no other one has.
    pub fn add_segment(&mut self, new: Segment) {
        let mut first = new.first;
        let mut parts = Vec::new();
        for known in &self.segments {
            parts.push(Segment { first, last: new.last.min(known.first.saturating_sub(1)), ..new });
            first = first.max(known.last.saturating_add(1));
        }
        parts.push(Segment { first, ..new });
        self.segments.extend(parts.into_iter().filter(|part| part.first <= part.last));
        self.segments.sort_by_key(|segment| segment.first);
    }
}
