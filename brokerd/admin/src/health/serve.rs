//! The HTTP server, limited to 64 connections of a minute each, and to request heads of 8 KiB within 5 seconds. Never
//! reads a body.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::sockets::Sockets;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use super::{Phase, Shared, prometheus};

/// Limit for connections. Further ones are closed at once.
const MAX_CONNECTIONS: usize = 64;
/// Limit for the request line and the headers, in bytes.
const MAX_HEAD_SIZE: usize = 8 * 1024;
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// A scraper reconnects after this time.
const MAX_LIFETIME: Duration = Duration::from_secs(60);
/// The pause after a failed accept, most likely for lack of file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) async fn run(sockets: Sockets, phase: Shared) {
    let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = tokio::task::JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok((stream, _)) = sockets.accept().await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let Ok(place) = places.clone().try_acquire_owned() else { continue };
        let phase = phase.clone();
        connections.spawn(brokerd_base::boxed(async move {
            let _ = tokio::time::timeout(MAX_LIFETIME, connection(stream, phase)).await;
            drop(place);
        }));
    }
}

async fn connection(stream: TcpStream, phase: Shared) {
    let service = service_fn(move |request| {
        let phase = phase.read().clone();
        async move { Ok::<_, Infallible>(answer(&request, phase).await) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(MAX_HEAD_SIZE);
    // A client that disconnects or does not speak HTTP gets no answer.
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}

async fn answer(request: &Request<Incoming>, phase: Phase) -> Response<Full<Bytes>> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "GET or HEAD\n".into());
        response.headers_mut().insert(ALLOW, hyper::header::HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    match (request.uri().path(), phase) {
        ("/livez", _) => text(StatusCode::OK, "alive\n".into()),
        ("/readyz" | "/metrics", Phase::NotReady(why)) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
        ("/readyz", Phase::Serving(subject)) => match subject.why_not_ready() {
            None => text(StatusCode::OK, "ready\n".into()),
            Some(why) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
        },
        ("/metrics", Phase::Serving(subject)) => {
            let mut page = prometheus::render(&subject.figures().await, &subject.histograms(), &subject.named());
            prometheus::write_named(&mut page, "tenant", &subject.of_tenants().await);
            let mut response = text(StatusCode::OK, page);
            let format = hyper::header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
            response.headers_mut().insert(CONTENT_TYPE, format);
            response
        }
        _ => text(StatusCode::NOT_FOUND, "/livez, /readyz or /metrics\n".into()),
    }
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let plain = hyper::header::HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, plain);
    response
}
