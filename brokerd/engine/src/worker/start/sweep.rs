//! Removes expired messages from queues, a limited number at a time, and frees unused memory. Messages in flight stay
//! until their exchange is complete.

use brokerd_base::overload::Step;

use crate::worker::shard::Shard;

/// Milliseconds between two runs.
const INTERVAL: u64 = 1000;
/// Sessions and messages per run, which take a few hundred microseconds.
const AT_ONCE: usize = 16 * 1024;
/// Smaller tables are not worth shrinking.
const SPACIOUS: usize = 1024;

impl Shard {
    pub(super) fn sweep(&mut self) {
        let next = self.sweep_from(self.wakeup.sweep.1, AT_ONCE);
        self.wakeup.sweep = (self.turn.now.after_millis(INTERVAL), next);
    }

    /// Sweeps from a slot on. Returns where the next run continues.
    fn sweep_from(&mut self, from: u32, at_once: usize) -> u32 {
        if from == 0 {
            self.limits.queue.slow_qos0 = !self.shared.overload.sheds(Step::WaitingQos0);
            self.give_back();
            self.watching.topics.expire(self.turn.now);
            if !std::mem::take(&mut self.is_stirred) {
                return 0; // skip the scan if all sessions are idle
            }
        }
        self.refresh_now();
        let (mut slot, mut looked) = (from, 0);
        while looked < at_once {
            if slot >= self.sessions.places() {
                return 0;
            }
            let queued = self.sessions.at_mut(slot).map_or(0, |entry| {
                entry.session.rest();
                self.is_stirred |= !entry.session.is_at_rest();
                entry.session.depths().2
            });
            if queued > 0 {
                self.step(slot, |session, _, now, out| session.drop_expired(now, out));
            }
            looked += 1 + queued;
            slot += 1;
        }
        slot
    }

    fn give_back(&mut self) {
        self.buffer_pool.halve();
        let places = self.sessions.places() as usize;
        if places > SPACIOUS && self.sessions.len() < places / 8 {
            self.sessions.shrink_to_fit();
            self.shrink_timers();
        }
    }
}
