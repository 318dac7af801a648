//! Wakes a worker's thread from other threads. Needs no system call while the worker is awake.

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Wake;

/// Awake, and nothing has happened since the last check.
const AWAKE: u8 = 0;
const ASLEEP: u8 = 1;
const NOTIFIED: u8 = 2;

type WakeThread = Box<dyn Fn() + Send + Sync>;

pub(crate) struct Unparker {
    state: AtomicU8,
    thread: OnceLock<WakeThread>,
}

impl Default for Unparker {
    /// Starts as notified, because mail may arrive before the thread runs.
    fn default() -> Self {
        Self { state: AtomicU8::new(NOTIFIED), thread: OnceLock::new() }
    }
}

impl Unparker {
    pub(crate) fn set_waker(&self, thread: WakeThread) {
        let _ = self.thread.set(thread);
    }

    pub(crate) fn notify(&self) {
        if self.state.swap(NOTIFIED, Ordering::SeqCst) == ASLEEP
            && let Some(thread) = self.thread.get()
        {
            thread();
        }
    }

    /// Whether a notification has come since the last call. The data that it announced is then visible.
    pub(crate) fn take_notified(&self) -> bool {
        self.state.swap(AWAKE, Ordering::SeqCst) == NOTIFIED
    }

    /// Returns false if a notification is pending. Otherwise the thread may sleep, and the next notification wakes it.
    pub(crate) fn try_park(&self) -> bool {
        self.state.compare_exchange(AWAKE, ASLEEP, Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }
}

impl Wake for Unparker {
    fn wake(self: Arc<Self>) {
        self.notify();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.notify();
    }
}
