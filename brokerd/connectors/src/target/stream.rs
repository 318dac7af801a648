//! Opens the layers of a connection: TCP, the tunnel of a proxy, TLS and WebSocket.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bridge::Failure;
use brokerd_config::{Bridge, BridgeAddress};
use platform::tcp::WatchedStream;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;

use super::credentials::{AGENT_NAME, header_map};
use super::{head, tls, websocket};

/// The delay between attempts to connect to the addresses of one name (RFC 8305, 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// With little unsent data in the kernel, an accepted write means that a slow connection makes progress.
const MAX_UNSENT: u32 = 32 << 10;

/// Reads and writes are cancel-safe. TLS and WebSocket buffer a few KiB, so a writer must flush.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

pub(crate) async fn open_stream(bridge: &Bridge, address: &BridgeAddress) -> Result<Box<dyn Stream>, Failure> {
    if let Some(connecting) = platform::simulation::with(|machine| machine.connect_to_target()) {
        return Ok(Box::new(connecting.await.map_err(|error| Failure::later(error.to_string()))?));
    }
    let trust = tls::client_config(bridge, address).await?;
    let tcp = match &bridge.proxy {
        Some((host, port)) => tunnel(host, *port, address).await?,
        None => connect(&address.host, address.port).await?,
    };
    let stream = match trust {
        Some(trust) => Box::pin(tls::handshake(tcp, trust, bridge, address)).await?,
        None => Box::new(tcp),
    };
    match &address.websocket {
        Some(path) => Box::pin(websocket::upgrade(stream, bridge, address, path)).await,
        None => Ok(stream),
    }
}

pub(super) async fn connect(host: &str, port: u16) -> Result<WatchedStream, Failure> {
    let connecting = async {
        let addresses = lookup_host((host, port)).await?.collect();
        let stream = connect_first(addresses).await?;
        stream.set_nodelay(true)?;
        // Some sandboxes lack this option. Only the measure of progress is coarser there.
        let _ = SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT);
        WatchedStream::new(stream)
    };
    let failed = |error: io::Error| Failure::later(format!("cannot connect to {host} port {port}: {error}"));
    connecting.await.map_err(failed)
}

/// The proxy resolves the name of the address, because this machine may be unable to.
async fn tunnel(host: &str, port: u16, address: &BridgeAddress) -> Result<WatchedStream, Failure> {
    let connected = connect(host, port).await;
    let mut stream = connected.map_err(|failure| Failure::later(format!("the proxy: {failure}")))?;
    let target = format!("{}:{}", address.bracketed_host(), address.port);
    let headers = header_map(&[("host", &*target), ("user-agent", AGENT_NAME)])?;
    let proxy = format!("the proxy {host} port {port}");
    let answer = head::send_request(&mut stream, "CONNECT", &target, &headers).await;
    let status = answer.map_err(|error| Failure::later(format!("{proxy}: {error}")))?.status();
    let why = format!("{proxy} answers {status} to CONNECT {target}");
    match status.as_u16() {
        200..=299 => Ok(stream),
        403 | 405 | 407 => Err(Failure::misconfigured(format!("{why}: let the proxy allow this without a login"))),
        _ => Err(Failure::later(why)),
    }
}

/// Connects to the first address that answers.
async fn connect_first(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut tries = JoinSet::new(); // dropping it cancels the slower ones
    for (address, at) in addresses.into_iter().zip(0..) {
        tries.spawn(brokerd_base::boxed(async move {
            tokio::time::sleep(ATTEMPT_DELAY * at).await;
            TcpStream::connect(address).await
        }));
    }
    let mut last = io::Error::other("the name has no address");
    while let Some(tried) = tries.join_next().await {
        match tried.map_err(io::Error::other).flatten() {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use socket2::{Domain, Socket, Type};

    use super::*;

    #[tokio::test]
    async fn connect_skips_unresponsive_addresses() {
        let bound = || {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
            let address = socket.local_addr().unwrap().as_socket().unwrap();
            (socket, address)
        };
        // The kernel does not answer for a listener with a full backlog.
        let ((full, silent), (_not_listening, closed), (listening, open)) = (bound(), bound(), bound());
        full.listen(0).unwrap();
        listening.listen(1).unwrap();
        let _first = TcpStream::connect(silent).await.unwrap();
        let connecting = tokio::time::timeout(Duration::from_secs(60), connect_first(vec![silent, closed, open]));
        assert_eq!(connecting.await.unwrap().unwrap().peer_addr().unwrap(), open);
        assert_eq!(connect_first(vec![closed]).await.unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    }
}
