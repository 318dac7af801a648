//! The live view of the dashboard. One request to the cluster every two seconds serves all viewers, and there is none
//! without viewers. Slow readers miss updates.

mod look;
mod rates;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::StatusCode;
use hyper::body::Frame;
use look::Watch;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use super::answer::{self, Answer, Refusal};
use super::call::Call;
use super::node::Node;

const EVERY: Duration = Duration::from_secs(2);
/// The maximum duration of a stream. The browser then reconnects, and gets a renewed token if it is still logged in.
const LIFE: Duration = Duration::from_secs(15 * 60);
/// Limit for open pages, because other requests need connections too.
const VIEWERS: usize = 32;

pub(super) struct Live {
    looks: watch::Sender<Bytes>,
    is_running: Mutex<bool>,
}

impl Default for Live {
    fn default() -> Self {
        Self { looks: watch::Sender::new(Bytes::new()), is_running: Mutex::new(false) }
    }
}

/// `GET /live`: server-sent events.
pub(super) async fn stream(node: &Arc<Node>, _: &Call) -> Result<Answer, Refusal> {
    let mut looks = node.live.looks.subscribe();
    if node.live.looks.receiver_count() > VIEWERS {
        let why = format!(
            "the limit of {VIEWERS} open pages is reached on this node: close one, or open the dashboard of another \
             node"
        );
        return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "BUSY", why));
    }
    if !std::mem::replace(&mut *node.live.is_running.lock(), true) {
        tokio::spawn(brokerd_base::boxed(look_on(node.clone())));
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
            () = tokio::time::sleep(LIFE) => {}
        }
    }));
    let body = StreamBody::new(ReceiverStream::new(body).map(|event| Ok(Frame::data(event))));
    Ok(answer::with_body(StatusCode::OK, "text/event-stream", BodyExt::boxed(body)))
}

/// Collects snapshots while there are viewers.
async fn look_on(node: Arc<Node>) {
    let mut watch = Watch::default();
    loop {
        let look = watch.look(&node).await;
        let said = serde_json::to_string(&look).unwrap_or_default();
        node.live.looks.send_replace(format!("data: {said}\n\n").into());
        // The first snapshot has no rates, so follow up soon.
        let pause = if watch.has_rates() { EVERY } else { EVERY / 4 };
        tokio::time::sleep(pause).await;
        let mut is_running = node.live.is_running.lock();
        if node.live.looks.receiver_count() == 0 {
            *is_running = false;
            return;
        }
    }
}
