//! Gives stored data to running workers, and corrects its age if the wall clock was behind when the node started.

use brokerd_base::metrics::Metric;

use crate::worker::mailbox::Mail;
use crate::worker::shard::Shard;
use crate::worker::shard::restore::CameBack;
use crate::worker::workers::Workers;

const AT_ONCE: usize = 1000;

impl Workers {
    /// Makes restored data `millis` milliseconds older. `restored_sessions` contains the sessions of each worker.
    pub fn age(&self, millis: u64, restored_sessions: Vec<Vec<CameBack>>) {
        for (letters, sessions) in self.boxes.iter().zip(restored_sessions) {
            letters.post(Mail::Ask(Box::new(move |shard: &mut Shard| shard.age_delayed(millis))));
            for some in sessions.chunks(AT_ONCE) {
                let some = some.to_vec();
                letters.post(Mail::Ask(Box::new(move |shard: &mut Shard| shard.age_sessions(millis, &some))));
            }
        }
    }

    /// Saves all stored sessions again, with times by the corrected clock.
    pub fn save_all(&self) {
        for letters in self.boxes.iter() {
            letters.post(Mail::Ask(Box::new(|shard: &mut Shard| {
                shard.begin_turn();
                let mut places = Vec::new();
                shard.sessions.walk(0, usize::MAX, |slot, _| places.push(slot));
                places.into_iter().for_each(|slot| shard.save(slot));
                shard.flush();
            })));
        }
    }

    pub fn adopt_delayed(&self, kept: store::Delayed) {
        let worker = self.boxes.worker_of(&kept.client_id);
        let take = move |shard: &mut Shard| {
            shard.counters.inc(Metric::DelayedAdopted);

            shard.restore_delayed(kept);
        };
        self.boxes.of(worker).post(Mail::Ask(Box::new(take)));
    }
}
