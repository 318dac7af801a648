//! Connections and requests of the API, with limits for their number, size and time.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brokerd_admin::grpc::Need;
use brokerd_base::sockets::Sockets;
use brokerd_base::time::wall_millis;
use brokerd_engine::listener::Service;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper::header::{HOST, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, StatusCode, Version};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::answer::{Answer, ApiError};
use super::call::{self, Call};
use super::gate::Caller;
use super::grant::Grant;
use super::node::Node;
use super::{NodeCell, api, audit, files, routes, test_client};

/// Limit for connections. Further ones are closed at once.
const MAX_CONNECTIONS: usize = 64;
/// Limit for the request line and the headers, in bytes. A client id in a path can have 64 KiB, with three characters
/// for each byte.
const MAX_HEAD_SIZE: usize = 256 * 1024;
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_STREAMS: u32 = 16;
/// Vanished clients are detected after twice this time.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
const MAX_BODY_SIZE: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failed accept, most likely for lack of file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) async fn run(sockets: Sockets, tls: Option<Arc<Service>>, stage: Arc<NodeCell>, stop: CancellationToken) {
    let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = tokio::task::JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = sockets.accept() => accepted,
        };
        let Ok((stream, from)) = accepted else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let Ok(place) = places.clone().try_acquire_owned() else { continue };
        let (stage, tls) = (stage.clone(), tls.as_ref().map(|tls| tls.config()));
        connections.spawn(brokerd_base::boxed(async move {
            let _ = stream.set_nodelay(true);
            match tls {
                Some(tls) => serve_tls(stream, tls, from, stage).await,
                None => connection(stream, false, from, stage).await,
            }
            drop(place);
        }));
    }
}

/// Serves a client after its TLS handshake. With HTTP/2, a page needs only one connection.
async fn serve_tls(stream: TcpStream, tls: Arc<ServerConfig>, from: SocketAddr, stage: Arc<NodeCell>) {
    let greeting = TlsAcceptor::from(tls).accept(stream);
    let Ok(Ok(stream)) = tokio::time::timeout(HEAD_TIMEOUT, greeting).await else { return };
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    connection(stream, is_http2, from, stage).await;
}

async fn connection<S>(stream: S, is_http2: bool, from: SocketAddr, stage: Arc<NodeCell>)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let service = service_fn(move |request| {
        let stage = stage.clone();
        async move { Ok::<_, Infallible>(answer(request, from, &stage).await) }
    });
    if is_http2 {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.timer(TokioTimer::new()).max_concurrent_streams(MAX_STREAMS).max_header_list_size(MAX_HEAD_SIZE as u32);
        builder.keep_alive_interval(Some(KEEP_ALIVE)).keep_alive_timeout(KEEP_ALIVE);
        let _ = builder.serve_connection(TokioIo::new(stream), service).await;
        return;
    }
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(MAX_HEAD_SIZE);
    // A client that disconnects or does not speak HTTP gets no answer.
    let _ = builder.serve_connection(TokioIo::new(stream), service).with_upgrades().await;
}

async fn answer(mut request: Request<Incoming>, from: SocketAddr, stage: &NodeCell) -> Answer {
    // HTTP/2 sends the host as `:authority`.
    let authority = request.uri().authority().and_then(|authority| HeaderValue::from_str(authority.as_str()).ok());
    if let (Some(host), false) = (authority, request.headers().contains_key(HOST)) {
        request.headers_mut().insert(HOST, host);
    }
    let has_no_body = request.method() == Method::HEAD && request.version() == Version::HTTP_2;
    let starting = || ApiError::unavailable("NOT_READY", "the node is starting");
    let answer = match stage.get() {
        Some(node) => handle(request, from, node).await.unwrap_or_else(|refusal| refusal.to_response()),
        None => starting().to_response(),
    };
    // hyper omits the body itself in HTTP/1.
    if has_no_body { answer.map(|_| Empty::new().boxed()) } else { answer }
}

