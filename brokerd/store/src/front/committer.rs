//! Runs queued work in order, one commit at a time. Everything that arrives during a commit becomes the next one.
//! docs/contributing/decisions/0044-delay-commits-on-a-busy-store.md

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use platform::hash::HashSet;
use tokio::time::{Instant, timeout_at};

use super::pace::Pace;
use super::queue::{Item, Queue, ReplyTx, Work};
use super::unwind::catch_panic;
use super::{Batch, Commit, Settings};
use crate::backend::{Backend, Claim, Claimed, MAX_CLAIMS};
use crate::error::{State, StoreError};
use crate::op::{Op, Outcome};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Claims for one request, with at most one for each client.
#[derive(Default)]
struct ClaimBatch {
    requests: Vec<Claim>,
    answers: Vec<ReplyTx<Claimed>>,
    clients: HashSet<Box<str>>,
}

impl ClaimBatch {
    fn can_add(&self, claim: &Claim) -> bool {
        self.requests.len() < MAX_CLAIMS && !self.clients.contains(&claim.client_id)
    }

    fn push(&mut self, claim: Claim, answer: ReplyTx<Claimed>) {
        self.clients.insert(claim.client_id.clone());
        self.requests.push(claim);
        self.answers.push(answer);
    }
}

pub(super) struct Committer {
    pub(super) queue: Arc<Queue>,
    pub(super) backend: Arc<dyn Backend>,
    pub(super) settings: Settings,
    pub(super) fatal: Option<StoreError>,
    /// Whether the last maintenance step failed. The failure was already logged.
    cleanup_failed: bool,
    is_shared: bool,
    /// Whether the last work was a successful commit, which a flush need not repeat.
    has_just_committed: bool,
}

impl Committer {
    pub(super) fn new(queue: Arc<Queue>, backend: Arc<dyn Backend>, settings: Settings) -> Self {
        let is_shared = backend.caps().is_shared;
        Self { queue, backend, settings, fatal: None, cleanup_failed: false, is_shared, has_just_committed: false }
    }

    pub(super) async fn run(mut self) {
        let most = if self.settings.commit == Commit::Every { 1 } else { usize::MAX };
        let mut pace = Pace::default();
        while !self.queue.is_drained() {
            if let Some(copies) = self.backend.copies() {
                copies.wait_for_capacity().await;
            }
            let taken = self.next_items(most, &pace).await;
            let is_idle = taken.is_none();
            self.has_just_committed &= !is_idle;
            self.queue.set_busy(true);
            if let Some(items) = taken {
                pace.record_commit(Instant::now());
                self.process(items).await;
            }
            let is_tidy = self.fatal.is_some() || !self.maintain().await;
            self.queue.set_busy(false);
            if is_idle && is_tidy {
                self.wait_for_work().await;
            }
            if !is_tidy {
                pace = Pace::default(); // a wait would also delay the background work
            }
        }
    }

    /// Takes the work for the next commit, if there is any. Waits for more batches while all that are queued allow it.
    async fn next_items(&self, most: usize, pace: &Pace) -> Option<Vec<Item>> {
        loop {
            let delay = self.queue.delay()?;
            let Some(until) = pace.next_commit(delay).filter(|until| Instant::now() < *until) else {
                return self.queue.take(most, !self.is_shared);
            };
            let _ = timeout_at(until, self.queue.wake.notified()).await;
        }
    }

    /// Waits for work. While the backend is unavailable, it is also probed regularly. Otherwise, an idle caller would
    /// never learn of its recovery.
    async fn wait_for_work(&mut self) {
        let wake = self.queue.wake.notified(); // work that arrived since `take` has left a permit
        let is_away = self.fatal.is_none() && (self.backend.is_full() || self.queue.state() != State::Ok);
        if !is_away {
            return wake.await;
        }
        if tokio::time::timeout(PROBE_INTERVAL, wake).await.is_err() {
            self.queue.set_busy(true);
            let result = catch_panic(self.backend.probe()).await.flatten();
            self.update_state(result.as_ref().err());
            self.queue.set_busy(false);
        }
    }

