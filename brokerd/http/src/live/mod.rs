//! The live view of the dashboard. One request to the cluster every two seconds serves all viewers, and there is none
//! without viewers. Slow readers miss updates.

mod rates;
mod snapshot;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use snapshot::Sampler;
use tokio::sync::{mpsc, watch};

use super::answer::{self, Answer, ApiError};
use super::call::Call;
use super::node::Node;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum duration of a stream. The browser then reconnects, and gets a renewed token if it is still logged in.
const MAX_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// Limit for open pages, because other requests need connections too.
const MAX_VIEWERS: usize = 32;

#[derive(Default)]
pub(super) struct LiveFeed {
    snapshots: watch::Sender<Bytes>,
    is_running: Mutex<bool>,
}

/// `GET /live`: server-sent events.
pub(super) async fn stream(node: &Arc<Node>, _: &Call) -> Result<Answer, ApiError> {
    let mut looks = node.live.snapshots.subscribe();
    if node.live.snapshots.receiver_count() > MAX_VIEWERS {
        let why = format!(
            "the limit of {MAX_VIEWERS} open pages is reached on this node: close one, or open the dashboard of another \
             node"
        );
        return Err(ApiError::unavailable("BUSY", why));
    }
    if !std::mem::replace(&mut *node.live.is_running.lock(), true) {
        tokio::spawn(brokerd_base::boxed(run_sampler(node.clone())));
    }
    let (events, body) = mpsc::channel::<Bytes>(1);
    tokio::spawn(brokerd_base::boxed(async move {
        let _ = events.send(Bytes::from_static(b"retry: 2000\n\n")).await;
        let pass_on = async {
            while looks.changed().await.is_ok() {
                let look = looks.borrow_and_update().clone();
                if events.send(look).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = pass_on => {}
            () = events.closed() => {}
            () = tokio::time::sleep(MAX_LIFETIME) => {}
        }
    }));
    Ok(answer::event_stream(body))
}

/// Collects snapshots while there are viewers.
async fn run_sampler(node: Arc<Node>) {
    let mut watch = Sampler::default();
    loop {
        let look = watch.sample(&node).await;
        let said = serde_json::to_string(&look).unwrap_or_default();
        node.live.snapshots.send_replace(format!("data: {said}\n\n").into());
        // The first snapshot has no rates, so follow up soon.
        let pause = if watch.has_rates() { POLL_INTERVAL } else { POLL_INTERVAL / 4 };
        tokio::time::sleep(pause).await;
        let mut is_running = node.live.is_running.lock();
        if node.live.snapshots.receiver_count() == 0 {
            *is_running = false;
            return;
        }
    }
}
