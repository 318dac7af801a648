//! A store with a bounded queue and a committer in front of its backend. Submitting never blocks, and never waits for
//! the backend.

mod arrivals;
mod committer;
mod counters;
mod pace;
mod queue;
pub(crate) mod queued_ids;
mod reads;
mod retry;
pub(crate) mod spare_space;
#[cfg(test)]
mod tests;
mod unwind;
mod watchdog;

use std::sync::Arc;
use std::time::Duration;

use platform::hash::HashSet;

use crate::KeptReplicas;
use crate::backend::{Backend, Caps, Claim, Claimed, Expired};
use crate::embedded::replica::Outgoing;
use crate::error::{State, StoreError};
use crate::new_sessions::NewSessions;
use crate::op::{Op, Outcome};
use crate::record::{Sid, UnixMillis};
use crate::stats::Stats;
pub(crate) use arrivals::ArrivalPos;
use arrivals::Arrivals;
pub use arrivals::Coming;
use committer::Committer;
use queue::{Item, Queue, ReplyTx, Work};
use reads::ReadExecutor;
use watchdog::Watchdog;

/// Called after a commit, or after its final failure: the store failed permanently, or was closed while its server was
/// unavailable. Runs on the committer, so it must only post a message and return.
pub type Done = Box<dyn FnOnce(Result<Outcome, StoreError>) + Send>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Commit {
    /// A batch is confirmed once it is durable. Waiting batches share a commit.
    #[default]
    Group,
    /// A batch is confirmed once it is durable. Each batch is a separate commit.
    Every,
    /// A batch is confirmed at once. A crash loses the batches that are still queued.
    None,
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub commit: Commit,
    pub max_ops: usize,
    pub max_bytes: usize,
    /// The maximum number of changes in a commit. A larger batch is a separate commit.
    pub commit_ops: usize,
    pub commit_bytes: usize,
    /// After this time without an answer, callers that wait for a batch are notified. The committer continues to repeat
    /// the batch.
    pub timeout: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            commit: Commit::Group,
            max_ops: 100_000,
            max_bytes: 64 << 20,
            commit_ops: 4096,
            commit_bytes: 4 << 20,
            timeout: Duration::from_secs(5),
        }
    }
}

/// The changes of a worker's turn, which become durable together or not at all.
pub struct Batch {
    pub ops: Vec<Op>,
    pub done: Done,
}

impl std::fmt::Debug for Batch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Batch").field("ops", &self.ops.len()).finish_non_exhaustive()
    }
}

/// A store. Dropping it completes all waiting work and closes the backend.
#[derive(Debug)]
pub struct Store {
    queue: Arc<Queue>,
    backend: Arc<dyn Backend>,
    reads: ReadExecutor,
    commit: Commit,
    committer: Option<std::thread::JoinHandle<()>>,
    pub(crate) arrivals: Arc<Arrivals>,
    kept_replicas: KeptReplicas,
    /// Present if the backend may block the committer.
    _watchdog: Option<Watchdog>,
}

