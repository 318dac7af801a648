//! Requests that were delayed in transit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use brokerd_base::registry::Boxed;
use bytes::Bytes;
use proto::peer::frame::Body;
use proto::peer::{Call, Link, Probe, Request};

use super::super::RequestHandler;
use super::node::Node;
use crate::peering::handshake;

/// Counts its answers.
#[derive(Default)]
struct Echo(AtomicUsize);

impl RequestHandler for Echo {
    fn answer(&self, call: Call) -> Boxed<'_, Option<Bytes>> {
        let Call::Raft(question) = call else { unreachable!() };
        self.0.fetch_add(1, Ordering::Relaxed);
        Box::pin(std::future::ready(Some(question)))
    }
}

fn body() -> Bytes {
    prost::Message::encode_to_vec(&proto::peer::RequestBody { call: Some(Call::Raft("who".into())) }).into()
}

#[tokio::test]
async fn late_request_is_ignored() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    a.core.handlers.write().handoff = Some(Arc::new(Echo::default()));
    let mut link = handshake::dial(&b.core, a.address, Link::Control, 1).await.unwrap();
    let stamp = b.core.parts.clock.now();
    link.writer.push(stamp, Body::Probe(Probe { id: 1, sent_ms: 60_000 })).unwrap();
    // The first request took ten seconds longer than the probe, the second one as long, and the third one second longer.
    for (id, sent_ms) in [(1, 50_000), (2, 60_000), (3, 59_000)] {
        let request = Request { id, legacy_kind: 0, deadline_ms: 5_000, body: body(), sent_ms };
        link.writer.push(stamp, Body::Request(request)).unwrap();
    }
    link.writer.flush().await.unwrap();
    let mut answers = Vec::new();
    while answers.len() < 3 {
        let frame = link.reader.next().await.unwrap().unwrap();
        if let Some(Body::Response(response)) = frame.body {
            answers.push((response.id, response.refused));
        }
    }
    answers.sort_unstable();
    assert_eq!(answers, [(1, true), (2, false), (3, false)]);
}

/// A node that was suspended finds requests whose deadlines have not passed, and behind them the end of their link.
#[tokio::test]
async fn delayed_request_on_closed_link_is_ignored() {
    let (a, b, echo) = (Node::start("a").await, Node::start("b").await, Arc::new(Echo::default()));
    a.core.handlers.write().handoff = Some(echo.clone());
    let mut link = handshake::dial(&b.core, a.address, Link::Control, 1).await.unwrap();
    tokio::time::pause();
    for (id, sent_ms) in [(1, 60_000), (2, 59_000)] {
        let request = Request { id, legacy_kind: 0, deadline_ms: 5_000, body: body(), sent_ms };
        link.writer.push(b.core.parts.clock.now(), Body::Request(request)).unwrap();
    }
    link.writer.flush().await.unwrap();
    // Paused time stands still while this task is busy.
    for _ in (0..1_000_000).take_while(|_| echo.0.load(Ordering::Relaxed) == 0) {
        tokio::task::yield_now().await;
    }
    drop(link);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(echo.0.load(Ordering::Relaxed), 1, "only the punctual one");
}
