//! Timers of sessions in a heap.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use mqtt::Time;

use crate::worker::sessions::table::SessionHandle;

/// Entries may be stale. The session then reports that nothing is due.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    heap: BinaryHeap<Reverse<(Time, SessionHandle)>>,
}

impl Timers {
    pub(crate) fn set(&mut self, at: Time, session: SessionHandle) {
        self.heap.push(Reverse((at, session)));
    }

    pub(crate) fn next_due(&self) -> Option<Time> {
        self.heap.peek().map(|Reverse((at, ..))| *at)
    }

    pub(crate) fn pop_due(&mut self, now: Time) -> Option<(Time, SessionHandle)> {
        let Reverse(first) = *self.heap.peek()?;
        (first.0 <= now).then(|| {
            self.heap.pop();
            first
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.heap.len()
    }

    pub(crate) fn retain(&mut self, is_current: impl Fn(Time, SessionHandle) -> bool) {
        self.heap.retain(|Reverse((at, session))| is_current(*at, *session));
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.heap.shrink_to_fit();
    }
}
