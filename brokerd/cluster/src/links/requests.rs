//! Open requests to one peer, at most 256. Each ends with its answer, its deadline or its link. Never retries, because
//! the peer may have executed the request.

use std::time::Duration;

use brokerd_base::legacy::Form;
use brokerd_base::{LogLimit, legacy};
use bytes::Bytes;
use parking_lot::Mutex;
use platform::hash::HashMap;
use proto::peer::frame::Body;
use proto::peer::{Call, Request, Response};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use super::frames::MAX_BODY;
use super::long_bodies::{self, MAX_LONG_BODY, Offer, Offers};
use super::storm;
use crate::AskError;

/// The limit for open requests to a peer, and for requests from a peer in progress here.
pub(crate) const MAX_IN_FLIGHT: usize = 256;

pub(super) struct EncodedCall {
    kind: u32,
    body: Bytes,
    may_wait: bool,
}

#[derive(Debug, Default)]
pub(crate) struct PendingRequests {
    state: Mutex<State>,
    too_long: LogLimit,
    pub(crate) offers: Offers,
    /// Ends the wait of the link's writer during a storm.
    pub(crate) urgent: Notify,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    waiting: HashMap<u64, oneshot::Sender<Response>>,
    link: Option<mpsc::Sender<Body>>,
    opened_at: Option<Instant>,
    /// What the peer on this link reads.
    form: Form,
}

impl State {
    fn sent_ms(&self) -> u64 {
        self.opened_at
            .map_or(0, |since| u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX).saturating_add(1))
    }
}

impl PendingRequests {
    /// The form of the current or last link.
    pub(crate) fn form(&self) -> Form {
        self.state.lock().form
    }

    /// Registers a new control link. Requests on the previous link remain unanswered.
    pub(crate) fn connect(&self, link: mpsc::Sender<Body>, form: Form) {
        let mut open = self.state.lock();
        open.waiting.clear();
        (open.link, open.form) = (Some(link), form);
        open.opened_at = Some(Instant::now());
    }

    pub(crate) fn disconnect(&self) {
        let mut open = self.state.lock();
        open.waiting.clear();
        open.link = None;
    }

    /// Milliseconds since this link was opened, from which the peer computes lateness. 0 without a link.
    pub(crate) fn sent_ms(&self) -> u64 {
        self.state.lock().sent_ms()
    }

    pub(crate) fn try_send(&self, body: Body) -> bool {
        let is_sent = self.state.lock().link.as_ref().is_some_and(|link| link.try_send(body).is_ok());
        self.urgent.notify_one();
        is_sent
    }

    /// Whether a request or an answer is short enough to send. A peer closes both links on a frame that is too long,
    /// and a retry would close them again.
    pub(crate) fn fits(&self, node: &str, bytes: usize) -> bool {
        let fits = bytes <= MAX_LONG_BODY;
        if !fits && let Some(count) = self.too_long.record() {
            tracing::error!(count, peer = node, bytes, "dropped a request or an answer that is too long for a link");
        }
        fits
    }

    pub(crate) async fn request(&self, node: &str, call: Call, deadline: Duration) -> Result<Bytes, AskError> {
        let (silent, declined) = (|| AskError::Silent(node.to_owned()), || AskError::Declined(node.to_owned()));
        let (mut request, answer) = self.encode(call);
        if !self.fits(node, request.body.len()) {
            return Err(AskError::TooLong(node.to_owned()));
        }
        let mut offer = None;
        if request.body.len() > MAX_BODY {
            let long = offer.insert(self.offers.add(request.kind, request.body).ok_or_else(silent)?).reference();
            request = self.encode(Call::Long(long)).0;
        }
        let body = match self.exchange(node, request, deadline, offer).await? {
            Response { declined: true, .. } => return Err(declined()),
            Response { refused: true, .. } => return Err(silent()),
            Response { long: Some(long), .. } => {
                Box::pin(long_bodies::fetch(self, node, long, deadline)).await.ok_or_else(silent)?
            }
            Response { body, .. } => body,
        };
        answer.decode(body).ok_or_else(declined)
    }

    pub(super) fn encode(&self, call: Call) -> (EncodedCall, legacy::AnswerForm) {
        let (may_wait, form) = (storm::may_wait(&call), self.state.lock().form);
        let (kind, body, answer) = legacy::encode_call(call, form);
        (EncodedCall { kind, body, may_wait }, answer)
    }

