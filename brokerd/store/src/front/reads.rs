//! Runs reads on a separate thread or runtime. The read queue is bounded, and further callers wait for capacity.

use std::future::Future;
use std::pin::Pin;

use mqtt::MessageId;
use tokio::sync::{mpsc, oneshot};

use super::unwind::catch_panic;
use super::{Store, closed};
use crate::backend::{Backend, Delayed, Page, Retained, SessionHead, Stored, Waiting};
use crate::error::StoreError;
use crate::record::{SessionRecord, Sid, UnixMillis};

/// The capacity of the thread's read queue.
const MAX_WAITING: usize = 1024;

type Job = Pin<Box<dyn Future<Output = ()> + Send>>;

#[derive(Debug)]
pub(super) enum ReadExecutor {
    /// Runs reads one after the other.
    Thread(Option<mpsc::Sender<Job>>, Option<std::thread::JoinHandle<()>>),
    /// Runs reads concurrently.
    Runtime(tokio::runtime::Handle),
}

impl ReadExecutor {
    pub(super) fn on_a_thread() -> std::io::Result<Self> {
        let (sender, mut jobs) = mpsc::channel::<Job>(MAX_WAITING);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let thread = std::thread::Builder::new().name("store-read".into()).spawn(move || {
            runtime.block_on(async {
                while let Some(job) = jobs.recv().await {
                    job.await;
                }
            });
        })?;
        Ok(Self::Thread(Some(sender), Some(thread)))
    }

    pub(super) fn close(&mut self) {
        if let Self::Thread(sender, thread) = self {
            sender.take();
            if let Some(thread) = thread.take() {
                let _ = thread.join(); // the thread itself reported any panic
            }
        }
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        read: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (answer, answered) = oneshot::channel();
        let job: Job = Box::pin(async move {
            let _ = answer.send(catch_panic(read).await.flatten()); // the caller may have gone
        });
        match self {
            Self::Thread(Some(sender), _) => sender.send(job).await.map_err(|_| closed())?,
            Self::Thread(None, _) => return Err(closed()),
            Self::Runtime(runtime) => drop(runtime.spawn(job)),
        }
        answered.await.unwrap_or_else(|_| Err(closed()))
    }
}

async fn list_tail(backend: &dyn Backend, head: &mut SessionHead) -> Result<(), StoreError> {
    const PAGE_SIZE: usize = 16_384;
    let Some(tail) = head.tail.take() else { return Ok(()) };
    let mut after = tail.start().saturating_sub(1);
    while after < *tail.end() {
        let page = backend.list(head.sid, after, PAGE_SIZE).await?;
        after = page.last().map_or(u64::MAX, |last| last.seq);
        head.queue.extend(page);
    }
    Ok(())
}

/// Reads return committed data, without changes that are still queued.
impl Store {
    /// See [`crate::Backend::fetch`].
    pub async fn fetch(&self, sid: Sid, after: u64, max_n: usize, max_bytes: usize) -> Result<Vec<Stored>, StoreError> {
        let backend = self.backend.clone();
        self.reads.run(async move { backend.fetch(sid, after, max_n, max_bytes).await }).await
    }

    /// See [`crate::Backend::list`].
    pub async fn list(&self, sid: Sid, after: u64, max_n: usize) -> Result<Vec<Waiting>, StoreError> {
        let backend = self.backend.clone();
        self.reads.run(async move { backend.list(sid, after, max_n).await }).await
    }

    /// Returns a session without a [`SessionHead::tail`].
    pub async fn with_whole_queue(&self, mut head: SessionHead) -> Result<SessionHead, StoreError> {
        let backend = self.backend.clone();
        self.reads.run(async move { list_tail(&*backend, &mut head).await.map(|()| head) }).await
    }

    /// See [`crate::Backend::scan_sessions`]. Histories and members of groups never have a tail.
    pub async fn scan_sessions(
        &self,
        after: Option<Sid>,
        limit: usize,
        with_queues: bool,
    ) -> Result<Page<SessionHead, Sid>, StoreError> {
        let backend = self.backend.clone();
        let read = async move {
            let mut page = backend.scan_sessions(after, limit, with_queues).await?;
            for head in page.items.iter_mut().filter(|_| with_queues) {
                if head.record.as_ref().is_some_and(SessionRecord::needs_whole_queue) {
                    list_tail(&*backend, head).await?;
                }
            }
            Ok(page)
        };
        self.reads.run(read).await
    }

    /// See [`crate::Backend::expired_sessions`].
    pub async fn expired_sessions(&self, now: UnixMillis, limit: usize) -> Result<Vec<SessionHead>, StoreError> {
        let backend = self.backend.clone();
        self.reads.run(async move { backend.expired_sessions(now, limit).await }).await
    }

    /// See [`crate::Backend::scan_retained`].
    pub async fn scan_retained(
        &self,
        after: Option<Box<str>>,
        limit: usize,
    ) -> Result<Page<Retained, Box<str>>, StoreError> {
        let backend = self.backend.clone();
        self.reads.run(async move { backend.scan_retained(after.as_deref(), limit).await }).await
    }

    /// See [`crate::Backend::scan_delayed`].
    pub async fn scan_delayed(
        &self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, StoreError> {
        let backend = self.backend.clone();
        self.reads.run(async move { backend.scan_delayed(after, limit).await }).await
    }

    /// All notes.
    ///
    /// # Errors
    /// The store failed.
    pub async fn notes(&self) -> Result<Vec<crate::note::Note>, StoreError> {
        let backend = self.backend.clone();
        self.reads.run(async move { backend.notes().await }).await
    }

    /// See [`crate::Backend::owner_record`].
    pub async fn owner_record(&self) -> Result<Option<Vec<u8>>, StoreError> {
        let backend = self.backend.clone();
        self.reads.run(async move { backend.owner_record().await }).await
    }

    /// See [`crate::Backend::replace_owner_record`].
    pub async fn replace_owner_record(&self, expected: Option<Vec<u8>>, new: Vec<u8>) -> Result<(), StoreError> {
        let backend = self.backend.clone();
        self.reads.run(async move { backend.replace_owner_record(expected.as_deref(), &new).await }).await
    }

    /// See [`crate::Backend::unsafe_settings`].
    pub async fn unsafe_settings(&self) -> Result<Vec<String>, StoreError> {
        let backend = self.backend.clone();
        self.reads.run(async move { backend.unsafe_settings().await }).await
    }
}
