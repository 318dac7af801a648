//! What a caller was allowed at the start of a request. Streams and downloads last longer, so they check it again before
//! each piece that they send.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use brokerd_base::time::wall_millis;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::HeaderMap;
use hyper::body::{Body as _, Frame, SizeHint};
use hyper::header::{AUTHORIZATION, HeaderValue};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Interval, MissedTickBehavior};

use super::answer::{Answer, ApiError, Body};
use super::gate::Caller;
use super::node::Node;

/// How soon a stream that has nothing to send is closed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The most bytes that are sent after one check.
const CHUNK_SIZE: usize = 16 << 10;

pub(super) struct Grant {
    node: Arc<Node>,
    caller: Caller,
    authorization: Option<HeaderValue>,
}

impl Grant {
    pub(super) fn new(node: &Arc<Node>, caller: Caller, headers: &HeaderMap) -> Self {
        Self { node: node.clone(), caller, authorization: headers.get(AUTHORIZATION).cloned() }
    }

    fn is_valid(&self) -> bool {
        self.node.gate.is_unchanged(&self.caller, self.authorization.as_ref(), wall_millis())
    }

    pub(super) fn check(&self) -> Result<(), ApiError> {
        if self.is_valid() {
            return Ok(());
        }
        let why = "the login or the key has ended, or got another role, during the request: log in again";
        Err(ApiError::unauthorized("TOKEN_TIME_OUT", why))
    }

    /// Makes the body of the answer end with the grant.
    pub(super) fn guard(self, answer: Answer) -> Result<Answer, ApiError> {
        self.check()?;
        if answer.body().size_hint().exact().is_some_and(|size| size <= CHUNK_SIZE as u64) {
            return Ok(answer);
        }
        Ok(answer.map(|body| GuardedBody { grant: self, body, rest: Bytes::new(), timer: poll_timer() }.boxed()))
    }

    /// Passes bytes in both directions, until either side closes or the grant ends.
    pub(super) async fn relay(self, browser: impl AsyncRead + AsyncWrite, worker: impl AsyncRead + AsyncWrite) {
        let (mut from_browser, mut to_browser) = tokio::io::split(browser);
        let (mut from_worker, mut to_worker) = tokio::io::split(worker);
        let ended = async {
            let mut timer = poll_timer();
            while self.is_valid() {
                timer.tick().await;
            }
        };
        tokio::select! {
            _ = self.copy(&mut from_browser, &mut to_worker) => {}
            _ = self.copy(&mut from_worker, &mut to_browser) => {}
            () = ended => {}
        }
    }

    async fn copy(
        &self,
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
    ) -> std::io::Result<()> {
        let mut chunk = vec![0; CHUNK_SIZE];
        loop {
            let size = from.read(&mut chunk).await?;
            if size == 0 || !self.is_valid() {
                return to.shutdown().await;
            }
            to.write_all(&chunk[..size]).await?;
            to.flush().await?;
        }
    }
}

fn poll_timer() -> Interval {
    let mut timer = tokio::time::interval(POLL_INTERVAL);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}

/// A download that ends early is shorter than its `Content-Length`, so its client reports an error.
struct GuardedBody {
    grant: Grant,
    body: Body,
    /// The part of the last frame that is not sent yet.
    rest: Bytes,
    timer: Interval,
}

impl hyper::body::Body for GuardedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        while self.timer.poll_tick(context).is_ready() {} // wakes an idle stream for its next check
        if !self.grant.is_valid() {
            return Poll::Ready(None);
        }
        if self.rest.is_empty() {
            let Some(Ok(frame)) = ready!(Pin::new(&mut self.body).poll_frame(context)) else {
                return Poll::Ready(None);
            };
            self.rest = frame.into_data().unwrap_or_default(); // no answer has trailers
        }
        let size = self.rest.len().min(CHUNK_SIZE);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(size)))))
    }

    fn size_hint(&self) -> SizeHint {
        let unread = self.body.size_hint().exact();
        unread.map(|unread| SizeHint::with_exact(unread + self.rest.len() as u64)).unwrap_or_default()
    }
}
