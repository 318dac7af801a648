//! Waits for events in other processes, always with a deadline. The only code in the tests that polls.

use std::future::Future;
use std::time::{Duration, Instant};

/// Timeout for events that should happen at once, with a margin for a busy machine.
pub const MAX_WAIT: Duration = Duration::from_secs(20);

/// Most polls start brokerctl, so a long wait polls less often and leaves the CPU to the nodes.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_INTERVAL: Duration = Duration::from_millis(250);

/// Polls `ask` until it returns `Ok`, and returns that value. Panics with the last `Err` after the deadline.
pub async fn eventually<T>(deadline: Duration, what: &str, mut ask: impl AsyncFnMut() -> Result<T, String>) -> T {
    let started = Instant::now();
    loop {
        let answer = ask().await;
        match answer {
            Ok(value) => return value,
            Err(last) if started.elapsed() >= deadline => {
                panic!("not within {deadline:?}: {what}\nlast answer: {last}")
            }
            Err(_) => tokio::time::sleep((started.elapsed() / 3).clamp(MIN_INTERVAL, MAX_INTERVAL)).await,
        }
    }
}

/// Waits for a future, but at most [`MAX_WAIT`].
pub async fn within_max_wait<T>(what: &str, future: impl Future<Output = T>) -> T {
    within(MAX_WAIT, what, future).await
}

pub async fn within<T>(deadline: Duration, what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(deadline, future).await {
        Ok(value) => value,
        Err(_) => panic!("not within {deadline:?}: {what}"),
    }
}

/// Runs all futures at once, and returns their results in order.
///
/// # Panics
/// If one of them panics.
pub async fn spawn_all<F: Future<Output: Send> + Send + 'static>(all: impl Iterator<Item = F>) -> Vec<F::Output> {
    let tasks: Vec<_> = all.map(tokio::spawn).collect();
    let mut answers = Vec::new();
    for task in tasks {
        answers.push(task.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic())));
    }
    answers
}
