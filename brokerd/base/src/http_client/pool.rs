use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use files::tls::Keys;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::{Method, Request, Response, header};
use parking_lot::Mutex;
use store::backoff::Backoff;
use tokio::io::{AsyncRead, AsyncWrite};

use super::Connection;

/// A connection is closed after this time, even if it is idle. No request on it may wait longer.
const MAX_LIFETIME: Duration = Duration::from_secs(150);
/// After this many new connections in a row have ended without a response, the pool probes the service itself.
const MAX_UNANSWERED: u32 = 3;

pub(super) struct PooledConnection {
    connection: Connection,
    keys: Keys,
    has_answered: bool,
}

fn describe_error(error: &hyper::Error, keys: Keys) -> String {
    let cause = std::error::Error::source(error);
    let alert = cause.and_then(|cause| keys.explain_alert(cause.downcast_ref()?));
    format!("the connection broke: {}", alert.unwrap_or_else(|| cause.unwrap_or(error).to_string()))
}

impl PooledConnection {
    pub(super) async fn handshake<S>(stream: S, keys: Keys) -> Result<Self, String>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let connection =
            Connection::from_stream(stream, MAX_LIFETIME).await.map_err(|error| describe_error(&error, keys))?;
        Ok(Self { connection, keys, has_answered: false })
    }

    /// Sends one request. `largest` limits the response, in bytes.
    pub(super) async fn send_request(
        &mut self,
        request: Request<Full<Bytes>>,
        largest: usize,
    ) -> Result<Response<Bytes>, String> {
        let response = self.connection.send(request).await.map_err(|error| describe_error(&error, self.keys))?;
        self.has_answered = true;
        let (head, body) = response.into_parts();
        match Limited::new(body, largest).collect().await {
            Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
            // A long error page is still a refusal.
            Err(_) if !head.status.is_success() => Ok(Response::from_parts(head, Bytes::new())),
            Err(error) if error.is::<http_body_util::LengthLimitError>() => Err(super::TOO_LARGE.into()),
            Err(error) => Err(format!("its answer: {error}")),
        }
    }
}

/// A pool of idle connections to one service: see [`super::HttpRequest::kept`].
pub struct HttpPool {
    idle: Mutex<Vec<PooledConnection>>,
    max_idle: usize,
    backoff: Backoff,
    unanswered: AtomicU32,
}

impl HttpPool {
    #[must_use]
    pub const fn new(max_idle: usize) -> Self {
        Self { idle: Mutex::new(Vec::new()), max_idle, backoff: Backoff::new(), unanswered: AtomicU32::new(0) }
    }

    /// Sends a request on an idle connection, or else on one from `open`.
    pub(super) async fn send_request<F: Future<Output = Result<PooledConnection, String>>>(
        &self,
        request: Request<Full<Bytes>>,
        largest: usize,
        open: impl Fn() -> F,
    ) -> Result<Response<Bytes>, String> {
        if let Some(mut known) = self.take().await {
            match known.send_request(request.clone(), largest).await {
                Ok(answer) => {
                    self.put(known);
                    return Ok(answer);
                }
                Err(why) if why == super::TOO_LARGE => return Err(why),
                Err(_) => {} // the service may have closed the idle connection
            }
        }
        let (attempt, opened) = (self.backoff.attempt().await?, open().await);
        match &opened {
            Ok(_) => attempt.succeed(),
            Err(why) => attempt.fail(why, None),
        }
        let (mut new, host) = (opened?, request.headers().get(header::HOST).cloned());
        let answer = new.send_request(request, largest).await;
        match &answer {
            Ok(_) => self.put(new),
            Err(why) if !new.has_answered && self.unanswered.fetch_add(1, Relaxed) >= MAX_UNANSWERED => {
                // One client's values may break connections, and must not lock out the other clients. So a request
                // without client values tests the service.
                let mut neutral = Request::new(Full::default());
                *neutral.method_mut() = Method::OPTIONS;
                neutral.headers_mut().extend(host.map(|host| (header::HOST, host)));
                let mut other = open().await?;
                let _ = other.send_request(neutral, largest).await; // any answer will do
                if other.has_answered { self.unanswered.store(0, Relaxed) } else { self.backoff.fail(why) }
            }
            Err(_) => {}
        }
        answer
    }

    /// Ends the backoff, so that a new connection can be opened at once.
    pub fn end_backoff(&self) {
        self.backoff.end_pause();
    }

    /// Takes the most recently used connection, so that surplus connections expire.
    async fn take(&self) -> Option<PooledConnection> {
        loop {
            let mut last = self.idle.lock().pop()?;
            if last.connection.is_ready().await {
                return Some(last);
            }
        }
    }

    fn put(&self, one: PooledConnection) {
        self.backoff.note_answer();
        self.unanswered.store(0, Relaxed);
        let mut idle = self.idle.lock();
        idle.retain(|open| open.connection.is_usable());
        if idle.len() < self.max_idle {
            idle.push(one);
        }
    }

    /// Closes the idle connections. Call this if the service does not answer, because it may have moved.
    pub fn close(&self) {
        self.idle.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::task::JoinSet;

    use super::super::{HttpRequest, send};
    use super::*;

    /// Answers this many requests on each connection, and closes it at the next one. Counts the connections.
    async fn mock_service(answers: usize) -> (String, Arc<AtomicUsize>, JoinSet<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (count, mut serving) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
        let counted = count.clone();
        serving.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                counted.fetch_add(1, Ordering::Relaxed);
                connections.spawn(async move {
                    for _ in 0..answers {
                        let mut request = Vec::new();
                        while !request.ends_with(b"\r\n\r\n") {
                            if stream.read_buf(&mut request).await.unwrap_or(0) == 0 {
                                return;
                            }
                        }
                        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi").await.unwrap();
                    }
                    let _ = stream.read_u8().await;
                });
            }
        });
        (url, count, serving)
    }

    async fn get(url: &str, kept: &HttpPool) -> Result<Bytes, String> {
        send(HttpRequest { base: url, path: "/", kept: Some(kept), ..HttpRequest::default() })
            .await
            .map(|(_, body)| body)
    }

    #[tokio::test]
    async fn broken_http_connection_is_replaced() {
        let (url, connections, _serving) = mock_service(10).await;
        let kept = HttpPool::new(4);
        for question in 0..25 {
            assert_eq!(&*get(&url, &kept).await.unwrap(), b"hi", "question {question}");
        }
        assert_eq!(connections.load(Ordering::Relaxed), 3);
        kept.close();
        get(&url, &kept).await.unwrap();
        assert_eq!(connections.load(Ordering::Relaxed), 4);
    }

    #[tokio::test]
    async fn pool_limits_idle_connections() {
        let (url, connections, _serving) = mock_service(10).await;
        let kept = HttpPool::new(2);
        for _ in 0..2 {
            let (one, two, three) = tokio::join!(get(&url, &kept), get(&url, &kept), get(&url, &kept));
            assert!(one.is_ok() && two.is_ok() && three.is_ok());
            assert_eq!(kept.idle.lock().len(), 2);
        }
        assert_eq!(connections.load(Ordering::Relaxed), 4);
    }
}
