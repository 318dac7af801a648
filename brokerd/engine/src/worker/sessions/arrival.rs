//! Detects duplicate messages for a session that has moved here from another node.

use std::sync::Arc;

use mqtt::session::CopyId;

use super::seen::Seen;
use super::watermarks::Marks;

#[derive(Debug)]
pub(crate) struct Arrival {
    /// Queue numbers above this one were assigned on this node.
    pub(crate) after: u64,
    /// The number of subscriptions that moved with the session. Other nodes may forward messages only for these,
    /// because they did not know later ones.
    pub(crate) serials: u32,
    pub(crate) seen: Seen,
    /// What the session had received on its previous node.
    pub(crate) marks: Marks,
    /// The session's own node, if that is gone and other nodes may keep messages for it that the session lacks.
    pub(crate) lacking: Option<Arc<str>>,
    /// The last messages that the session got from those nodes.
    pub(crate) caught_up: Marks,
    /// Whether the previous owner still forwards messages.
    pub(crate) is_collecting: bool,
    /// Whether `seen` contains the messages that were queued at the arrival.
    pub(crate) is_read: bool,
}

impl Arrival {
    pub(crate) fn has_read(&mut self, queued: Vec<CopyId>) {
        self.is_read = true;
        for copy in queued {
            self.seen.note(copy); // a full filter is counted with the next delivery
        }
    }
}
