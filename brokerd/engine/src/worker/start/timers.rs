//! Runs the due timers of a worker.

use mqtt::Time;

use crate::worker::shard::indexing::AT_ONCE;
use crate::worker::shard::{NEVER, Shard};

impl Shard {
    pub(super) fn first_due(&self) -> Option<Time> {
        if !self.wakeup.runs_timers() {
            return None;
        }
        let others = [self.intake.paced.until.first(), self.backlog.until.first()];
        [self.timers.first(), self.delayed.first()].into_iter().chain(others).flatten().min()
    }

    pub(super) fn run_due(&mut self) {
        self.begin_turn();
        self.release_delayed();
        self.release_paced();
        self.give_up_waiting();
        let now = self.turn.now;
        for _ in 0..AT_ONCE {
            let Some((at, session)) = self.timers.pop_due(now) else { break };
            let Some(entry) = self.sessions.get_mut(session) else {
                continue;
            };
            if entry.armed != at {
                continue; // superseded by an earlier timer
            }
            entry.armed = NEVER;
            self.session_due(session.slot);
            self.arm(session.slot);
        }
    }
}
