//! Turns a panic of the backend into an error. All callers get an answer, and the committer continues.

use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;

use platform::simulation;

use crate::error::StoreError;

pub(super) async fn catch_panic<T>(work: impl Future<Output = T>) -> Result<T, StoreError> {
    let mut work = pin!(work);
    // The state after a panic does not matter. After a failed change, the backend gets no further ones, and reads
    // change nothing.
    let answer = poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
        Ok(answer) => answer.map(Ok),
        Err(_) => Poll::Ready(Err(StoreError::Down("it panicked: see the panic message in the log".into()))),
    })
    .await;
    if simulation::is_active() {
        Box::pin(simulation::synced()).await; // a simulated disk does not block the call
    }
    answer
}
