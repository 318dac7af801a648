//! The stored sessions whose records lack their latest dropped messages. A full queue drops a message for each new one, so
//! its record is written only now and then.

use std::collections::VecDeque;

use mqtt::Time;

use crate::worker::sessions::table::SessionHandle;

const DELAY_MILLIS: u64 = 5000;

/// Has each session at most once, because its [`Drops`](crate::worker::sessions::drops::Drops) know that it is here.
#[derive(Default)]
pub(crate) struct UnsavedDrops(VecDeque<(Time, SessionHandle)>);

impl UnsavedDrops {
    pub(crate) fn add(&mut self, session: SessionHandle, now: Time) {
        self.0.push_back((now.after_millis(DELAY_MILLIS), session));
    }

    /// Without `now`, all sessions are due.
    pub(crate) fn pop_due(&mut self, now: Option<Time>) -> Option<SessionHandle> {
        self.0.pop_front_if(|(due, _)| now.is_none_or(|now| *due <= now)).map(|(_, session)| session)
    }
}
