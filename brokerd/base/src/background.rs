//! A thread with its own runtime, for work that must not delay other work.

use std::io;

use rustix::process::setpriority_process;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The `nice` value. On a busy core, such a thread gets a tenth of the time of a normal one.
const LOW_PRIORITY: i32 = 10;

pub fn lower_priority(by: i32) {
    // If the system refuses this, the thread keeps its normal priority.
    let _ = setpriority_process(None, by);
}

/// The thread ends when this value is dropped, even with unfinished work.
pub struct BackgroundThread {
    runtime: Handle,
    _stop_on_drop: oneshot::Sender<()>,
}

impl BackgroundThread {
    pub fn start(name: &str) -> io::Result<Self> {
        Self::spawn(name, || {})
    }

    pub fn start_low_priority(name: &str) -> io::Result<Self> {
        Self::spawn(name, || lower_priority(LOW_PRIORITY))
    }

    fn spawn(name: &str, first: fn()) -> io::Result<Self> {
        let (lives, ended) = oneshot::channel();
        if platform::simulation::is_active() {
            return Ok(Self { runtime: Handle::current(), _stop_on_drop: lives });
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let background = Self { runtime: runtime.handle().clone(), _stop_on_drop: lives };
        let run = move || {
            first();
            runtime.block_on(ended)
        };
        std::thread::Builder::new().name(name.into()).spawn(run)?;
        Ok(background)
    }

    #[must_use]
    pub const fn runtime(&self) -> &Handle {
        &self.runtime
    }
}