impl Store {
    /// Starts a store with a blocking backend. It gets a thread for changes, one for reads, and one that reports a
    /// blocked committer.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn embedded(backend: Arc<dyn Backend>, settings: Settings) -> Result<Self, StoreError> {
        let queue = Arc::new(Queue::new(settings));
        if let Some(copies) = backend.copies() {
            let queue = Arc::downgrade(&queue);
            copies.set_waker(move || {
                if let Some(queue) = queue.upgrade() {
                    queue.wake.notify_one();
                }
            });
        }
        if platform::simulation::is_active() {
            return Ok(Self::on_runtime(queue, backend, settings, &tokio::runtime::Handle::current()));
        }
        let committer = Committer::new(queue.clone(), backend.clone(), settings);
        let failed = |error: std::io::Error| StoreError::Down(error.to_string());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().map_err(failed)?;
        let thread = std::thread::Builder::new().name("store".into());
        let committer = thread.spawn(move || runtime.block_on(committer.run())).map_err(failed)?;
        let reads = ReadExecutor::on_a_thread().map_err(failed)?;
        let watch = Watchdog::start(queue.clone()).map_err(failed)?;
        let (commit, arrivals, kept_replicas) = (settings.commit, Arc::default(), KeptReplicas::default());
        Ok(Self {
            queue,
            backend,
            reads,
            commit,
            committer: Some(committer),
            arrivals,
            kept_replicas,
            _watchdog: Some(watch),
        })
    }

    /// Starts a store with an asynchronous backend on this runtime.
    #[must_use]
    pub fn remote(backend: Arc<dyn Backend>, settings: Settings, runtime: &tokio::runtime::Handle) -> Self {
        Self::on_runtime(Arc::new(Queue::new(settings)), backend, settings, runtime)
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn kept_replicas(&self) -> &KeptReplicas {
        &self.kept_replicas
    }

    fn on_runtime(
        queue: Arc<Queue>,
        backend: Arc<dyn Backend>,
        settings: Settings,
        runtime: &tokio::runtime::Handle,
    ) -> Self {
        runtime.spawn(Committer::new(queue.clone(), backend.clone(), settings).run());
        let reads = ReadExecutor::Runtime(runtime.clone());
        let (commit, arrivals, kept_replicas) = (settings.commit, Arc::default(), KeptReplicas::default());
        Self { queue, backend, reads, commit, committer: None, arrivals, kept_replicas, _watchdog: None }
    }

    #[must_use]
    pub fn caps(&self) -> Caps {
        self.backend.caps()
    }

    #[must_use]
    pub const fn commit(&self) -> Commit {
        self.commit
    }

    /// Queues a batch without blocking. Batches are applied in the order of submission.
    ///
    /// # Errors
    /// Returns the batch if the queue is full. `done` was not called.
    pub fn submit(&self, batch: Batch) -> Result<(), Batch> {
        if self.commit != Commit::None {
            return self.queue.push_batch(batch, Duration::ZERO);
        }
        let unasked = Box::new(|_: Result<Outcome, StoreError>| ());
        let done = batch.done;
        match self.queue.push_batch(Batch { ops: batch.ops, done: unasked }, Duration::ZERO) {
            Ok(()) => {
                done(Ok(Outcome::default()));
                Ok(())
            }
            Err(refused) => Err(Batch { ops: refused.ops, done }),
        }
    }

    /// Like [`Self::submit`], but on a busy store the batch may wait until `delay` after the start of the last group
    /// commit. It then shares a commit with later batches. Any other work ends that wait.
    ///
    /// # Errors
    /// Returns the batch if the queue is full. `done` was not called.
    pub fn submit_soon(&self, batch: Batch, delay: Duration) -> Result<(), Batch> {
        if self.commit == Commit::Group { self.queue.push_batch(batch, delay) } else { self.submit(batch) }
    }

    /// Ends the wait of the batches that [`Self::submit_soon`] has queued.
    pub fn hurry(&self) {
        self.queue.end_commit_delay();
    }

    /// Calls `tell` once, as soon as the committer has dequeued work, so that the queue may have capacity again. Calls
    /// it at once if the queue is empty. Use this once for each refused batch. `tell` runs on the committer, so it must
    /// only post a message and return.
    pub fn when_taken(&self, tell: impl FnOnce() + Send + 'static) {
        self.queue.on_next_dequeue(Box::new(tell));
    }

    pub async fn taken(&self) {
        let (tell, told) = tokio::sync::oneshot::channel();
        self.when_taken(move || {
            let _ = tell.send(()); // the caller may have gone
        });
        let _ = told.await; // an error means that the committer has ended
    }

    /// Calls `tell` when batches have waited for longer than [`Settings::timeout`], so that callers can stop waiting
    /// for them. Repeats the call with every attempt or every second, until the backend answers. The batches are still
    /// applied in order. `tell` runs on the committer or another thread, so it must only post a message and return.
    pub fn when_late(&self, tell: impl Fn() + Send + Sync + 'static) {
        self.queue.add_late_callback(Box::new(tell));
    }

    /// The outgoing replication stream, if the backend supports replicas.
    #[must_use]
    pub fn copies(&self) -> Option<&Arc<Outgoing>> {
        self.backend.copies()
    }

    /// Whether the queue is half full, so that reading from publishers must pause. Cheap enough for every message.
    #[inline]
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.queue.is_half_full()
    }

    /// Whether the store is out of space, or is down with its queue a quarter full. Cheap enough for every message.
    #[must_use]
    pub fn should_shed_load(&self) -> bool {
        self.is_out_of_room() || self.queue.is_quarter_full() && self.queue.state() != State::Ok
    }

    /// Whether the store has no space for additions. Cheap enough for every message.
    #[inline]
    #[must_use]
    pub fn is_out_of_room(&self) -> bool {
        self.backend.is_full()
    }

    /// See [`Backend::space_for_due_messages`].
    #[must_use]
    pub fn space_for_due_messages(&self) -> u64 {
        self.backend.space_for_due_messages()
    }

    #[must_use]
    pub fn state(&self) -> State {
        let state = self.queue.state();
        if state == State::Ok && self.backend.is_full() { State::Full } else { state }
    }

    /// See [`crate::Backend::is_nearly_full`].
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.backend.is_nearly_full()
    }

    /// Whether the queue is a quarter full. At half of it, all publishers have to pause.
    #[must_use]
    pub fn is_falling_behind(&self) -> bool {
        self.queue.is_quarter_full()
    }

    /// A store that is down has its last changes only in its queue.
    #[must_use]
    pub fn may_lack_changes(&self) -> bool {
        self.queue.state() != State::Ok
    }

    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats { backend: self.backend.stats(), state: self.state(), ..self.queue.stats() }
    }

    /// Claims a session for this node, after all earlier submissions.
    ///
    /// # Errors
    /// `Fenced` with the epoch to exceed, or a failure of the store.
    pub async fn claim(&self, claim: Claim) -> Result<Claimed, StoreError> {
        self.request(|answer| Work::Claim(claim, answer)).await
    }

    /// Begins new sessions for different clients, after all earlier submissions. Returns their ids in the same order.
    /// An embedded store makes all claims in one commit, or none. Other work waits meanwhile, so pass about a thousand.
    ///
    /// # Errors
    /// `Fenced` for the first claim that is not granted, `Refused` if a claim is not clean or repeats a client, or a
    /// failure of the store.
    pub async fn claim_many(&self, claims: Vec<Claim>) -> Result<Vec<Sid>, StoreError> {
        let clean = claims.iter().filter(|claim| claim.is_clean).map(|claim| &*claim.client_id);
        if clean.collect::<HashSet<_>>().len() < claims.len() {
            return Err(StoreError::Refused("the claims must be clean, and for different clients".into()));
        }
        self.request(|answer| Work::ClaimMany(claims, answer)).await
    }

    /// Like [`Self::claim_many`], and saves the records of the new sessions. A disk is fastest with several megabytes at a
    /// time. Other work waits meanwhile. A replica has the sessions once a later batch is confirmed.
    ///
    /// # Errors
    /// `Fenced` for the first claim that is not granted, or a failure of the store.
    pub async fn insert_sessions(&self, sessions: NewSessions) -> Result<Vec<Sid>, StoreError> {
        self.request(|answer| Work::Insert(Box::new(sessions), answer)).await
    }

    /// Fences off pending changes of this node's earlier process: see [`Backend::fence`].
    ///
    /// # Errors
    /// The store failed.
    pub async fn fence(&self, node: &str) -> Result<(), StoreError> {
        self.request(|answer| Work::Fence(node.into(), answer)).await
    }

    /// Submits changes as soon as the queue has capacity, and waits for their result.
    ///
    /// # Errors
    /// The store failed, or has no space for them.
    pub async fn write(&self, ops: Vec<Op>) -> Result<(), StoreError> {
        let (answer, answered) = tokio::sync::oneshot::channel();
        let mut batch = Batch { ops, done: Box::new(move |result| drop(answer.send(result))) };
        while let Err(refused) = self.submit(batch) {
            batch = refused;
            self.taken().await;
        }
        let outcome = answered.await.unwrap_or_else(|_| Err(closed()))?;
        if outcome.is_full { Err(StoreError::Full) } else { Ok(()) }
    }

    /// Drops expired sessions and entries. Checks at most `limit` of each.
    ///
    /// # Errors
    /// The store failed.
    pub async fn expire(&self, now: UnixMillis, limit: usize) -> Result<Expired, StoreError> {
        self.request(|answer| Work::Expire(now, limit, answer)).await
    }

    /// Registers a session that is moving here from the store of another node. That node keeps the session until the
    /// result is dropped. So an export always finds it at one of the nodes.
    #[must_use]
    pub fn coming(&self, sid: Sid) -> Coming {
        self.arrivals.begin(sid)
    }

    /// Returns when all earlier submissions are durable or have failed.
    ///
    /// # Errors
    /// The store failed.
    pub async fn flush(&self) -> Result<(), StoreError> {
        self.request(Work::Flush).await
    }

    async fn request<T>(&self, work: impl FnOnce(ReplyTx<T>) -> Work) -> Result<T, StoreError> {
        let (answer, answered) = tokio::sync::oneshot::channel();
        self.enqueue_request(work(answer))?;
        answered.await.unwrap_or_else(|_| Err(closed()))
    }

    fn enqueue_request(&self, work: Work) -> Result<(), StoreError> {
        if let Some(trouble) = self.queue.current_error() {
            return Err(trouble); // the request would wait behind a failing batch
        }
        let ops = if let Work::ClaimMany(claims, _) = &work { claims.len().max(1) } else { 1 };
        self.queue.push(Item { work, ops, bytes: 0 }, Duration::ZERO).map_err(|_| StoreError::Full)
    }
}

fn closed() -> StoreError {
    StoreError::Down("it is closed".into())
}

impl Drop for Store {
    fn drop(&mut self) {
        self.queue.close();
        self.reads.close();
        if let Some(committer) = self.committer.take() {
            let _ = committer.join(); // the thread itself reported any panic
        }
    }
}
