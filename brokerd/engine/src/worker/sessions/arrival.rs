//! Detects duplicate messages for a session that has moved here from another node.

use mqtt::MessageId;
use mqtt::session::CopyId;
use platform::hash::HashMap;

use super::seen::{Noted, Seen};
use super::table::SessionHandle;
use super::watermarks::Watermarks;

#[derive(Default)]
pub(crate) struct Arrivals {
    recent: HashMap<SessionHandle, Arrival>,
    /// The last message that this worker has received from each worker of each node.
    heard: Watermarks,
}

impl Arrivals {
    pub(crate) fn is_empty(&self) -> bool {
        self.recent.is_empty()
    }

    pub(crate) fn begin(&mut self, session: SessionHandle, after: u64, serials: u32, is_collecting: bool) {
        let (seen, marks, collected) = (Seen::default(), Watermarks::default(), Vec::new());
        self.recent.insert(session, Arrival { after, serials, seen, marks, is_collecting, collected, is_read: false });
    }

    pub(crate) fn end(&mut self, session: SessionHandle) {
        self.recent.remove(&session);
    }

    pub(crate) fn get(&self, session: SessionHandle) -> Option<&Arrival> {
        self.recent.get(&session)
    }

    pub(crate) fn get_mut(&mut self, session: SessionHandle) -> Option<&mut Arrival> {
        self.recent.get_mut(&session)
    }

    pub(crate) fn hear(&mut self, id: MessageId) {
        self.heard.hear(id);
    }

    pub(crate) fn has_heard(&self, id: MessageId) -> bool {
        self.heard.has(id)
    }

    pub(crate) fn forget_watermarks(&mut self, session: SessionHandle) {
        if let Some(arrival) = self.get_mut(session) {
            arrival.marks = Watermarks::default();
        }
    }

    /// What a departing session has received: everything that this worker has received, and what the session had before
    /// it arrived here. `own` is the last message of this worker.
    pub(crate) fn watermarks(&self, session: SessionHandle, own: MessageId) -> Vec<MessageId> {
        let before = self.get(session).into_iter().flat_map(|arrival| arrival.marks.all());
        self.heard.all().chain(before).chain([own]).collect()
    }
}

#[derive(Debug)]
pub(crate) struct Arrival {
    /// Queue numbers above this one were assigned on this node.
    after: u64,
    /// The number of subscriptions that moved with the session. Other nodes may forward messages only for these,
    /// because they did not know later ones.
    serials: u32,
    seen: Seen,
    /// What the session had received on its previous node.
    marks: Watermarks,
    /// Whether the previous owner still forwards messages.
    is_collecting: bool,
    /// The messages that it has forwarded meanwhile. Only its order holds for a publisher that changes nodes too.
    collected: Vec<CopyId>,
    /// Whether `seen` contains the messages that were queued at the arrival.
    is_read: bool,
}

impl Arrival {
    /// Sets what the session had received on its previous node.
    pub(crate) fn set_received(&mut self, marks: Watermarks, seen: Seen) {
        (self.marks, self.seen) = (marks, seen);
    }

    pub(crate) fn had_before(&self, id: MessageId) -> bool {
        self.marks.has(id)
    }

    pub(crate) fn note(&mut self, copy: CopyId) -> Noted {
        self.seen.note(copy)
    }

    pub(crate) const fn serials(&self) -> u32 {
        self.serials
    }

    pub(crate) const fn is_collecting(&self) -> bool {
        self.is_collecting
    }

    pub(crate) fn note_collected(&mut self, copy: CopyId) {
        if self.is_collecting {
            self.collected.push(copy);
        }
    }

    /// Returns the queue number after which to sort, and the order of the previous owner.
    pub(crate) fn end_collecting(&mut self) -> (u64, Vec<CopyId>) {
        self.is_collecting = false;
        (self.after, std::mem::take(&mut self.collected))
    }

    pub(crate) const fn is_read(&self) -> bool {
        self.is_read
    }

    pub(crate) fn note_read(&mut self, queued: Vec<CopyId>) {
        self.is_read = true;
        for copy in queued {
            self.seen.note(copy); // a full filter is counted with the next delivery
        }
    }
}
