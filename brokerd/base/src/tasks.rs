//! Gives tasks a common type. Tokio compiles thousands of lines for each type of future or closure that becomes a task.

use platform::simulation;
use tokio::sync::oneshot;

use crate::registry::Boxed;

pub fn boxed<T>(future: impl Future<Output = T> + Send + 'static) -> Boxed<'static, T> {
    Box::pin(future)
}

#[derive(Debug, thiserror::Error)]
#[error("the work was aborted by a panic, or because the node stops")]
pub struct Aborted;

/// Starts work on a thread that may block. The work finishes even if nobody waits for it.
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Boxed<'static, Result<T, Aborted>> {
    let (done_tx, done_rx) = oneshot::channel();
    spawn_work(Box::new(move || {
        let result = work();
        run_after_disk_sync(Box::new(move || drop(done_tx.send(result))));
    }));
    await_result(done_rx)
}

/// Like [`blocking`], for a future that blocks between its waits.
pub fn blocking_future<T: Send + 'static>(work: Boxed<'static, T>) -> Boxed<'static, Result<T, Aborted>> {
    if simulation::is_active() {
        let task = tokio::spawn(work);
        return Box::pin(async { task.await.map_err(|_| Aborted) });
    }
    let runtime = tokio::runtime::Handle::current();
    blocking(move || runtime.block_on(work))
}

fn await_result<T: Send + 'static>(done_rx: oneshot::Receiver<T>) -> Boxed<'static, Result<T, Aborted>> {
    Box::pin(async { done_rx.await.map_err(|_| Aborted) })
}

fn spawn_work(work: Box<dyn FnOnce() + Send>) {
    if simulation::is_active() {
        tokio::spawn(boxed(async move { work() }));
    } else {
        tokio::task::spawn_blocking(work);
    }
}

/// A simulated disk does not block, so the result waits for its syncs.
fn run_after_disk_sync(answer: Box<dyn FnOnce() + Send>) {
    if !simulation::is_active() {
        return answer();
    }
    tokio::spawn(boxed(async move {
        simulation::synced().await;
        answer();
    }));
}
