//! One HTTP/1.1 connection on a stream of a bridge, for one request at a time. A pooling client would hide the stream,
//! whose progress the bridge measures.

use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// How long a connection is reused. A new connection picks up changes in DNS and in the credential files.
const MAX_AGE: Duration = Duration::from_secs(60);
/// How long an idle connection is reused. Keepalives end at a proxy, so a firewall behind it may forget the connection.
const MAX_IDLE: Duration = Duration::from_secs(15);
/// How long to wait until a reused connection is ready. Reconnecting is cheaper than draining a slow response body.
const READY_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) struct HttpConnection {
    sender: SendRequest<Full<Bytes>>,
    /// The tasks that drive the connection and discard bodies. Dropping the set cancels them.
    tasks: JoinSet<()>,
    opened: Instant,
    answered: Instant,
}

impl HttpConnection {
    pub(super) async fn from_stream(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> hyper::Result<Self> {
        let ((sender, driver), mut tasks) = (http1::handshake(TokioIo::new(stream)).await?, JoinSet::new());
        tasks.spawn(brokerd_base::boxed(async move { drop(driver.await) })); // the request reports an error
        Ok(Self { sender, tasks, opened: Instant::now(), answered: Instant::now() })
    }

    pub(super) async fn send(&mut self, request: Request<Full<Bytes>>) -> hyper::Result<Response<Incoming>> {
        let response = self.sender.send_request(request).await;
        self.answered = Instant::now();
        response
    }

    /// Reads up to `limit` bytes of a body in the background, so that the connection can be reused.
    pub(super) fn discard(&mut self, body: Incoming, limit: usize) {
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn(brokerd_base::boxed(async move {
            let mut body = Limited::new(body, limit);
            while let Some(Ok(_)) = body.frame().await {}
        }));
    }

    fn is_usable(&self) -> bool {
        self.opened.elapsed() < MAX_AGE && self.answered.elapsed() < MAX_IDLE && !self.sender.is_closed()
    }

    /// Whether the connection can take another request.
    pub(super) async fn is_ready(&mut self) -> bool {
        self.is_usable() && matches!(timeout(READY_TIMEOUT, self.sender.ready()).await, Ok(Ok(())))
    }
}
