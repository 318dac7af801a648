//! Publications without a connection that wait for their permission: wills, delayed messages, and the last messages of a
//! connection. Those of one client keep their order. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::registry::Epoch;
use mqtt::{Message, Time};

/// The clients that a worker asks about at a time.
const MAX_RUNNING: usize = 256;
/// The bytes of last messages for each worker. Wills and delayed messages have their own limits.
pub(crate) const MAX_BYTES: usize = 16 << 20;

pub(crate) struct Publication {
    pub(crate) kind: Kind,
    pub(crate) message: Message,
    pub(crate) identity: Identity,
    /// When it was due.
    pub(crate) since: Time,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A will is outdated if its client has connected again. It then gets one attempt.
    Will {
        epoch: Epoch,
        is_stored: bool,
        is_outdated: bool,
    },
    Delayed {
        number: u64,
    },
    /// Its connection ended while it waited for its permission.
    Last,
}

/// A client id, and whether the queue has its delayed messages. A new connection waits only for the others.
pub(crate) type Key = (Arc<str>, bool);

/// Each queue is either ready, running or failed.
#[derive(Default)]
pub(crate) struct Undecided {
    queues: BTreeMap<Key, Queue>,
    ready: VecDeque<Key>,
    /// Also has queues that were retried early.
    failed: VecDeque<Key>,
    running: usize,
    bytes: usize,
    pub(crate) has_timer: bool,
}

#[derive(Default)]
struct Queue {
    publications: VecDeque<Publication>,
    has_failed: bool,
}

impl Publication {
    fn bytes(&self) -> usize {
        if self.kind == Kind::Last { self.message.heap_size() + size_of::<Self>() } else { 0 }
    }
}

impl Undecided {
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES
    }

    pub(crate) fn has(&self, client_id: &Arc<str>, is_delayed: bool) -> bool {
        !self.is_empty() && self.queues.contains_key(&(client_id.clone(), is_delayed))
    }

    pub(crate) fn of(&self, key: &Key) -> impl Iterator<Item = &Publication> + use<'_> {
        self.queues.get(key).into_iter().flat_map(|queue| &queue.publications)
    }

    pub(crate) fn push(&mut self, client_id: &Arc<str>, publication: Publication) {
        let key = (client_id.clone(), matches!(publication.kind, Kind::Delayed { .. }));
        if !self.queues.contains_key(&key) {
            self.ready.push_back(key.clone());
        }
        self.bytes += publication.bytes();
        self.queues.entry(key).or_default().publications.push_back(publication);
    }

    pub(crate) fn pop(&mut self, key: &Key) -> Option<Publication> {
        self.queues.get_mut(key)?.publications.pop_front().inspect(|publication| self.bytes -= publication.bytes())
    }

    pub(crate) fn start(&mut self) -> Option<Key> {
        self.ready.pop_front_if(|_| self.running < MAX_RUNNING).inspect(|_| self.running += 1)
    }

    /// Ends the attempt for a queue. If publications are left, it has failed. A success repeats two failed attempts.
    pub(crate) fn finish(&mut self, key: Key) {
        self.running -= 1;
        if let Some(queue) = self.queues.get_mut(&key).filter(|queue| !queue.publications.is_empty()) {
            queue.has_failed = true;
            self.failed.push_back(key);
        } else {
            self.queues.remove(&key);
            self.retry(2);
        }
    }

    pub(crate) fn retry(&mut self, count: usize) {
        for _ in 0..count {
            let Some(key) = self.failed.pop_front() else { return };
            if self.queues.get_mut(&key).is_some_and(|queue| std::mem::take(&mut queue.has_failed)) {
                self.ready.push_back(key);
            }
        }
    }

    pub(crate) fn outdate_wills(&mut self, client_id: &str) {
        let key = (client_id.into(), false);
        let Some(queue) = self.queues.get_mut(&key) else { return };
        for publication in &mut queue.publications {
            if let Kind::Will { is_outdated, .. } = &mut publication.kind {
                *is_outdated = true;
            }
        }
        if std::mem::take(&mut queue.has_failed) {
            self.ready.push_front(key);
        }
    }

    /// Empties all queues. Their attempts end as usual.
    pub(crate) fn take_all(&mut self) -> Vec<(Arc<str>, Publication)> {
        self.bytes = 0;
        let queues = self.queues.iter_mut();
        queues.flat_map(|(key, queue)| queue.publications.drain(..).map(|it| (key.0.clone(), it))).collect()
    }
}