/// Checks the caller's permissions before it reads the body, so that unauthenticated clients cannot fill the memory.
async fn handle(request: Request<Incoming>, from: SocketAddr, node: &Arc<Node>) -> Result<Answer, ApiError> {
    if request.uri().path() == test_client::PATH {
        return test_client::open(request, from, node).await;
    }
    let (head, body) = request.into_parts();
    if let Some(file) = files::find(&head.method, head.uri.path()) {
        node.gate.check_host(&head.headers)?;
        return Ok(file.answer(&head.headers));
    }
    let (route, parts) = routes::find(&head.method, head.uri.path())?;
    let caller = match route.operation.need() {
        Need::Nothing => None,
        _ => Some(authorize(route.operation.need(), node.gate.caller(&head.method, &head.headers, wall_millis())?)?),
    };
    let grant = caller.clone().map(|caller| Grant::new(node, caller, &head.headers));
    let query = call::parse_query(head.uri.query())?;
    route.check_params(&query)?;
    let body = read_body(body).await?;
    grant.as_ref().map(Grant::check).transpose()?; // the caller decides when the body ends
    let from = client_ip(from, &head.headers, node.gate.config.behind_proxy);
    let call = Call { parts, query, headers: head.headers, body, caller, from };
    let answer = if audit::is_change(route, &call) {
        audit::run_change(node.clone(), route, call, head.uri.path().to_owned()).await?
    } else {
        let mut answer = (route.run)(node, &call).await?;
        grant.as_ref().map(Grant::check).transpose()?; // a login that has ended meanwhile must not be renewed
        api::renew(node, &call, &mut answer);
        answer
    };
    // The caller learns the result of a change even if that has ended its own login. A trial of a rule shows payloads.
    match grant {
        Some(grant) if route.method == Method::GET || route.path == "/rule_try" => grant.guard(answer),
        _ => Ok(answer),
    }
}

pub(super) fn authorize(need: Need, caller: Option<Caller>) -> Result<Caller, ApiError> {
    let Some(caller) = caller else {
        let why = "log in with an API key (Basic) or a token of POST /api/v5/login (Bearer)";
        return Err(ApiError::unauthorized("AUTHORIZATION_HEADER_ERROR", why));
    };
    if caller.role.may(need) {
        return Ok(caller);
    }
    let why =
        format!("`{}` has the role {}, which does not permit this", call::excerpt(&caller.name), caller.role.name());
    Err(ApiError::new(StatusCode::FORBIDDEN, "UNAUTHORIZED_ROLE", why))
}

async fn read_body(body: Incoming) -> Result<Bytes, ApiError> {
    match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, MAX_BODY_SIZE).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) => {
            let why = format!("cannot read the body: {error}; the limit is 1 MiB");
            Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "BAD_REQUEST", why))
        }
        Err(_) => Err(ApiError::new(StatusCode::REQUEST_TIMEOUT, "BAD_REQUEST", "timed out waiting for the body")),
    }
}

/// The address of the caller. Behind a proxy, only the last forwarded address is reliable, because the proxy added it.
pub(super) fn client_ip(from: SocketAddr, headers: &HeaderMap, is_behind_proxy: bool) -> std::net::IpAddr {
    // HAProxy adds a line of its own, and other proxies extend the caller's line.
    let forwarded = headers.get_all("x-forwarded-for").iter().next_back().filter(|_| is_behind_proxy);
    let last = forwarded.and_then(|value| value.to_str().ok()).and_then(|value| value.rsplit(',').next());
    last.and_then(|address| address.trim().parse().ok()).unwrap_or_else(|| from.ip()).to_canonical()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caller_cannot_forge_its_forwarded_address() {
        let (proxy, mut headers) = (SocketAddr::from(([127, 0, 0, 1], 1)), HeaderMap::new());
        headers.append("x-forwarded-for", HeaderValue::from_static("127.0.0.2, 127.0.0.3"));
        assert_eq!(client_ip(proxy, &headers, true).to_string(), "127.0.0.3");
        headers.append("x-forwarded-for", HeaderValue::from_static("127.0.0.4"));
        assert_eq!(client_ip(proxy, &headers, true).to_string(), "127.0.0.4");
        assert_eq!(client_ip(proxy, &headers, false), proxy.ip());
    }
}