    /// Sends one frame, and waits for its response. The deadline begins again while the peer fetches `offer`.
    pub(super) async fn exchange(
        &self,
        node: &str,
        EncodedCall { kind, body, may_wait }: EncodedCall,
        deadline: Duration,
        offer: Option<Offer>,
    ) -> Result<Response, AskError> {
        let silent = || AskError::Silent(node.to_owned());
        let (answer_tx, mut answer_rx) = oneshot::channel();
        let id = {
            let mut open = self.state.lock();
            let link = open.link.clone().ok_or_else(|| AskError::NotUp(node.to_owned()))?;
            if open.waiting.len() >= MAX_IN_FLIGHT {
                return Err(silent());
            }
            open.next += 1;
            let (id, deadline_ms) = (open.next, u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX));
            let sent_ms = open.sent_ms();
            let request = Body::Request(Request { id, legacy_kind: kind, deadline_ms, body, sent_ms });
            link.try_send(request).map_err(|_| silent())?;
            open.waiting.insert(id, answer_tx);
            if storm::is_urgent(may_wait, &link) {
                self.urgent.notify_one();
            }
            id
        };
        let _forget = RequestGuard(self, id);
        loop {
            match tokio::time::timeout(deadline, &mut answer_rx).await {
                Ok(response) => return response.map_err(|_| silent()),
                Err(_) if offer.as_ref().is_some_and(Offer::has_progressed) => {}
                Err(_) => return Err(silent()),
            }
        }
    }

    /// Delivers a response to its request. Drops it if the caller has stopped waiting.
    pub(crate) fn on_response(&self, response: Response) {
        let waiting = self.state.lock().waiting.remove(&response.id);
        if let Some(answer_tx) = waiting {
            answer_tx.send(legacy::upgrade_response(response)).ok();
        }
    }
}

/// Removes a request when its wait ends, also when it is cancelled.
struct RequestGuard<'a>(&'a PendingRequests, u64);

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().waiting.remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    #[tokio::test]
    async fn request_ends_with_response_or_lost_link() {
        let (pending_requests, (link_tx, mut link_rx)) = (PendingRequests::default(), mpsc::channel(4));
        let none = pending_requests.request("b", Call::BacklogStored(true), TIMEOUT).await;
        assert_eq!(none, Err(AskError::NotUp("b".to_owned())));
        pending_requests.connect(link_tx, Form::Typed);
        let peer = async {
            let Some(Body::Request(request)) = link_rx.recv().await else { panic!("no question") };
            pending_requests.on_response(Response { id: request.id, body: "ho".into(), ..Response::default() });
        };
        let (answer, ()) = tokio::join!(pending_requests.request("b", Call::Roster("hi".into()), TIMEOUT), peer);
        assert_eq!(answer, Ok("ho".into()));
        let lost = async {
            link_rx.recv().await.unwrap();
            pending_requests.disconnect();
        };
        let (answer, ()) = tokio::join!(pending_requests.request("b", Call::Roster("hi".into()), TIMEOUT), lost);
        assert_eq!(answer, Err(AskError::Silent("b".to_owned())));
    }

    #[tokio::test]
    async fn pending_requests_are_bounded() {
        let (pending_requests, (link_tx, _link_rx)) = (PendingRequests::default(), mpsc::channel(2 * MAX_IN_FLIGHT));
        pending_requests.connect(link_tx, Form::Typed);
        let mut waiting: Vec<_> = (0..MAX_IN_FLIGHT)
            .map(|_| Box::pin(pending_requests.request("b", Call::BacklogStored(true), TIMEOUT)))
            .collect();
        for ask in &mut waiting {
            assert!(poll_once(ask.as_mut()).await.is_none());
        }
        assert!(pending_requests.request("b", Call::BacklogStored(true), TIMEOUT).await.is_err());
        drop(waiting);
        assert!(pending_requests.state.lock().waiting.is_empty());
    }

    async fn poll_once<F: Future>(mut future: std::pin::Pin<&mut F>) -> Option<F::Output> {
        std::future::poll_fn(|cx| match future.as_mut().poll(cx) {
            std::task::Poll::Ready(output) => std::task::Poll::Ready(Some(output)),
            std::task::Poll::Pending => std::task::Poll::Ready(None),
        })
        .await
    }
}
