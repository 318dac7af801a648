//! The queue of CONNECTs with persistent sessions in a cluster. Each step of a move has a deadline. If all clients of a
//! failed node moved at once, most would miss a deadline and start over.
//! docs/contributing/decisions/0043-queue-connects-in-a-reconnect-storm.md

use std::cell::RefMut;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::Service;
use tokio::time::{Instant, sleep, timeout_at};

use crate::worker::handle::ShardHandle;
use crate::worker::parts::client_log::SESSION_UNREACHABLE;
use crate::worker::parts::takeover::connect_queue::{Attempt, Lane};
use crate::worker::sessions::entry::{Entry, MoveState};

/// How often the first task in the queue checks whether the node serves again, or begins an attempt while all fail.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Delays a view change until it is dropped.
pub(crate) struct ConnectPermit {
    shard: ShardHandle,
    lane: Lane,
    began: Instant,
    pub(crate) is_replicated: bool,
    /// Whether another node or the store did not answer in time.
    pub(crate) has_failed: bool,
}

impl Drop for ConnectPermit {
    fn drop(&mut self) {
        // If the worker is being dropped, its state may be borrowed. Nobody waits then.
        if let Some(mut shard) = self.shard.try_borrow_mut() {
            shard.takeovers_mut().connect_queues().lane(self.lane).end(if self.has_failed {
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

/// The lane only decides whom a CONNECT waits for. If its session leaves meanwhile, it moves back as usual.
pub(crate) fn lane_of(shard: &ShardHandle, client_id: &str) -> Lane {
    let is_returning = |entry: &Entry| {
        let was_connected = entry.conn.is_some() || entry.history.last_connection().is_some();
        was_connected && entry.move_state == MoveState::Settled && !entry.is_departing
    };
    if shard.borrow().sessions().by_id(client_id).is_some_and(is_returning) { Lane::Returning } else { Lane::Other }
}

/// Waits until this node may begin or take a persistent session.
pub(crate) async fn admit(shard: &ShardHandle, lane: Lane, until: Instant) -> Result<ConnectPermit, NotAdmitted> {
    let late = |_| Err(if current_service(shard).is_serving() { NotAdmitted::Busy } else { NotAdmitted::NoQuorum });
    timeout_at(until, await_permit(shard, lane)).await.unwrap_or_else(late).inspect_err(|refusal| {
        shard.borrow().counters().inc(match refusal {
            NotAdmitted::NoQuorum => Counter::NoQuorumRefused,
            NotAdmitted::Busy => Counter::BusyRefused,
        });
    })
}

async fn await_permit(shard: &ShardHandle, lane: Lane) -> Result<ConnectPermit, NotAdmitted> {
    let queue = || RefMut::map(shard.borrow_no_clock(), |shard| shard.takeovers_mut().connect_queues().lane(lane));
    let (head, attempt_ended) = queue().head_lock_and_notify();
    let _first = head.lock().await;
    if queue().is_failing() && current_service(shard).is_serving() {
        sleep(POLL_INTERVAL).await;
    }
    loop {
        match current_service(shard) {
            Service::Refusing => return Err(NotAdmitted::NoQuorum),
            Service::Paused => {
                queue().forget_failures();
                sleep(POLL_INTERVAL).await;
            }
            service if queue().try_begin() => {
                let (began, is_replicated) = (Instant::now(), service.is_replicated());
                return Ok(ConnectPermit { shard: shard.clone(), lane, began, is_replicated, has_failed: false });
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
