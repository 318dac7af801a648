//! Repeats a commit until the backend reports its result. If the backend rejects a change permanently, only that change
//! fails. Never gives up while the backend accepts no changes at all.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;

use super::Commit;
use super::committer::Committer;
use super::unwind::catch_panic;
use crate::error::StoreError;
use crate::op::{Op, Outcome};

/// The first pause between attempts. It doubles up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The limit of consecutive failures while the backend accepts other changes. Beyond it, the commit itself must be the
/// cause.
const MAX_FAILURES: usize = 10;

impl Committer {
    /// Makes one commit. If the backend rejects it, tries each batch separately. From a rejected batch, only the
    /// changes that add no data are applied.
    pub(super) async fn apply(&mut self, batches: &[&[Op]]) -> Result<Vec<Outcome>, StoreError> {
        match (self.retry_commit(batches).await, batches) {
            (Err(StoreError::Refused(reason)), [ops]) => Ok(vec![self.apply_without_additions(ops, &reason).await?]),
            (Err(StoreError::Refused(_)), _) => {
                let mut outcomes = Vec::with_capacity(batches.len());
                for ops in batches {
                    outcomes.extend(Box::pin(self.apply(&[ops])).await?);
                }
                Ok(outcomes)
            }
            (answer, _) => answer,
        }
    }

    /// Applies a rejected batch without its additions, because other changes may be valid.
    async fn apply_without_additions(&mut self, ops: &[Op], reason: &str) -> Result<Outcome, StoreError> {
        tracing::error!(reason, changes = ops.len(), "the server rejected a change: skipped it and continued");
        self.queue.counters.failed.fetch_add(1, Relaxed);
        let stays = |op: &&Op| !op.grows() && !matches!(op, Op::DropDelayed(_));
        let rest: Vec<Op> = ops.iter().filter(stays).cloned().collect();
        let mut answer = if rest.len() < ops.len() { self.retry_commit(&[&rest]).await } else { Err(refused(reason)) };
        if matches!(answer, Err(StoreError::Refused(_))) {
            answer = Ok(Vec::new());
            for op in &rest {
                match self.retry_commit(&[std::slice::from_ref(op)]).await {
                    Ok(_) | Err(StoreError::Refused(_)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        let outcome = answer?.pop().unwrap_or_default();
        Ok(Outcome { is_full: true, ..outcome })
    }

    /// Repeats a commit until its result is known. Its result must not be lost, and no later change may overtake it.
    /// Waiting callers are notified meanwhile.
    async fn retry_commit(&mut self, batches: &[&[Op]]) -> Result<Vec<Outcome>, StoreError> {
        if let Some(dead) = &self.fatal {
            return Err(dead.clone());
        }
        let is_durable = self.settings.commit != Commit::None;
        let (begin, mut pause, mut failures) = (Instant::now(), FIRST_PAUSE, 0);
        loop {
            let attempt = Instant::now();
            let result = catch_panic(self.backend.apply(batches, is_durable)).await.flatten();
            self.update_state(result.as_ref().err());
            let error = match result {
                Ok(outcomes) => {
                    self.queue.set_retry_error(None);
                    let ops = batches.iter().map(|ops| ops.len()).sum();
                    self.queue.counters.record_commit(batches.len(), ops, attempt.elapsed());
                    return Ok(outcomes);
                }
                Err(error @ StoreError::Unavailable(_)) => error,
                Err(error) => {
                    self.queue.set_retry_error(None);
                    return Err(error);
                }
            };
            let is_late = begin.elapsed() + pause >= self.settings.timeout;
            if is_late && self.queue.is_closed() {
                return Err(error); // the node is stopping and must not wait forever
            }
            self.queue.counters.retries.fetch_add(1, Relaxed);
            self.queue.set_retry_error(Some(&error));
            if is_late {
                self.queue.run_late_callbacks();
                // A full disk answers, but takes the commit only once it has space.
                let lacks_space = !self.backend.caps().is_shared && self.backend.is_full();
                let is_working = !lacks_space && catch_panic(self.backend.probe()).await.flatten().is_ok();
                failures = if is_working { failures + 1 } else { 0 };
                if failures >= MAX_FAILURES {
                    self.queue.set_retry_error(None);
                    return Err(refused(&error.to_string()));
                }
            }
            self.queue.set_busy(false);
            tokio::time::sleep(pause).await;
            self.queue.set_busy(true);
            pause = (pause * 2).min(MAX_PAUSE);
        }
    }
}

fn refused(reason: &str) -> StoreError {
    StoreError::Refused(reason.to_owned())
}
