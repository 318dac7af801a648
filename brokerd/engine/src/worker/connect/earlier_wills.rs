//! Holds a CONNECT back until a crash would no longer lose the wills of its client's earlier connections.

use std::time::Duration;

use brokerd_base::metrics::Counter;
use mqtt::session::Negotiated;
use tokio::time::{Instant, sleep, timeout};

use crate::transport::Transport;
use crate::worker::handle::ShardHandle;
use crate::worker::shard::will_rows::{WillWait, before_claim};
use crate::worker::transfer::resume;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Clean sessions must work while a store is down or hangs.
const FAILED_STORE_TIMEOUT: Duration = Duration::from_secs(1);

/// An error is the cause of the refusal.
pub(super) async fn protect(
    shard: &ShardHandle,
    transport: &Transport,
    client: &Negotiated,
) -> Result<(), &'static str> {
    let mut began = None;
    loop {
        let wait = before_claim(&mut shard.borrow_mut(), client);
        let mut waited = || began.get_or_insert_with(Instant::now).elapsed();
        match wait {
            WillWait::Nothing => return Ok(()),
            WillWait::Submit => {
                let submitted = resume::with_timeout(shard, resume::await_submitted(shard)).await;
                return submitted.map_err(|_| "the store has not taken the will of its previous connection");
            }
            WillWait::Commit => {
                let committed = shard.borrow_mut().when_committed();
                if timeout(FAILED_STORE_TIMEOUT, committed).await.is_err() {
                    break;
                }
                return Ok(());
            }
            WillWait::Recovery if waited() >= FAILED_STORE_TIMEOUT => break,
            WillWait::Recovery => sleep(POLL_INTERVAL).await,
        }
        if transport.is_abandoned() {
            return Err("it closed its connection while it waited for the will of its previous one");
        }
    }
    shard.borrow().counters().inc(Counter::OverflowUnprotected);
    Ok(())
}
