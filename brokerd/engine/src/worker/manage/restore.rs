//! Gives stored data to running workers, and corrects its age if the wall clock was behind when the node started.

use crate::worker::mailbox::command::Command;
use crate::worker::shard::restore::RestoredSession;
use crate::worker::workers::Workers;

const SESSIONS_PER_COMMAND: usize = 1000;

impl Workers {
    /// Makes restored data `millis` milliseconds older. `restored_sessions` contains the sessions of each worker.
    pub fn age(&self, millis: u64, restored_sessions: Vec<Vec<RestoredSession>>) {
        for (mailbox, sessions) in self.mailboxes.iter().zip(restored_sessions) {
            mailbox.send(Command::AgeDelayed(millis));
            sessions
                .chunks(SESSIONS_PER_COMMAND)
                .for_each(|some| mailbox.send(Command::AgeSessions(millis, some.to_vec())));
        }
    }

    /// Saves all stored sessions again, with times by the corrected clock.
    pub fn save_all(&self) {
        self.mailboxes.iter().for_each(|mailbox| mailbox.send(Command::SaveAll));
    }

    pub fn adopt_delayed(&self, kept: store::Delayed) {
        self.mailboxes.get(self.worker_of(&kept.client_id)).send(Command::AdoptDelayed(kept));
    }
}
