//! MQTT over WebSocket for the dashboard, at the address of the API. A worker handles the bytes like those of any
//! client. Permissions depend on the MQTT user, and the client has the address of the browser.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use brokerd_admin::grpc::Need;
use brokerd_base::time::wall_millis;
use brokerd_config::Config;
use brokerd_engine::listener::{Clients, Listener};
use brokerd_engine::transport::StdSocket;
use http_body_util::{BodyExt, Empty};
use hyper::header::{CONNECTION, HeaderName, UPGRADE};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::answer::{Answer, ApiError};
use super::gate::{AuthMethod, is_same_origin};
use super::grant::Grant;
use super::node::Node;
use super::serve::{authorize, client_ip};

pub(super) const PATH: &str = "/mqtt";
const MAX_CLIENTS: usize = 16;
/// Limit for a worker's answer to the upgrade, in bytes.
const MAX_HEAD_SIZE: usize = 4096;

/// The listener of these clients. Its authentication settings follow the configured listeners.
#[derive(Clone)]
pub(super) struct TestListener(Arc<Mutex<Arc<Listener>>>);

impl TestListener {
    pub(super) fn new(config: &Config) -> Self {
        let listener = Listener::inside("dashboard", PATH, MAX_CLIENTS, allows_anonymous(config), config.auth.asked());
        Self(Arc::new(Mutex::new(listener)))
    }

    pub(super) fn reconfigure(&self, config: &Config) {
        let mut listener = self.0.lock();
        *listener = listener.with_logins(allows_anonymous(config), config.auth.asked());
    }
}

fn allows_anonymous(config: &Config) -> bool {
    config.listeners.iter().any(|(_, listener)| listener.allow_anonymous)
}

/// Accepts a page whose user may publish and read payloads anyway.
pub(super) async fn open<B>(mut request: Request<B>, from: SocketAddr, node: &Arc<Node>) -> Result<Answer, ApiError> {
    let caller = authorize(Need::Operate, node.gate.caller(request.method(), request.headers(), wall_millis())?)?;
    // Browsers let any page open a WebSocket, and send the cookie along.
    if caller.auth_method == AuthMethod::Cookie && !is_same_origin(request.headers()) {
        let why = "only the dashboard can open this with a cookie";
        return Err(ApiError::new(StatusCode::FORBIDDEN, "FOREIGN_ORIGIN", why));
    }
    let is_upgrade =
        header_text(&request, "upgrade").is_some() && header_text(&request, "sec-websocket-version") == Some("13");
    let Some(key) = header_text(&request, "sec-websocket-key").filter(|_| is_upgrade) else {
        let why = "this path needs a WebSocket upgrade for MQTT, version 13";
        return Err(ApiError::new(StatusCode::UPGRADE_REQUIRED, "BAD_REQUEST", why));
    };
    let failed = |error: std::io::Error| ApiError::unavailable("BUSY", error.to_string());
    let ip = client_ip(from, request.headers(), node.gate.config.behind_proxy);
    let busy = || ApiError::unavailable("BUSY", format!("all {MAX_CLIENTS} test connections are in use"));
    let connected = node.tryout.0.lock().let_in(SocketAddr::new(ip, from.port())).ok_or_else(busy)?;
    let (ours, theirs) = std::os::unix::net::UnixStream::pair().map_err(failed)?;
    ours.set_nonblocking(true).and_then(|()| theirs.set_nonblocking(true)).map_err(failed)?;
    node.workers.accept(StdSocket::Unix(theirs), connected, None);
    let mut ours = UnixStream::from_std(ours).map_err(failed)?;
    let answer = handshake(&mut ours, key).await.map_err(failed)?;
    let grant = Grant::new(node, caller, request.headers());
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(brokerd_base::boxed(async move {
        if let Ok(browser) = upgrade.await {
            grant.relay(TokioIo::new(browser), ours).await;
        }
    }));
    Ok(answer)
}

fn header_text<'r, B>(request: &'r Request<B>, name: &str) -> Option<&'r str> {
    request.headers().get(name)?.to_str().ok()
}

/// Opens the WebSocket at the worker, and passes its answer to the browser.
async fn handshake(worker: &mut UnixStream, key: &str) -> std::io::Result<Answer> {
    let host = Ipv4Addr::LOCALHOST;
    let request = format!(
        "GET {PATH} HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Protocol: mqtt\r\nSec-WebSocket-Key: {key}\r\n\r\n"
    );
    worker.write_all(request.as_bytes()).await?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_HEAD_SIZE {
        head.push(worker.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let mut answer = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
    if !head.starts_with("HTTP/1.1 101") {
        return Err(std::io::Error::other("the worker accepts no clients"));
    }
    for (name, value) in head.lines().filter_map(|line| line.split_once(':')) {
        let name = name.to_ascii_lowercase();
        if name.starts_with("sec-websocket-") {
            answer = answer.header(name, value.trim());
        }
    }
    let answer = answer.header(UPGRADE, "websocket").header(CONNECTION, HeaderName::from_static("upgrade").as_str());
    answer.body(Empty::new().boxed()).map_err(std::io::Error::other)
}
