//! Stores the retained messages of other nodes. Their publishers do not wait for a store that is down, or one broken disk
//! would stop them on all nodes. This node still has the messages in memory, and fetches them again after a restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use brokerd_base::retain::{Change, RetainedWriter};
use parking_lot::Mutex;
use store::{State, Store};

type Done = Box<dyn FnOnce(bool) + Send>;

pub(super) struct PeerRetainedWriter {
    writer: Arc<dyn RetainedWriter>,
    store: Arc<Store>,
    pending: Arc<Mutex<PendingWrites>>,
}

/// The queue of the store limits their number.
#[derive(Default)]
struct PendingWrites {
    last: u64,
    callbacks: BTreeMap<u64, Done>,
}

impl PeerRetainedWriter {
    pub(super) fn new(writer: Arc<dyn RetainedWriter>, store: Arc<Store>) -> Self {
        let pending = Arc::<Mutex<PendingWrites>>::default();
        let late = pending.clone();
        store.when_late(move || {
            let callbacks = std::mem::take(&mut late.lock().callbacks);
            callbacks.into_values().for_each(|done| done(true));
        });
        Self { writer, store, pending }
    }
}

impl RetainedWriter for PeerRetainedWriter {
    fn keep(&self, changes: Vec<Change>, done: Done) {
        if matches!(self.store.state(), State::Down(_)) {
            self.writer.keep(changes, Box::new(drop));
            return done(true);
        }
        let number = {
            let pending = &mut *self.pending.lock();
            pending.last += 1;
            pending.callbacks.insert(pending.last, done);
            pending.last
        };
        let pending = self.pending.clone();
        let answer = move |is_stored| {
            let done = pending.lock().callbacks.remove(&number);
            if let Some(done) = done {
                done(is_stored);
            }
        };
        self.writer.keep(changes, Box::new(answer));
    }

    fn is_full(&self) -> bool {
        self.writer.is_full()
    }
}
