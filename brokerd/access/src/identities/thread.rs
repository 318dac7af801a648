//! The thread of the user database. It reads rows from the disk, makes large changes, and exchanges and compares rows
//! with other nodes. The node's main thread must stay free to carry messages to other nodes.

use std::io;

use brokerd_base::BackgroundThread;
use tokio::task::JoinHandle;

use super::Identities;

impl Identities {
    /// Starts the thread. Call this once, before anything else.
    pub fn start_thread(&self) -> io::Result<()> {
        let _ = self.0.thread.set(BackgroundThread::start_low_priority("identities")?);
        Ok(())
    }

    /// Runs work on the table's thread, or on the current runtime if there is none. The work finishes even if nobody
    /// waits for it.
    pub fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        let work = brokerd_base::boxed(work);
        match self.0.thread.get() {
            Some(thread) => thread.runtime().spawn(work),
            None => tokio::spawn(work),
        }
    }
}
