//! The queue of CONNECTs with persistent sessions in a cluster. Each step of a move has a deadline. If all clients of a
//! failed node moved at once, most would miss a deadline and start over.
//! docs/contributing/decisions/0043-queue-connects-in-a-reconnect-storm.md

use std::time::Duration;

use brokerd_base::registry::Service;
use counters::internal::Counter;
use tokio::time::{Instant, sleep, timeout_at};

use crate::worker::handle::ShardHandle;
use crate::worker::parts::client_log::SESSION_UNREACHABLE;
use crate::worker::parts::takeover::connect_queue::Attempt;

/// How often the first task in the queue checks whether the node serves again.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Delays a view change until it is dropped.
pub(crate) struct ConnectPermit {
    shard: ShardHandle,
    began: Instant,
    pub(crate) is_replicated: bool,
    /// Whether another node or the store did not answer in time.
    pub(crate) has_failed: bool,
}

impl Drop for ConnectPermit {
    fn drop(&mut self) {
        // If the worker is being dropped, its state may be borrowed. Nobody waits then.
        if let Some(mut shard) = self.shard.try_borrow_mut() {
            shard.takeovers_mut().connect_queue().end(if self.has_failed {
                Attempt::Failed
            } else {
                Attempt::Succeeded(self.began.elapsed())
            });
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotAdmitted {
    /// The node has no majority, or is still paused.
    NoQuorum,
    /// Earlier clients took all the time.
    Busy,
}

impl NotAdmitted {
    pub(crate) const fn cause(self) -> &'static str {
        match self {
            Self::NoQuorum => SESSION_UNREACHABLE,
            Self::Busy => "it waited behind other clients for `mqtt.connect_timeout`",
        }
    }
}

/// Waits until this node may begin or take a persistent session.
pub(crate) async fn admit(shard: &ShardHandle, until: Instant) -> Result<ConnectPermit, NotAdmitted> {
    let late = |_| Err(if current_service(shard).is_serving() { NotAdmitted::Busy } else { NotAdmitted::NoQuorum });
    timeout_at(until, await_permit(shard)).await.unwrap_or_else(late).inspect_err(|refusal| {
        shard.borrow().counters().count(match refusal {
            NotAdmitted::NoQuorum => Counter::NoQuorumRefused,
            NotAdmitted::Busy => Counter::BusyRefused,
        });
    })
}

async fn await_permit(shard: &ShardHandle) -> Result<ConnectPermit, NotAdmitted> {
    let (head, attempt_ended) = shard.borrow_no_clock().takeovers_mut().connect_queue().head_lock_and_notify();
    let _first = head.lock().await;
    loop {
        match current_service(shard) {
            Service::Refusing => return Err(NotAdmitted::NoQuorum),
            Service::Paused => sleep(POLL_INTERVAL).await,
            service if shard.borrow_no_clock().takeovers_mut().connect_queue().try_begin() => {
                let (began, is_replicated) = (Instant::now(), service.is_replicated());
                return Ok(ConnectPermit { shard: shard.clone(), began, is_replicated, has_failed: false });
            }
            _ => attempt_ended.notified().await,
        }
    }
}

fn current_service(shard: &ShardHandle) -> Service {
    let mut shard = shard.borrow_mut();
    shard.begin_turn();
    shard.service()
}
