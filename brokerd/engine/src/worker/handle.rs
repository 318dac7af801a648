//! Lends a sleeping worker's state to other threads. They can then do small tasks at once, because waking a thread
//! costs more than the work.

use std::cell::{Ref, RefCell, RefMut};
use std::rc::Rc;

use parking_lot::Mutex;

use crate::worker::shard::Shard;

const SHARD_MISSING_MESSAGE: &str = "tasks run only while their worker is awake, and has its shard";

/// The state of a sleeping worker. Empty while it is awake, and after it has ended.
pub(crate) type LentShard = Mutex<Option<Box<Shard>>>;

/// Gives a worker's tasks access to its state. Never hold a borrow across an await.
#[derive(Clone)]
pub(crate) struct ShardHandle(Rc<RefCell<Option<Box<Shard>>>>);

impl ShardHandle {
    pub(crate) fn new(shard: Shard) -> Self {
        Self(Rc::new(RefCell::new(Some(Box::new(shard)))))
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Shard> {
        Ref::map(self.0.borrow(), |shard| shard.as_deref().unwrap_or_else(|| unreachable!("{SHARD_MISSING_MESSAGE}")))
    }

    /// Also refreshes the turn's clock, because the last step may be long ago.
    pub(crate) fn borrow_mut(&self) -> RefMut<'_, Shard> {
        let mut shard = self.borrow_no_clock();
        shard.refresh_now();
        shard
    }

    /// Like [`Self::borrow_mut`] without reading the clock, for cheap checks.
    pub(crate) fn borrow_no_clock(&self) -> RefMut<'_, Shard> {
        RefMut::map(self.0.borrow_mut(), |shard| {
            shard.as_deref_mut().unwrap_or_else(|| unreachable!("{SHARD_MISSING_MESSAGE}"))
        })
    }

    /// For code that may run while the worker is being dropped.
    pub(crate) fn try_borrow_mut(&self) -> Option<RefMut<'_, Shard>> {
        RefMut::filter_map(self.0.try_borrow_mut().ok()?, Option::as_deref_mut).ok()
    }

    pub(crate) fn lend<T>(&self, lent: &LentShard, sleep: impl FnOnce() -> T) -> T {
        *lent.lock() = self.0.take();
        let slept = sleep();
        self.0.replace(lent.lock().take()); // waits for a thread that is using the state
        slept
    }
}

/// Lends the state like [`ShardHandle::lend`], until this is dropped. For a worker that sleeps in an await.
pub(crate) struct ShardLoan<'a>(&'a ShardHandle, &'a LentShard);

impl<'a> ShardLoan<'a> {
    pub(crate) fn new(shard: &'a ShardHandle, lent: &'a LentShard) -> Self {
        *lent.lock() = shard.0.take();
        Self(shard, lent)
    }
}

impl Drop for ShardLoan<'_> {
    fn drop(&mut self) {
        self.0.0.replace(self.1.lock().take());
    }
}
