//! Copies of the jobs that move while an archive is exported. The export reads one session after another, so it would miss
//! a job that moves to a session that it has read already.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use mqtt::Qos;
use mqtt::message::SharedMessage;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::worker::parts::groups::handovers::MovingJob;

const MAX_BYTES: usize = 256 << 20;
/// A further export ends the oldest recording.
const MAX_RECORDINGS: usize = 4;
/// A recording ends unless its export renews it within this time.
const LEASE: Duration = Duration::from_secs(600);

/// The jobs for one export, of all workers.
pub(crate) struct Recording {
    export: u64,
    state: Mutex<State>,
}

struct State {
    /// With their groups. `None` after the limit was exceeded.
    jobs: Option<Vec<(Arc<str>, SharedMessage)>>,
    free_bytes: usize,
    ends_at: Instant,
}

impl Recording {
    fn new(export: u64, max_bytes: usize) -> Self {
        let state = State { jobs: Some(Vec::new()), free_bytes: max_bytes, ends_at: Instant::now() + LEASE };
        Self { export, state: Mutex::new(state) }
    }

    pub(crate) fn add<'a>(&self, moving: impl IntoIterator<Item = &'a MovingJob>) {
        let state = &mut *self.state.lock();
        for job in moving.into_iter().filter(|job| job.message.qos != Qos::AtMostOnce) {
            let Some(jobs) = &mut state.jobs else { return };
            let Some(free_bytes) = state.free_bytes.checked_sub(job.message.heap_size()) else {
                state.jobs = None;
                return;
            };
            state.free_bytes = free_bytes;
            // A shared reference would keep the job from counting as finished.
            jobs.push((job.for_group.group.clone(), Arc::new((*job.message).clone())));
        }
    }

    pub(crate) fn ends_at(&self) -> Instant {
        self.state.lock().ends_at
    }

    /// `None` if jobs are missing.
    pub(crate) fn take(&self) -> Option<Vec<(Arc<str>, SharedMessage)>> {
        self.state.lock().jobs.take()
    }
}

/// Owns the recordings of a node.
#[derive(Default)]
pub(crate) struct NodeRecordings {
    open: Mutex<VecDeque<Arc<Recording>>>,
    /// Pages of superseded queues and of delayed messages that this node has taken. No recording has them.
    pub(crate) unrecorded: AtomicU64,
}

impl NodeRecordings {
    pub(crate) fn start(&self, export: u64) -> Weak<Recording> {
        let recording = Arc::new(Recording::new(export, MAX_BYTES));
        let mut all = self.open.lock();
        if all.len() == MAX_RECORDINGS {
            all.pop_front();
        }
        all.push_back(recording.clone());
        Arc::downgrade(&recording)
    }

    pub(crate) fn renew(&self, export: u64) {
        for recording in self.open.lock().iter().filter(|it| it.export == export) {
            recording.state.lock().ends_at = Instant::now() + LEASE;
        }
    }

    pub(crate) fn remove(&self, export: u64) -> Option<Arc<Recording>> {
        let mut all = self.open.lock();
        let place = all.iter().position(|it| it.export == export)?;
        all.remove(place)
    }
}

/// The recordings to which a worker adds its jobs.
#[derive(Default)]
pub(crate) struct WorkerRecordings(Vec<Weak<Recording>>);

impl WorkerRecordings {
    pub(crate) fn start(&mut self, recording: Weak<Recording>) {
        self.0.retain(|it| it.strong_count() > 0);
        self.0.push(recording);
    }

    pub(crate) fn add(&self, jobs: &[MovingJob]) {
        for recording in self.0.iter().filter_map(Weak::upgrade) {
            recording.add(jobs);
        }
    }
}

#[cfg(test)]
mod tests {
    use brokerd_base::router::GroupDelivery;
    use mqtt::Message;

    use super::*;

    #[test]
    fn recording_beyond_its_limit_reports_that_jobs_are_missing() {
        let mut message = Message::new("t", &[], b"x");
        message.qos = Qos::AtLeastOnce;
        let size = message.heap_size();
        let job =
            MovingJob::new(Arc::new(message), GroupDelivery { group: "g".into(), key: 0, hops: 0, floor: 0 }, false);
        let recorded = |count| {
            let recording = Recording::new(1, 2 * size);
            recording.add(std::iter::repeat_n(&job, count));
            recording.take().map(|jobs| jobs.len())
        };
        assert_eq!([0, 2, 3].map(recorded), [Some(0), Some(2), None]);
    }

    #[test]
    fn further_export_ends_the_oldest_recording() {
        let recordings = NodeRecordings::default();
        let started: Vec<_> = (0..=MAX_RECORDINGS as u64).map(|export| recordings.start(export)).collect();
        assert!(started[0].upgrade().is_none() && recordings.remove(0).is_none() && recordings.remove(1).is_some());
    }
}
