//! Sets up the layers below MQTT (PROXY header, TLS, WebSocket) and reads the first packet, without decoding it.

use std::io::ErrorKind;
use std::net::SocketAddr;

use brokerd_base::metrics::Counter;
use mqtt::codec;
use tungstenite::http::HeaderMap;

use crate::listener::Connected;
use crate::transport::proxy::Header;
use crate::transport::{RefusedUpgrade, StdSocket, Transport, proxy};
use crate::worker::connect::handshake::limits_before_connack;
use crate::worker::connect::linger::close_without_session;
use crate::worker::connect::reader::{PacketReader, ReadError};
use crate::worker::connect::tls::run_handshake;
use crate::worker::connect::{admission, forwarded};
use crate::worker::handle::ShardHandle;
use crate::worker::parts::client_log::{ClientInfo, limit_texts};
use crate::worker::parts::intake::PreConnectMemory;

/// Sets up each layer on top of the previous one. Bytes that one layer read too far are passed to the next.
///
/// # Errors
/// Returns the reason for the refusal, or `None` if the client disconnected.
pub(crate) async fn set_up_layers(
    shard: &ShardHandle,
    socket: StdSocket,
    connected: &mut Connected,
    mut pre_connect_memory: PreConnectMemory,
) -> Result<(Transport, PacketReader), Option<String>> {
    let listener = connected.through().clone();
    let mut transport = Transport::plain(socket).map_err(|error| Some(error.to_string()))?;
    let mut early = Vec::new();
    if listener.has_proxy_protocol() {
        early = read_proxy_header(shard, &transport, connected).await?;
    }
    if let Some(config) = listener.tls() {
        admission::check_address(shard, connected)?;
        let secured = transport.secured(config, std::mem::take(&mut early));
        transport = secured.map_err(|error| Some(error.to_string()))?;
        if let Err(why) = run_handshake(shard, &transport, &listener, &mut pre_connect_memory).await {
            close_without_session(shard, transport); // after the alert with the reason
            if let Some(why) = why.as_ref().filter(|why| why.kind() == ErrorKind::PermissionDenied) {
                shard.borrow().log().report_bad_certificate(connected, why);
            }
            return Err(why.map(|why| format!("TLS handshake: {why}")));
        }
    }
    if let Some(path) = listener.path() {
        transport = upgrade_to_websocket(shard, transport, connected, path, std::mem::take(&mut early)).await?;
    }
    let mut greeting = PacketReader::new(&early, pre_connect_memory);
    let limits = limits_before_connack(shard, connected);
    let read = greeting.read(shard, &transport, None, &limits, |_| Ok(())).await.map(drop);
    let why = match read {
        Ok(()) => return Ok((transport, greeting)),
        Err(ReadError::Closed) => return Err(None),
        Err(ReadError::Transport(error)) => error.to_string(),
        Err(ReadError::Protocol(violation)) => {
            let shard = shard.borrow();
            shard.counters().inc(Counter::ProtocolErrors);
            let settings = &shard.shared().settings;
            let limit = limit_texts::packet_limit(violation, greeting.rest(), None, &limits, settings, &listener);
            if let Some(limit) = &limit {
                shard.log().report_limit(ClientInfo::from_address(&listener, connected.peer()), limit);
            }
            match greeting.rest() {
                [0x16, 3, ..] => format!("{violation}: the client uses TLS, but this listener does not"),
                [b'G', b'E', b'T', b' ', ..] => {
                    format!("{violation}: the client uses HTTP: connect WebSocket clients to a ws or wss listener")
                }
                _ => limit.map_or_else(|| violation.to_string(), |limit| format!("{violation}: {limit}")),
            }
        }
    };
    close_without_session(shard, transport); // without an answer, because the peer is not an MQTT client [MQTT-3.1.0-1]
    Err(Some(why))
}

/// Answers the HTTP request, and takes the client's address from a trusted proxy.
async fn upgrade_to_websocket(
    shard: &ShardHandle,
    transport: Transport,
    connected: &mut Connected,
    path: &str,
    early: Vec<u8>,
) -> Result<Transport, Option<String>> {
    let listener = connected.through().clone();
    // WebSocket messages are not buffered and may contain many packets, so only the protocol's maximum applies.
    // MQTT itself refuses oversized packets.
    let most = codec::MAX_PACKET_LEN as u64;
    let pages = listener.pages(shard.borrow().policy().has_users());
    let adopt_address = |headers: &HeaderMap| {
        if let Some(proxies) = &listener.config.http_proxies {
            let peer = connected.peer();
            let address = forwarded::client_address(proxies, peer.ip(), headers)?;
            connected.set_peer(SocketAddr::new(address, peer.port()));
        }
        Ok(())
    };
    let upgraded = transport.upgraded_if(path, pages, most, early, adopt_address).await;
    upgraded.map_err(|refused| {
        shard.borrow().counters().inc(Counter::WebSocketRefused);
        let RefusedUpgrade { transport, why } = refused?;
        close_without_session(shard, transport);
        Some(format!("WebSocket upgrade: {why}"))
    })
}

/// Reads the PROXY protocol header and adopts the client's address from it. Returns the bytes after the header.
async fn read_proxy_header(
    shard: &ShardHandle,
    transport: &Transport,
    connected: &mut Connected,
) -> Result<Vec<u8>, Option<String>> {
    let refused = |why: &str| {
        shard.borrow().counters().inc(Counter::ProxyRefused);
        Err(Some(format!("PROXY protocol: {why}")))
    };
    if !connected.through().trusts(connected.peer().ip()) {
        return refused("its address is not in `proxy_protocol_from` of the listener");
    }
    let mut bytes = Vec::new();
    loop {
        let length = bytes.len();
        bytes.resize(length + 512, 0);
        let read = transport.read(&mut bytes[length..]).await.map_err(|_| None)?;
        bytes.truncate(length + read);
        match proxy::parse(&bytes) {
            // A load balancer only checked whether the port is open.
            Ok(None) if read == 0 && bytes.is_empty() => return Err(None),
            Ok(None) if read == 0 => return refused("the connection ended within the header"),
            Ok(None) => {}
            Ok(Some((length, Header::Client(source)))) => {
                connected.set_peer(source.unwrap_or(connected.peer()));
                return Ok(bytes.split_off(length));
            }
            Err(malformed) => return refused(&malformed.to_string()),
        }
    }
}
