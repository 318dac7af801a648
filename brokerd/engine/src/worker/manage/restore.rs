//! Gives stored data to running workers, and corrects its age if the wall clock was behind when the node started.

use crate::worker::mailbox::command::Command;
use crate::worker::shard::restore::CameBack;
use crate::worker::workers::Workers;

const AT_ONCE: usize = 1000;

impl Workers {
    /// Makes restored data `millis` milliseconds older. `restored_sessions` contains the sessions of each worker.
    pub fn age(&self, millis: u64, restored_sessions: Vec<Vec<CameBack>>) {
        for (mailbox, sessions) in self.boxes.iter().zip(restored_sessions) {
            mailbox.send(Command::AgeDelayed(millis));
            sessions.chunks(AT_ONCE).for_each(|some| mailbox.send(Command::AgeSessions(millis, some.to_vec())));
        }
    }

    /// Saves all stored sessions again, with times by the corrected clock.
    pub fn save_all(&self) {
        self.boxes.iter().for_each(|mailbox| mailbox.send(Command::SaveAll));
    }

    pub fn adopt_delayed(&self, kept: store::Delayed) {
        self.boxes.of(self.worker_of(&kept.client_id)).send(Command::AdoptDelayed(kept));
    }
}
