//! Tracks the reads of a worker's long queues.

use std::collections::VecDeque;

use platform::hash::{HashMap, HashSet};

use crate::worker::sessions::table::SessionHandle;

#[derive(Default)]
pub(crate) struct Paging {
    /// The connections that have needed a page.
    readers: HashMap<SessionHandle, Reader>,
    /// The sessions that take turns to count a page.
    recounts: VecDeque<SessionHandle>,
    in_recounts: HashSet<SessionHandle>,
    is_recounting: bool,
}

#[derive(Default)]
pub(crate) struct Reader {
    pub(crate) has_task: bool,
    /// The store has the messages up to this number, so their pages wait for no commit.
    pub(crate) committed: u64,
}

impl Paging {
    pub(crate) fn is_reading(&self, session: SessionHandle) -> bool {
        self.readers.get(&session).is_some_and(|reader| reader.has_task)
    }

    pub(crate) fn reader(&mut self, session: SessionHandle) -> &mut Reader {
        self.readers.entry(session).or_default()
    }

    #[inline]
    pub(crate) fn end_connection(&mut self, session: SessionHandle) {
        if !self.readers.is_empty() {
            self.readers.remove(&session);
        }
    }

    /// Returns whether the caller must start the task that calls [`Self::next_recount`].
    pub(crate) fn add_recount(&mut self, session: SessionHandle) -> bool {
        if self.in_recounts.insert(session) {
            self.recounts.push_back(session);
        }
        !std::mem::replace(&mut self.is_recounting, true)
    }

    /// The task ends with `None`.
    pub(crate) fn next_recount(&mut self) -> Option<SessionHandle> {
        let next = self.recounts.pop_front().inspect(|session| _ = self.in_recounts.remove(session));
        self.is_recounting = next.is_some();
        next
    }
}
