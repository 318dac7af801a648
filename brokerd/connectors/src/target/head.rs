//! An HTTP request without a body, after which the connection carries another protocol.

use std::io;

use brokerd_config::BridgeAddress;
use hyper::{HeaderMap, Response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Stream;

const MAX_HEAD_SIZE: usize = 32 << 10;
const PROTOCOL: &[u8] = b"HTTP/1.";

/// The value of the header `Host`.
pub(super) fn host(address: &BridgeAddress) -> String {
    let (host, usual) = (address.bracketed_host(), if address.has_tls { 443 } else { 80 });
    if address.port == usual { host } else { format!("{host}:{}", address.port) }
}

pub(super) async fn send_request(
    stream: &mut dyn Stream,
    method: &str,
    target: &str,
    headers: &HeaderMap,
) -> io::Result<Response<()>> {
    let mut request = format!("{method} {target} HTTP/1.1\r\n").into_bytes();
    for (name, value) in headers {
        request.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    stream.write_all(&request).await?;
    stream.flush().await?;
    read_response_head(stream).await
}

/// Reads single bytes, because the bytes after the head belong to the next protocol.
async fn read_response_head(stream: &mut dyn Stream) -> io::Result<Response<()>> {
    let not_http = || io::Error::other("the answer is not HTTP: check the scheme and the port");
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        head.push(stream.read_u8().await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other("the connection closed before an HTTP answer"),
            _ => error,
        })?);
        if head.len() > MAX_HEAD_SIZE || !(head.starts_with(PROTOCOL) || PROTOCOL.starts_with(&head)) {
            return Err(not_http());
        }
    }
    let mut headers = vec![httparse::EMPTY_HEADER; head.split(|byte| *byte == b'\n').count()];
    let (mut parsed, mut parser) = (httparse::Response::new(&mut headers), httparse::ParserConfig::default());
    parser.allow_multiple_spaces_in_response_status_delimiters(true).ignore_invalid_headers_in_responses(true);
    parser.parse_response(&mut parsed, &head).map_err(|_| not_http())?;
    let response = Response::builder().status(parsed.code.unwrap_or_default());
    let response = parsed.headers.iter().fold(response, |it, header| it.header(header.name, header.value));
    response.body(()).map_err(|_| not_http())
}
