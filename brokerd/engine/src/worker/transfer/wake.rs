//! Admits clients with queued messages as fast as the store records their deliveries. If thousands connected at once,
//! their changes would fill the store's queue, and every publisher would wait behind them.
//! docs/contributing/decisions/0057-bulk-work-for-sleeping-devices-is-paced.md

use std::time::Duration;

use brokerd_base::metrics::Counter;
use mqtt::session::Negotiated;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::worker::handle::ShardHandle;
use crate::worker::parts::takeover::connect_queue::MAX_WAKING_MESSAGES;
use crate::worker::transfer::queue::NotAdmitted;

/// The next clients go on after this time at the latest. So a long queue or a distant database holds up nobody.
const MAX_TURN: Duration = Duration::from_millis(50);

/// Lets the next clients in when it is dropped.
pub(crate) struct WakePermit {
    _ended: oneshot::Sender<()>,
}

impl WakePermit {
    /// Waits for the commit of the client's first deliveries.
    pub(crate) async fn hold_until_committed(self, shard: &ShardHandle) {
        let committed = shard.borrow_mut().when_committed();
        let _ = timeout(MAX_TURN, committed).await;
    }
}

/// A client without stored messages on this node does not wait, and needs no permit.
pub(crate) async fn admit(
    shard: &ShardHandle,
    negotiated: &Negotiated,
    until: Instant,
) -> Result<Option<WakePermit>, NotAdmitted> {
    let queued = {
        let shard = shard.borrow();
        let stored = shard.sessions().by_id(&negotiated.client_id).filter(|entry| entry.sid().is_some());
        stored.filter(|_| !negotiated.clean_start).map_or(0, |entry| entry.session.depths().2)
    };
    if queued == 0 {
        return Ok(None);
    }
    // The client's in-flight limit paces the rest of a long queue.
    let messages = queued.min(MAX_WAKING_MESSAGES / 4) as u32;
    let waking = shard.borrow_no_clock().takeovers_mut().connect_queues().waking();
    let Ok(Ok(permit)) = timeout_at(until, waking.acquire_many_owned(messages)).await else {
        shard.borrow().counters().inc(Counter::BusyRefused);
        return Err(NotAdmitted::Busy);
    };
    let (ended_tx, ended_rx) = oneshot::channel();
    drop(tokio::task::spawn_local(async move {
        let _ = timeout(MAX_TURN, ended_rx).await;
        drop(permit);
    }));
    Ok(Some(WakePermit { _ended: ended_tx }))
}
