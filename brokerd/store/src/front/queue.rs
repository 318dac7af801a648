use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::counters::Counters;
use super::queued_ids::QueuedIds;
use super::spare_space::SpareSpace;
use super::{Batch, Settings};
use crate::backend::{Claim, Claimed, Expired};
use crate::error::{State, StoreError};
use crate::new_sessions::NewSessions;
use crate::op::Op;
use crate::record::{Sid, UnixMillis};
use crate::stats::Stats;

/// Keeps a deadline within the range of the clock.
const MAX_DELAY: Duration = Duration::from_secs(3600);
/// This many changes cost more than their commit, so a longer wait would save little.
const MAX_DELAYED_OPS: usize = 512;

pub(super) type ReplyTx<T> = oneshot::Sender<Result<T, StoreError>>;
/// Called once, when the committer dequeues work.
pub(super) type DequeueCallback = Box<dyn FnOnce() + Send>;
/// Called repeatedly while batches are late.
type LateBatchCallback = Box<dyn Fn() + Send + Sync>;

#[derive(Debug)]
pub(super) enum Work {
    Batch(Batch),
    Claim(Claim, ReplyTx<Claimed>),
    ClaimMany(Vec<Claim>, ReplyTx<Vec<Sid>>),
    Insert(Box<NewSessions>, ReplyTx<Vec<Sid>>),
    Expire(UnixMillis, usize, ReplyTx<Expired>),
    Fence(Box<str>, ReplyTx<()>),
    Flush(ReplyTx<()>),
}

impl Work {
    /// Whether the caller only waits for an answer, and can repeat the request.
    const fn is_request(&self) -> bool {
        !matches!(self, Self::Batch(_))
    }

    pub(super) const fn may_be_overtaken(&self) -> bool {
        matches!(self, Self::Flush(_) | Self::Claim(Claim { is_clean: true, .. }, _))
    }

