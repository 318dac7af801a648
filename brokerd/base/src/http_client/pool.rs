//! Keeps connections to one service, and pauses between failed attempts to connect.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, Response};
use parking_lot::Mutex;
use reqwest::Client;
use store::backoff::Backoff;
use tokio::time::Instant;
use tower::layer::layer_fn;
use tower::{BoxError, Service, ServiceExt, service_fn};

use super::{HttpError, HttpRequest, HttpService};
use crate::registry::Boxed;

/// How long connections are reused. New ones pick up changes in DNS.
const MAX_AGE: Duration = Duration::from_secs(60);
/// How long an idle connection is reused. Keepalives end at a proxy, so a firewall behind it may forget the connection.
const MAX_IDLE: Duration = Duration::from_secs(15);
/// After this many requests in a row have ended without a response, the pool probes the service itself.
const MAX_UNANSWERED: u32 = 3;

/// No connection was tried, because the last one failed for this reason.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Paused(String);

pub struct HttpPool {
    service: Arc<HttpService>,
    max_idle: usize,
    /// The owner of the idle connections, and when it was made.
    client: Mutex<Option<(Client, Instant)>>,
    backoff: Arc<Backoff>,
    unanswered: AtomicU32,
}

impl HttpPool {
    #[must_use]
    pub fn new(service: HttpService, max_idle: usize) -> Self {
        let (client, backoff, unanswered) = Default::default();
        Self { service: Arc::new(service), max_idle, client, backoff, unanswered }
    }

    /// If the connection breaks, the request is repeated on a new one, so the service may see it twice.
    #[inline(never)]
    pub fn send(&self, request: HttpRequest) -> Boxed<'_, Result<Response<Bytes>, HttpError>> {
        Box::pin(async move {
            let mut answer = self.service.send_with(&self.client()?, request.clone()).await;
            if let Err(HttpError::Unanswered(_) | HttpError::Incomplete(_)) = answer {
                // The service may have closed or forgotten the idle connections.
                answer = self.service.send_with(&self.new_client(0)?, request).await;
            }
            match &answer {
                Ok(_) => {
                    self.backoff.note_answer();
                    self.unanswered.store(0, Relaxed);
                }
                Err(error @ HttpError::Unanswered(_)) if self.unanswered.fetch_add(1, Relaxed) >= MAX_UNANSWERED => {
                    self.probe(error).await;
                }
                Err(_) => {}
            }
            answer
        })
    }

    /// One client's values may break connections, and must not lock out the other clients. So a request without client
    /// values decides whether the service is down.
    async fn probe(&self, error: &HttpError) {
        let neutral = HttpRequest { method: Method::OPTIONS, path: "/".into(), ..HttpRequest::default() };
        match self.service.send(neutral).await {
            Err(HttpError::Unsent(_) | HttpError::Unanswered(_)) => self.backoff.fail(&error.to_string()),
            _ => self.unanswered.store(0, Relaxed),
        }
    }

    fn client(&self) -> Result<Client, HttpError> {
        let mut current = self.client.lock();
        match &*current {
            Some((client, made)) if made.elapsed() < MAX_AGE => Ok(client.clone()),
            _ => Ok(current.insert((self.new_client(self.max_idle)?, Instant::now())).0.clone()),
        }
    }

    fn new_client(&self, max_idle: usize) -> Result<Client, HttpError> {
        let shared = (self.service.clone(), self.backoff.clone());
        let layer = layer_fn(move |connector| {
            let shared = shared.clone();
            service_fn(move |target| connect(shared.clone(), Clone::clone(&connector), target))
        });
        self.service.client(max_idle, |builder| builder.pool_idle_timeout(MAX_IDLE).connector_layer(layer))
    }

    /// Ends the backoff, so that a new connection can be opened at once.
    pub fn end_backoff(&self) {
        self.backoff.end_pause();
    }

    /// Closes the idle connections. Call this if the service does not answer, because it may have moved.
    pub fn close(&self) {
        *self.client.lock() = None;
    }
}

async fn connect<C: Service<T, Error = BoxError>, T>(
    (service, backoff): (Arc<HttpService>, Arc<Backoff>),
    connector: C,
    target: T,
) -> Result<C::Response, BoxError> {
    let attempt = backoff.attempt().await.map_err(Paused)?;
    let connected = connector.oneshot(target).await;
    match &connected {
        Ok(_) => attempt.succeed(),
        Err(error) => attempt.fail(&service.describe_connect(&**error), None),
    }
    connected
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::task::JoinSet;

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

    fn pool(base: String, max_idle: usize) -> HttpPool {
        let keys = files::tls::Keys::TLS_CA;
        HttpPool::new(HttpService { base, tls: None, keys, max_response: 100, is_guarded: true }, max_idle)
    }

    async fn get(pool: &HttpPool) -> Result<Bytes, HttpError> {
        pool.send(HttpRequest { path: "/".into(), ..HttpRequest::default() }).await.map(Response::into_body)
    }

    #[tokio::test]
    async fn broken_http_connection_is_replaced() {
        let (url, connections, _serving) = mock_service(10).await;
        let kept = pool(url, 4);
        for question in 0..25 {
            assert_eq!(&*get(&kept).await.unwrap(), b"hi", "question {question}");
        }
        assert_eq!(connections.load(Ordering::Relaxed), 5, "three kept connections, and one for each repeat");
        kept.close();
        get(&kept).await.unwrap();
        assert_eq!(connections.load(Ordering::Relaxed), 6);
    }

    #[tokio::test]
    async fn pool_limits_idle_connections() {
        let (url, connections, _serving) = mock_service(10).await;
        let kept = pool(url, 2);
        for _ in 0..2 {
            let (one, two, three) = tokio::join!(get(&kept), get(&kept), get(&kept));
            assert!(one.is_ok() && two.is_ok() && three.is_ok());
        }
        assert_eq!(connections.load(Ordering::Relaxed), 4);
    }
}
