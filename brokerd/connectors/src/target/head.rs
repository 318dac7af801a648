//! An HTTP request without a body, after which the connection carries another protocol.

use std::io;

use brokerd_config::BridgeAddress;
use hyper::{HeaderMap, StatusCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Stream;

const MAX_HEAD: usize = 32 << 10;
const PROTOCOL: &[u8] = b"HTTP/1.";

pub(super) struct Head {
    pub(super) status: StatusCode,
    text: String,
}

impl Head {
    pub(super) fn header(&self, wanted: &str) -> Option<&str> {
        let mut headers = self.text.lines().skip(1).filter_map(|line| line.split_once(':'));
        headers.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.trim())
    }
}

/// The value of the header `Host`.
pub(super) fn host(address: &BridgeAddress) -> String {
    let (host, usual) = (address.bracketed_host(), if address.has_tls { 443 } else { 80 });
    if address.port == usual { host } else { format!("{host}:{}", address.port) }
}

pub(super) async fn exchange(
    stream: &mut dyn Stream,
    method: &str,
    target: &str,
    headers: &HeaderMap,
) -> io::Result<Head> {
    let mut request = format!("{method} {target} HTTP/1.1\r\n").into_bytes();
    for (name, value) in headers {
        request.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    stream.write_all(&request).await?;
    stream.flush().await?;
    read(stream).await
}

/// Reads single bytes, because the bytes after the head belong to the next protocol.
async fn read(stream: &mut dyn Stream) -> io::Result<Head> {
    let not_http = || io::Error::other("the answer is not HTTP: check the scheme and the port");
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        head.push(stream.read_u8().await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other("the connection closed before an HTTP answer"),
            _ => error,
        })?);
        if head.len() > MAX_HEAD || !(head.starts_with(PROTOCOL) || PROTOCOL.starts_with(&head)) {
            return Err(not_http());
        }
    }
    let text = String::from_utf8_lossy(&head).into_owned();
    let status = text.split_ascii_whitespace().nth(1).and_then(|code| code.parse().ok()).ok_or_else(not_http)?;
    Ok(Head { status, text })
}
