//! The highest message number that this worker has received from each worker of each node. Messages of a worker arrive
//! in order, so one number per worker shows what a session had received before it moved.

use brokerd_base::registry::is_sent_once;
use mqtt::MessageId;
use platform::hash::HashMap;

/// Every restart of a node adds entries. At the limit, the worker that has been silent longest is evicted. Its process
/// has ended, unless the cluster has more workers than this.
const MAX_WORKERS: usize = 4_096;

#[derive(Clone, Debug, Default)]
pub(crate) struct Watermarks {
    by_worker: HashMap<(u64, u16), Watermark>,
    updates: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Watermark {
    last: u64,
    /// The value of `updates` at the last message.
    updated_at: u64,
}

impl Watermarks {
    /// Records a received message. Wills and delayed messages are skipped, because they are outside the order.
    pub(crate) fn advance(&mut self, id: MessageId) {
        if id.sequence == 0 || is_sent_once(id) {
            return;
        }
        let worker = (id.origin, id.worker);
        if self.by_worker.len() >= MAX_WORKERS && !self.by_worker.contains_key(&worker) {
            let oldest = self.by_worker.values().map(|mark| mark.updated_at).min();
            self.by_worker.retain(|_, mark| Some(mark.updated_at) != oldest);
        }
        self.updates += 1;
        let mark = self.by_worker.entry(worker).or_default();
        *mark = Watermark { last: id.sequence.max(mark.last), updated_at: self.updates };
    }

    pub(crate) fn covers(&self, id: MessageId) -> bool {
        let is_covered = || self.by_worker.get(&(id.origin, id.worker)).is_some_and(|mark| id.sequence <= mark.last);
        !self.by_worker.is_empty() && id.sequence != 0 && !is_sent_once(id) && is_covered()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = MessageId> {
        self.by_worker.iter().map(|(&(origin, worker), mark)| MessageId { origin, worker, sequence: mark.last })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watermarks_cover_messages_per_worker() {
        let id = |origin, worker, sequence| MessageId { origin, worker, sequence };
        let mut marks = Watermarks::default();
        [id(1, 0, 5), id(1, 0, 3), id(1, 1, 9), id(2, 0, 0)].into_iter().for_each(|id| marks.advance(id));
        assert!(marks.covers(id(1, 0, 5)) && marks.covers(id(1, 0, 4)) && marks.covers(id(1, 1, 9)));
        assert!(!marks.covers(id(1, 0, 6)) && !marks.covers(id(2, 0, 1)) && !marks.covers(id(1, 0, 0)));
        let mut copy = Watermarks::default();
        marks.all().for_each(|id| copy.advance(id));
        assert!(copy.covers(id(1, 0, 5)) && copy.covers(id(1, 1, 9)) && !copy.covers(id(1, 0, 6)));
        for origin in 0..MAX_WORKERS as u64 {
            marks.advance(id(origin, 7, 1));
            marks.advance(id(1, 1, 9));
        }
        assert_eq!(marks.all().count(), MAX_WORKERS);
        assert!(marks.covers(id(1, 1, 9)) && !marks.covers(id(1, 0, 5)), "only silent workers give way");
    }
}
