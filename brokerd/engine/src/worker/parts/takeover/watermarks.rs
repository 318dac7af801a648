//! The highest message number that this worker has received from each worker of each node. Messages of a worker arrive
//! in order, so one number per worker shows what a session had received before it moved.

use brokerd_base::registry::is_sent_once;
use mqtt::MessageId;
use platform::hash::HashMap;

/// Every restart of a node adds entries. At the limit, the worker that has been silent longest is evicted. Its process
/// has ended, unless the cluster has more workers than this.
const MAX_WORKERS: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct Watermarks {
    of_workers: HashMap<(u64, u16), Watermark>,
    notes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Watermark {
    last: u64,
    /// The value of `updates` at the last message.
    noted: u64,
}

impl Watermarks {
    /// Records a received message. Wills and delayed messages are skipped, because they are outside the order.
    pub(crate) fn hear(&mut self, id: MessageId) {
        if id.sequence == 0 || is_sent_once(id) {
            return;
        }
        let worker = (id.origin, id.worker);
        if self.of_workers.len() >= MAX_WORKERS && !self.of_workers.contains_key(&worker) {
            let oldest = self.of_workers.values().map(|mark| mark.noted).min();
            self.of_workers.retain(|_, mark| Some(mark.noted) != oldest);
        }
        self.notes += 1;
        let mark = self.of_workers.entry(worker).or_default();
        *mark = Watermark { last: id.sequence.max(mark.last), noted: self.notes };
    }

    pub(crate) fn has(&self, id: MessageId) -> bool {
        let is_covered = || self.of_workers.get(&(id.origin, id.worker)).is_some_and(|mark| id.sequence <= mark.last);
        !self.of_workers.is_empty() && id.sequence != 0 && !is_sent_once(id) && is_covered()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = MessageId> {
        self.of_workers.iter().map(|(&(origin, worker), mark)| MessageId { origin, worker, sequence: mark.last })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_came_is_known_by_its_worker_and_its_number() {
        let id = |origin, worker, sequence| MessageId { origin, worker, sequence };
        let mut marks = Watermarks::default();
        [id(1, 0, 5), id(1, 0, 3), id(1, 1, 9), id(2, 0, 0)].into_iter().for_each(|id| marks.hear(id));
        assert!(marks.has(id(1, 0, 5)) && marks.has(id(1, 0, 4)) && marks.has(id(1, 1, 9)));
        assert!(!marks.has(id(1, 0, 6)) && !marks.has(id(2, 0, 1)) && !marks.has(id(1, 0, 0)));
        let mut copy = Watermarks::default();
        marks.all().for_each(|id| copy.hear(id));
        assert!(copy.has(id(1, 0, 5)) && copy.has(id(1, 1, 9)) && !copy.has(id(1, 0, 6)));
        for origin in 0..MAX_WORKERS as u64 {
            marks.hear(id(origin, 7, 1));
            marks.hear(id(1, 1, 9));
        }
        assert_eq!(marks.all().count(), MAX_WORKERS);
        assert!(marks.has(id(1, 1, 9)) && !marks.has(id(1, 0, 5)), "only silent workers give way");
    }
}