    /// Combines batches into one commit, consecutive claims into one request, and all flushes into one. Runs other work
    /// separately.
    async fn process(&mut self, items: Vec<Item>) {
        let (mut group, mut claims, mut flushes) = (Vec::new(), ClaimBatch::default(), Vec::new());
        // A claim matters only with later changes, so no flush waits for one that is unanswered.
        let is_flushed =
            std::mem::take(&mut self.has_just_committed) && items.iter().all(|it| it.work.may_be_overtaken());
        for item in items {
            match &item.work {
                Work::Flush(_) => {}
                Work::Claim(claim, _) if claims.can_add(claim) => {}
                _ => self.claim(std::mem::take(&mut claims)).await,
            }
            match item.work {
                Work::Batch(batch) => group.push(batch),
                Work::Claim(claim, answer) => claims.push(claim, answer),
                Work::ClaimMany(many, answer) => {
                    let result = self.call_backend(|| self.backend.claim_many(&many)).await;
                    self.reply(result, answer);
                }
                Work::Insert(sessions, answer) => {
                    let result = self.call_backend(|| self.backend.insert_sessions(&sessions)).await;
                    self.reply(result, answer);
                }
                Work::Fence(node, answer) => {
                    let result = self.call_backend(|| self.backend.fence(&node)).await;
                    self.reply(result, answer);
                }
                Work::Expire(now, limit, answer) => {
                    let result = self.call_backend(|| self.backend.expire(now, limit)).await;
                    self.reply(result, answer);
                }
                Work::Flush(answer) => flushes.push(answer),
            }
        }
        self.claim(claims).await;
        self.flush(flushes, is_flushed).await;
        self.commit(group).await;
    }

    async fn flush(&mut self, answers: Vec<ReplyTx<()>>, is_flushed: bool) {
        if answers.is_empty() {
            return;
        }
        let mut result = Ok(());
        if !is_flushed || self.fatal.is_some() {
            let is_durable = self.settings.commit != Commit::None;
            result = self.call_backend(|| self.backend.apply(&[&[]], is_durable)).await.map(drop);
            self.update_state(result.as_ref().err());
        }
        for answer in answers {
            let _ = answer.send(result.clone()); // the caller may have gone
        }
    }

    async fn claim(&mut self, claims: ClaimBatch) {
        if claims.requests.is_empty() {
            return;
        }
        let results = match &self.fatal {
            Some(dead) => vec![Err(dead.clone()); claims.requests.len()],
            None => {
                let results = catch_panic(self.backend.claim_all(&claims.requests)).await;
                results.unwrap_or_else(|error| vec![Err(error); claims.requests.len()])
            }
        };
        for (result, answer) in results.into_iter().zip(claims.answers) {
            self.reply(result, answer);
        }
    }

    /// Calls the backend, unless it has failed permanently.
    async fn call_backend<T, F>(&self, call: impl FnOnce() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        match &self.fatal {
            Some(dead) => Err(dead.clone()),
            None => catch_panic(call()).await.flatten(),
        }
    }

    fn reply<T>(&mut self, result: Result<T, StoreError>, answer: ReplyTx<T>) {
        self.update_state(result.as_ref().err());
        let _ = answer.send(result); // the caller may have gone
    }

    async fn commit(&mut self, group: Vec<Batch>) {
        if group.is_empty() {
            return;
        }
        let ops: Vec<&[Op]> = group.iter().map(|batch| &*batch.ops).collect();
        let result = self.apply(&ops).await;
        self.has_just_committed = result.is_ok();
        self.queue.spare_space.update(self.backend.spare_bytes());
        match result {
            Ok(outcomes) => {
                let mut outcomes = outcomes.into_iter();
                for batch in group {
                    let outcome = outcomes.next().unwrap_or_default();
                    self.count_outcome(&outcome);
                    let done = batch.done;
                    match self.backend.copies() {
                        Some(copies) => {
                            let is_local = || !batch.ops.iter().any(Op::is_replicated);
                            let reply = move |is_copied| {
                                done(if is_copied { Ok(outcome) } else { Err(StoreError::no_replica()) })
                            };
                            copies.when_replicated(Box::new(reply), is_local);
                        }
                        None => done(Ok(outcome)),
                    }
                }
            }
            Err(error) => {
                self.queue.counters.failed.fetch_add(group.len() as u64, Relaxed);
                group.into_iter().for_each(|batch| (batch.done)(Err(error.clone())));
            }
        }
    }

    async fn maintain(&mut self) -> bool {
        let result = catch_panic(self.backend.maintain()).await.flatten();
        if let Err(error) = &result {
            if !self.cleanup_failed {
                tracing::warn!(%error, "cannot clean up the store");
            }
            if matches!(error, StoreError::Down(_)) {
                self.update_state(Some(error));
            }
        }
        self.cleanup_failed = result.is_err();
        result.unwrap_or(false)
    }

    fn count_outcome(&self, outcome: &Outcome) {
        self.queue.counters.fenced.fetch_add(outcome.fenced.len() as u64, Relaxed);
        self.queue.counters.full.fetch_add(u64::from(outcome.is_full), Relaxed);
    }

    /// Updates the state of the store after an answer of the backend.
    pub(super) fn update_state(&mut self, error: Option<&StoreError>) {
        self.queue.set_busy(true);
        match error {
            Some(StoreError::Down(reason)) => {
                self.fatal = error.cloned();
                self.queue.set_state(State::Down(reason.clone()));
            }
            Some(StoreError::Unavailable(reason)) => self.queue.set_state(State::Down(reason.clone())),
            _ => self.queue.set_state(State::Ok),
        }
    }
}
