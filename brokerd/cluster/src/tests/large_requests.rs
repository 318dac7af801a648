//! Long requests and answers on a control link.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::Boxed;
use bytes::Bytes;
use proto::peer::Call;

use super::super::{AskError, RequestHandler};
use super::node::{Node, connect};
use crate::links::frames::MAX_BODY;
use crate::links::long_bodies::MAX_LONG_BODY;

/// The answer is this many bytes longer than the request.
struct PaddingHandler(usize);

impl RequestHandler for PaddingHandler {
    fn answer(&self, call: Call) -> Boxed<'_, Option<Bytes>> {
        let Call::Raft(question) = call else { unreachable!() };
        Box::pin(std::future::ready(Some(vec![0; question.len() + self.0].into())))
    }
}

struct EchoHandler;

impl RequestHandler for EchoHandler {
    fn answer(&self, call: Call) -> Boxed<'_, Option<Bytes>> {
        let Call::Raft(question) = call else { unreachable!() };
        Box::pin(std::future::ready(Some(question)))
    }
}

#[tokio::test]
async fn long_request_and_answer_travel_in_parts() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    b.core.handlers.write().handoff = Some(Arc::new(EchoHandler));
    let pattern: Vec<u8> = (0..251).collect();
    let body = Bytes::from(pattern.repeat(MAX_BODY / pattern.len() + 1));
    let answer = a.peer(&b).pending_requests.request("b", Call::Raft(body.clone()), Duration::from_secs(20)).await;
    assert_eq!(answer.map(|answer| answer == body), Ok(true));
    assert_eq!((a.count("cluster.link.lost"), b.count("cluster.link.lost")), (0, 0));
}

#[tokio::test]
async fn too_long_request_is_refused_and_link_survives() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    b.core.handlers.write().handoff = Some(Arc::new(PaddingHandler(10)));
    let peer = a.peer(&b);
    let ask = async |length: usize| {
        let answer =
            peer.pending_requests.request("b", Call::Raft(vec![0; length].into()), Duration::from_secs(20)).await;
        answer.map(|answer| answer.len())
    };
    assert_eq!(ask(MAX_BODY - 10).await, Ok(MAX_BODY), "the longest answer in one frame");
    assert_eq!(ask(MAX_LONG_BODY + 1).await, Err(AskError::TooLong("b".to_owned())));
    assert_eq!(ask(0).await, Ok(10));
    assert_eq!((a.count("cluster.link.lost"), b.count("cluster.link.lost")), (0, 0));
}

#[tokio::test]
async fn requests_after_a_large_request_are_sent() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    b.core.handlers.write().handoff = Some(Arc::new(PaddingHandler(1)));
    let peer = a.peer(&b);
    let ask = async |length: usize| {
        let answer =
            peer.pending_requests.request("b", Call::Raft(vec![0; length].into()), Duration::from_secs(20)).await;
        answer.map(|answer| answer.len() - 1)
    };
    assert_eq!(tokio::join!(biased; ask(1 << 20), ask(1), ask(2)), (Ok(1 << 20), Ok(1), Ok(2)));
}
