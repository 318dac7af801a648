//! Detects duplicate messages for a session that has moved here from another node.

use mqtt::session::CopyId;

use super::seen::Seen;
use super::watermarks::Watermarks;

#[derive(Debug)]
pub(crate) struct Arrival {
    /// Queue numbers above this one were assigned on this node.
    pub(crate) after: u64,
    /// The number of subscriptions that moved with the session. Other nodes may forward messages only for these,
    /// because they did not know later ones.
    pub(crate) serials: u32,
    pub(crate) seen: Seen,
    /// What the session had received on its previous node.
    pub(crate) marks: Watermarks,
    /// Whether the previous owner still forwards messages.
    pub(crate) is_collecting: bool,
    /// The messages that it has forwarded meanwhile. Only its order holds for a publisher that changes nodes too.
    pub(crate) collected: Vec<CopyId>,
    /// Whether `seen` contains the messages that were queued at the arrival.
    pub(crate) is_read: bool,
}

impl Arrival {
    pub(crate) fn note_read(&mut self, queued: Vec<CopyId>) {
        self.is_read = true;
        for copy in queued {
            self.seen.note(copy); // a full filter is counted with the next delivery
        }
    }
}