    /// Answers with an error. The caller may have gone.
    fn refuse(self, error: &StoreError) {
        match self {
            Self::Batch(batch) => (batch.done)(Err(error.clone())),
            Self::Claim(_, answer) => drop(answer.send(Err(error.clone()))),
            Self::ClaimMany(_, answer) | Self::Insert(_, answer) => drop(answer.send(Err(error.clone()))),
            Self::Expire(_, _, answer) => drop(answer.send(Err(error.clone()))),
            Self::Fence(_, answer) | Self::Flush(answer) => {
                drop(answer.send(Err(error.clone())));
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct Item {
    pub(super) work: Work,
    pub(super) ops: usize,
    pub(super) bytes: usize,
}

#[derive(Default)]
struct QueueState {
    items: VecDeque<Item>,
    ops: usize,
    bytes: usize,
    is_closed: bool,
    /// The shortest commit delay of the items since the queue was empty.
    delay: Duration,
    /// Callbacks of the callers that wait for queue capacity, each with one refused item.
    on_taken: Vec<DequeueCallback>,
}

#[derive(Default)]
pub(super) struct Queue {
    pending: Mutex<QueueState>,
    /// A lock-free flag for frequent checks: whether the queue has reached half of its limits.
    is_half_full: AtomicBool,
    is_quarter_full: AtomicBool,
    state: Mutex<State>,
    /// The start of the backend's current operation.
    busy_since: Mutex<Option<Instant>>,
    /// The error for which a batch is being retried. Requests fail with it at once.
    retry_error: Mutex<Option<StoreError>>,
    on_late: Mutex<Vec<LateBatchCallback>>,
    settings: Settings,
    pub(super) wake: Notify,
    pub(super) counters: Counters,
    pub(super) queued_ids: QueuedIds,
    pub(super) spare_space: SpareSpace,
}

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Queue {
    pub(super) fn new(settings: Settings) -> Self {
        Self { settings, ..Self::default() }
    }

    pub(super) fn push_batch(&self, batch: Batch, delay: Duration) -> Result<(), Batch> {
        let (ops, bytes) = (batch.ops.len().max(1), batch.ops.iter().map(Op::size).sum());
        self.push(Item { work: Work::Batch(batch), ops, bytes }, delay).map_err(|item| {
            self.counters.refused.fetch_add(1, Relaxed);
            match item.work {
                Work::Batch(batch) => batch,
                _ => Batch { ops: Vec::new(), done: Box::new(|_| ()) },
            }
        })
    }

    /// Returns the item if it does not fit. An empty queue accepts any item, because otherwise a batch above the limit
    /// could never be applied.
    pub(super) fn push(&self, item: Item, delay: Duration) -> Result<(), Item> {
        let mut waiting = self.pending.lock();
        let is_over =
            waiting.ops + item.ops > self.settings.max_ops || waiting.bytes + item.bytes > self.settings.max_bytes;
        if waiting.is_closed || (is_over && !waiting.items.is_empty()) {
            return Err(item);
        }
        waiting.ops += item.ops;
        waiting.bytes += item.bytes;
        waiting.items.push_back(item);
        self.update_fill_flags(&waiting);
        if waiting.items.len() == 1 {
            waiting.delay = Duration::MAX;
        }
        let is_enough = waiting.ops >= MAX_DELAYED_OPS || self.is_half_full();
        self.shorten_delay(waiting, if is_enough { Duration::ZERO } else { delay.min(MAX_DELAY) });
        Ok(())
    }

    pub(super) fn end_commit_delay(&self) {
        self.shorten_delay(self.pending.lock(), Duration::ZERO);
    }

    /// Shortens the commit delay. Wakes the committer only if its deadline moves forward.
    fn shorten_delay(&self, mut waiting: MutexGuard<'_, QueueState>, delay: Duration) {
        if delay < waiting.delay && !waiting.items.is_empty() {
            waiting.delay = delay;
            drop(waiting);
            self.wake.notify_one();
        }
    }

    /// How long after the start of the last commit the next one must start. `None` if the queue is empty.
    pub(super) fn delay(&self) -> Option<Duration> {
        let waiting = self.pending.lock();
        (!waiting.items.is_empty()).then_some(if waiting.is_closed { Duration::ZERO } else { waiting.delay })
    }

    /// Takes as many items as fit in one commit. Returns `None` if the queue is empty. Never mixes batches with
    /// requests, so that waiting requests can be refused while a batch is repeated.
    ///
    /// With `may_overtake`, batches pass the claims and flushes between them, which come next. A flush covers only earlier
    /// batches. No batch knows the session of an unanswered claim, and the claim discards the client's earlier session.
    pub(super) fn take(&self, most: usize, may_overtake: bool) -> Option<Vec<Item>> {
        let mut waiting = self.pending.lock();
        let (mut ops, mut bytes, mut taken, mut overtaken) = (0, 0, Vec::new(), Vec::new());
        let is_request = waiting.items.front().is_some_and(|item| item.work.is_request());
        while taken.len() < most
            && let Some(item) = waiting.items.pop_front()
        {
            if may_overtake && !is_request && item.work.may_be_overtaken() {
                overtaken.push(item);
                continue;
            }
            let is_over = ops + item.ops > self.settings.commit_ops || bytes + item.bytes > self.settings.commit_bytes;
            if !taken.is_empty() && (is_over || item.work.is_request() != is_request) {
                waiting.items.push_front(item);
                break;
            }
            ops += item.ops;
            bytes += item.bytes;
            taken.push(item);
        }
        overtaken.into_iter().rev().for_each(|item| waiting.items.push_front(item));
        waiting.ops -= ops;
        waiting.bytes -= bytes;
        self.update_fill_flags(&waiting);
        let told = if taken.is_empty() { Vec::new() } else { std::mem::take(&mut waiting.on_taken) };
        drop(waiting);
        told.into_iter().for_each(|tell| tell());
        (!taken.is_empty()).then_some(taken)
    }

    /// Records why a batch is being repeated. Refuses all waiting and new requests meanwhile.
    pub(super) fn set_retry_error(&self, trouble: Option<&StoreError>) {
        *self.retry_error.lock() = trouble.cloned();
        if let Some(trouble) = trouble {
            self.refuse_requests(trouble);
        }
    }

    fn refuse_requests(&self, trouble: &StoreError) {
        let mut waiting = self.pending.lock();
        let waited = std::mem::take(&mut waiting.items).into_iter();
        let (questions, batches): (VecDeque<Item>, VecDeque<Item>) = waited.partition(|item| item.work.is_request());
        waiting.items = batches;
        waiting.ops -= questions.iter().map(|item| item.ops).sum::<usize>();
        self.update_fill_flags(&waiting);
        drop(waiting);
        questions.into_iter().for_each(|item| item.work.refuse(trouble));
    }

    /// The reason for refusing requests, if any.
    pub(super) fn current_error(&self) -> Option<StoreError> {
        let known = self.retry_error.lock().clone();
        known.or_else(|| self.overdue_reason().map(StoreError::Unavailable))
    }

    fn overdue_reason(&self) -> Option<String> {
        let busy = self.busy_since.lock().map(|begun| begun.elapsed()).filter(|busy| *busy > self.settings.timeout)?;
        Some(format!("no answer for {} s", busy.as_secs()))
    }

    /// Notifies waiting callers if the backend blocks the committer, which cannot do so itself.
    pub(super) fn report_if_overdue(&self) {
        if let Some(why) = self.overdue_reason() {
            let is_known = *self.state.lock() != State::Ok;
            if !is_known {
                self.set_state(State::Down(why.clone()));
                self.wake.notify_one(); // the committer may have just finished, and must then correct the state
            }
            self.refuse_requests(&StoreError::Unavailable(why));
            self.run_late_callbacks();
        }
    }

    pub(super) fn add_late_callback(&self, tell: LateBatchCallback) {
        self.on_late.lock().push(tell);
    }

    pub(super) fn run_late_callbacks(&self) {
        self.on_late.lock().iter().for_each(|tell| tell());
    }

    /// Calls `tell` after the next removal from the queue, or at once if it is empty.
    pub(super) fn on_next_dequeue(&self, tell: DequeueCallback) {
        let mut waiting = self.pending.lock();
        if waiting.items.is_empty() {
            drop(waiting);
            return tell();
        }
        waiting.on_taken.push(tell);
    }

    #[inline]
    pub(super) fn is_half_full(&self) -> bool {
        self.is_half_full.load(Relaxed)
    }

    pub(super) fn is_quarter_full(&self) -> bool {
        self.is_quarter_full.load(Relaxed)
    }

    fn update_fill_flags(&self, waiting: &QueueState) {
        let Settings { max_ops, max_bytes, .. } = self.settings;
        let fills = |part: usize| waiting.ops * part >= max_ops || waiting.bytes * part >= max_bytes;
        self.is_half_full.store(fills(2), Relaxed);
        self.is_quarter_full.store(fills(4), Relaxed);
    }

    pub(super) fn close(&self) {
        self.pending.lock().is_closed = true;
        self.wake.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.pending.lock().is_closed
    }

    pub(super) fn is_drained(&self) -> bool {
        let waiting = self.pending.lock();
        waiting.is_closed && waiting.items.is_empty()
    }

    pub(super) fn state(&self) -> State {
        let known = self.state.lock().clone();
        if known == State::Ok { self.overdue_reason().map_or(State::Ok, State::Down) } else { known }
    }

    /// Restarts the timer for the backend's operation, or stops it.
    pub(super) fn set_busy(&self, is_busy: bool) {
        *self.busy_since.lock() = is_busy.then(Instant::now);
    }

    pub(super) fn set_state(&self, state: State) {
        let mut known = self.state.lock();
        if *known != state {
            match &state {
                State::Down(reason) => tracing::error!(%reason, "the store is down"),
                _ => tracing::info!("the store is up again"),
            }
            *known = state;
        }
    }

    pub(super) fn stats(&self) -> Stats {
        let (queued_ops, queued_bytes) = {
            let waiting = self.pending.lock();
            (waiting.ops as u64, waiting.bytes as u64)
        };
        Stats { queued_ops, queued_bytes, ..self.counters.read() }
    }
}
