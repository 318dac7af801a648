use super::Shard;

/// Stale timers that are tolerated, in addition to two timers per session.
const SLACK: usize = 4096;

impl Shard {
    /// Sets the session's timer, unless an earlier one is set. So keep alives need one timer per period, not one per
    /// packet.
    pub(crate) fn arm(&mut self, slot: u32) {
        // The new owner handles the timeouts of a departing session. A timer here would remain overdue forever.
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| !entry.is_moving()) else {
            return;
        };
        let Some(next) = entry.session.next_timeout() else {
            return;
        };
        if next < entry.armed {
            entry.armed = next;
            let session = entry.handle(slot);
            self.timers.set(next, session);
        }
    }

    /// Removes stale timers once they are the majority. Otherwise a client that reconnects repeatedly with a long keep
    /// alive could fill the heap.
    pub(crate) fn sweep_timers(&mut self) {
        if self.timers.len() >= 2 * self.sessions.len() + SLACK {
            self.drop_stale_timers();
        }
    }

    pub(crate) fn shrink_timers(&mut self) {
        self.drop_stale_timers();
        self.timers.shrink_to_fit();
    }

    fn drop_stale_timers(&mut self) {
        let sessions = &self.sessions;
        self.timers.retain(|at, session| sessions.get(session).is_some_and(|entry| entry.armed == at));
    }
}
