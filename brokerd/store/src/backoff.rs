//! Pauses between failed connections to a server. Without them, each client would cause a connection during an outage.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// Short, because clients are refused for this long after the server is back.
const MAX_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Backoff {
    state: Mutex<State>,
    /// Until a connection works, only one is tried at a time. The others wait for its result.
    trial: Semaphore,
}

#[derive(Debug)]
struct State {
    is_up: bool,
    /// Whether any connection has answered since the last failure.
    has_answered: bool,
    last_failure: Option<Failure>,
}

#[derive(Debug)]
struct Failure {
    why: String,
    pause: Duration,
    until: Instant,
    /// Whether the server may be healthy. Requests then wait for the end of the pause, because failing them at once
    /// would drain the queue of the working connections.
    is_isolated: bool,
}

/// A connection attempt. Dropping it counts as a failure, because the caller's timeout drops it.
#[derive(Debug)]
pub struct Attempt<'b> {
    backoff: Option<&'b Backoff>,
    _trial: Option<SemaphorePermit<'b>>,
}

impl Default for Backoff {
    fn default() -> Self {
        Self::new()
    }
}

impl Backoff {
    #[must_use]
    pub const fn new() -> Self {
        Self {
            state: Mutex::new(State { is_up: false, has_answered: false, last_failure: None }),
            trial: Semaphore::const_new(1),
        }
    }

    /// Call this before each new connection.
    ///
    /// # Errors
    /// During a pause after repeated failures, returns the reason of the last failure.
    pub async fn attempt(&self) -> Result<Attempt<'_>, String> {
        let trial = self.trial.acquire().await.ok();
        while let Some(until) = self.end_of_isolated_pause() {
            tokio::time::sleep_until(until).await;
        }
        let state = self.state.lock();
        match &state.last_failure {
            Some(last) if !state.is_up && Instant::now() < last.until => Err(last.why.clone()),
            _ => Ok(Attempt { backoff: Some(self), _trial: trial.filter(|_| !state.is_up) }),
        }
    }

    fn end_of_isolated_pause(&self) -> Option<Instant> {
        let state = self.state.lock();
        let last = state.last_failure.as_ref().filter(|last| last.is_isolated && !state.is_up)?;
        (Instant::now() < last.until).then_some(last.until)
    }

    /// Reports an answer on any connection.
    pub fn note_answer(&self) {
        self.state.lock().has_answered = true;
    }

    /// Reports a server that accepts connections, but closes them without an answer.
    pub fn fail(&self, why: &str) {
        self.start_pause(why, MAX_PAUSE);
    }

    /// Allows the next attempt at once, because an operator may have corrected the cause.
    pub fn end_pause(&self) {
        if let Some(last) = &mut self.state.lock().last_failure {
            last.until = last.until.min(Instant::now());
        }
    }

    fn start_pause(&self, why: &str, max_pause: Duration) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let pause = match &state.last_failure {
            Some(last) if now < last.until => last.pause, // connections that fail together count once
            Some(last) if !state.is_up || now < last.until + MAX_PAUSE => (last.pause * 2).min(max_pause),
            _ => FIRST_PAUSE,
        };
        let is_isolated = pause == FIRST_PAUSE || state.has_answered && pause <= MAX_PAUSE;
        let failure = Failure { why: why.to_owned(), pause, until: now + pause, is_isolated };
        *state = State { is_up: false, has_answered: false, last_failure: Some(failure) };
    }
}

impl Attempt<'_> {
    pub fn succeed(mut self) {
        if let Some(backoff) = self.backoff.take() {
            backoff.state.lock().is_up = true;
        }
    }

    /// `max_pause` replaces the usual limit, for a server that punishes this kind of failure.
    pub fn fail(mut self, why: &str, max_pause: Option<Duration>) {
        if let Some(backoff) = self.backoff.take() {
            backoff.start_pause(why, max_pause.unwrap_or(MAX_PAUSE));
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(backoff) = self.backoff {
            backoff.fail("no answer within the timeout while connecting");
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_fail_at_once_only_if_nothing_answers() {
        let backoff = Backoff::new();
        backoff.attempt().await.unwrap().fail("first", None);
        backoff.note_answer();
        backoff.attempt().await.unwrap().fail("beside an answer", None);
        backoff.attempt().await.unwrap().fail("down", None);
        assert_eq!(backoff.attempt().await.unwrap_err(), "down");
    }
}
