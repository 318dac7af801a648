//! Monitors the committer from another thread, because an embedded backend may block it. Never uses the backend itself.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use super::queue::Queue;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The monitoring thread, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct Watchdog {
    stop: Option<SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    pub(super) fn start(queue: Arc<Queue>) -> std::io::Result<Self> {
        let (end, ended) = sync_channel(0);
        let thread = std::thread::Builder::new().name("store-watch".into()).spawn(move || {
            while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                queue.report_if_overdue();
            }
        })?;
        Ok(Self { stop: Some(end), thread: Some(thread) })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.stop.take();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join(); // the thread itself reported any panic
        }
    }
}
