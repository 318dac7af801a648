//! The opening handshake of a WebSocket client (RFC 6455, 4.1).

mod frames;

use bridge::{Failure, Kind};
use brokerd_config::{Bridge, BridgeAddress};
use frames::WebSocket;
use hyper::StatusCode;
use tungstenite::handshake::client::generate_key;
use tungstenite::handshake::derive_accept_key;

use super::credentials::{header_map, headers};
use super::{Stream, head, http};

pub(super) async fn upgrade(
    mut stream: Box<dyn Stream>,
    bridge: &Bridge,
    address: &BridgeAddress,
    path: &str,
) -> Result<Box<dyn Stream>, Failure> {
    let (key, host) = (generate_key(), head::host(address));
    let mut request = headers(bridge, &[("host", &host), ("sec-websocket-protocol", "mqtt")]).await?;
    request.extend(header_map(&[
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", &key),
    ])?);
    let failed = |kind, why: &str| Failure::new(kind, format!("WebSocket to {}: {why}", address.shown()));
    let answer = head::send_request(&mut *stream, "GET", path, &request).await;
    let answer = answer.map_err(|error| failed(Kind::Later(None), &error.to_string()))?;
    let header = |name| answer.headers().get(name)?.to_str().ok();
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(match http::classify_status(answer.status(), header("retry-after")) {
            Err(Failure { kind: kind @ Kind::Later(_), why }) => failed(kind, &why),
            Err(Failure { why, .. }) if answer.status().is_server_error() => failed(Kind::Later(None), &why),
            Err(Failure { why, .. }) if answer.status().is_redirection() => failed(Kind::Misconfigured, &why),
            _ => {
                let why = format!("the server answers {}: check the path and the headers", answer.status());
                failed(Kind::Misconfigured, &why)
            }
        });
    }
    if header("sec-websocket-accept") != Some(&derive_accept_key(key.as_bytes())) {
        return Err(failed(Kind::Misconfigured, "the answer has no valid Sec-WebSocket-Accept: check the address"));
    }
    Ok(Box::new(WebSocket::new(stream)))
}
