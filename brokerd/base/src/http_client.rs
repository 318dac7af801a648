//! Sends HTTP/1.1 requests, with or without TLS, to configured services. Each request has its own connection, unless
//! the caller passes a [`HttpPool`]. The client follows no redirects, and limits the size of a response. The caller
//! sets a deadline.

mod connection;
mod pool;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

pub use connection::Connection;
use files::tls::{self, Keys};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode, Uri};
use platform::tcp::WatchedStream;
pub use pool::HttpPool;
use pool::PooledConnection;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

/// The error for a response that exceeds [`HttpRequest::largest`].
pub const TOO_LARGE: &str = "its answer: length limit exceeded";

/// Kubernetes needs about 1 MiB to describe a thousand endpoints.
const MAX_RESPONSE_SIZE: usize = 4 << 20;
/// For files with a password or a token.
const MAX_FILE_SIZE: u64 = 1 << 20;
/// The delay between attempts to connect to the addresses of one name (RFC 8305, 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Most clouds serve instance metadata, with its secrets, in 169.254.0.0/16. These are the other addresses: AWS over
/// IPv6, Alibaba, Azure, Oracle.
const METADATA_ADDRESSES: [IpAddr; 4] = [
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
];

#[derive(Default)]
pub struct HttpRequest<'a> {
    /// `scheme://host:port`
    pub base: &'a str,
    pub ca_file: Option<&'a Path>,
    /// This node's own certificate and key, if the service requires them.
    pub own: Option<&'a (PathBuf, PathBuf)>,
    /// The part after `base`, from its first `/` on.
    pub path: &'a str,
    /// The value of the header `Authorization`.
    pub authorization: Option<String>,
    /// Sends POST with this body, and GET without one.
    pub body: Option<Value>,
    /// Like `body`, but already encoded.
    pub json: Option<Bytes>,
    /// Overrides the method that the body implies.
    pub method: Option<Method>,
    /// Further headers. They replace those of the same name.
    pub headers: HeaderMap,
    /// A cached result of [`trust`]. It replaces the certificate and key files.
    pub trust: Option<Arc<ClientConfig>>,
    /// The maximum size of the response, in bytes. 0 means 4 MiB.
    pub largest: usize,
    /// Whether the name may only resolve to addresses that `is_allowed_address` accepts.
    pub is_guarded: bool,
    /// A pool of connections to reuse. If a reused connection has broken, the request is repeated on a new one, so the
    /// service may see it twice. Failed connection attempts back off.
    pub kept: Option<&'a HttpPool>,
}

/// Whether an authentication service can have this address. Refuses the metadata services of clouds, and addresses that
/// do not belong to a single machine.
#[must_use]
pub(crate) fn is_allowed_address(address: IpAddr) -> bool {
    // A NAT64 address (RFC 6052) ends with the IPv4 address.
    let address = match address.to_canonical() {
        IpAddr::V6(ip) if ip.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
            let [.., a, b, c, d] = ip.octets();
            IpAddr::from([a, b, c, d])
        }
        other => other,
    };
    let is_local = match address {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !is_local && !address.is_unspecified() && !address.is_multicast() && !METADATA_ADDRESSES.contains(&address)
}

#[derive(Debug)]
pub struct HttpError {
    pub status: Option<StatusCode>,
    pub why: String,
}

impl From<String> for HttpError {
    fn from(why: String) -> Self {
        Self { status: None, why }
    }
}

impl From<HttpError> for String {
    fn from(trouble: HttpError) -> Self {
        trouble.why
    }
}

/// Sends the request, and returns the JSON body of a successful response.
pub async fn fetch_json(question: HttpRequest<'_>) -> Result<Value, HttpError> {
    let (status, body) = send(question).await?;
    let answer: Result<Value, _> = serde_json::from_slice(&body);
    if status.is_success() {
        return answer.map_err(|error| format!("its answer is not JSON: {error}").into());
    }
    // Both etcd and Kubernetes describe the error in `message`.
    let message = answer.ok().and_then(|answer| answer["message"].as_str().map(escape_for_log));
    let why = format!("{status}{}", message.map(|message| format!(": {message}")).unwrap_or_default());
    Err(HttpError { status: Some(status), why })
}

/// Sends the request, and returns the response, whatever its status.
// Without the box, each crate that awaits this would compile hyper's client again.
#[inline(never)]
pub fn send(question: HttpRequest<'_>) -> Pin<Box<dyn Future<Output = Result<StatusAndBody, String>> + Send + '_>> {
    Box::pin(async { fetch(question).await.map(|response| (response.status(), response.into_body())) })
}

/// Like [`send`], but the response has its headers.
#[inline(never)]
pub fn fetch(question: HttpRequest<'_>) -> Pin<Box<dyn Future<Output = Result<Response<Bytes>, String>> + Send + '_>> {
    Box::pin(send_request(question))
}

type StatusAndBody = (StatusCode, Bytes);

async fn send_request(question: HttpRequest<'_>) -> Result<Response<Bytes>, String> {
    let uri: Uri = question.base.parse().map_err(|error| format!("invalid URL: {error}"))?;
    let authority = uri.authority().ok_or_else(|| "is no URL".to_owned())?.clone();
    let request = build_request(&question, authority.as_str())?;
    let largest = if question.largest == 0 { MAX_RESPONSE_SIZE } else { question.largest };
    let open = || Box::pin(open(&question, &uri, authority.host().trim_matches(['[', ']'])));
    match question.kept {
        Some(kept) => kept.send_request(request, largest, open).await,
        None => open().await?.send_request(request, largest).await,
    }
}

async fn open(question: &HttpRequest<'_>, uri: &Uri, host: &str) -> Result<PooledConnection, String> {
    let keys = match (question.ca_file, question.kept) {
        (Some(_), _) => Keys::new("ca_file"),
        (None, Some(_)) => Keys::TLS_CA.with_certificate(), // a backend
        (None, None) => Keys::TLS_CA,
    };
    let is_secure = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
    let stream = async {
        let found = tokio::net::lookup_host((host, port)).await?;
        // Connect to the checked addresses, because a second look-up could return others.
        let (may, may_not): (Vec<_>, Vec<_>) =
            found.partition(|it| !question.is_guarded || is_allowed_address(it.ip()));
        if let ([], [first, ..]) = (&may[..], &may_not[..]) {
            return Err(std::io::Error::other(format!("{} is not the address of a service", first.ip())));
        }
        WatchedStream::new(connect(may).await?)
    };
    let stream = stream.await.map_err(|error: std::io::Error| format!("cannot connect: {error}"))?;
    if !is_secure {
        return PooledConnection::handshake(stream, keys).await;
    }
    let config = match question.trust.clone() {
        Some(config) => config,
        None => {
            let ca_file = question.ca_file.ok_or_else(|| "https needs the CA certificate".to_owned())?;
            let (ca_file, own) = (ca_file.to_owned(), question.own.cloned());
            let config = crate::blocking(move || trust(&ca_file, own.as_ref())).await;
            config.map_err(|error| error.to_string()).flatten()?
        }
    };
    let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
    let stream = TlsConnector::from(config).connect(name, stream).await;
    let stream = stream.map_err(|error| format!("TLS: {}", keys.describe(&error)))?;
    PooledConnection::handshake(stream, keys).await
}

/// Connects to the first address that answers.
pub async fn connect(addresses: Vec<SocketAddr>) -> std::io::Result<TcpStream> {
    let mut tries = JoinSet::new(); // dropping it cancels the slower ones
    for (address, at) in addresses.into_iter().zip(0..) {
        tries.spawn(crate::boxed(async move {
            tokio::time::sleep(ATTEMPT_DELAY * at).await;
            TcpStream::connect(address).await
        }));
    }
    let mut last = std::io::Error::other("the name has no address");
    while let Some(tried) = tries.join_next().await {
        match tried.map_err(std::io::Error::other).flatten() {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn build_request(question: &HttpRequest<'_>, authority: &str) -> Result<Request<Full<Bytes>>, String> {
    let wrong = |what: &str| format!("the {what} contains characters that HTTP does not allow");
    let mut request = Request::new(Full::new(Bytes::new()));
    *request.uri_mut() = question.path.parse().map_err(|_| wrong("path"))?;
    let mut set = |name: HeaderName, value: &str, what: &str| {
        let value = HeaderValue::from_str(value).map_err(|_| wrong(what))?;
        request.headers_mut().insert(name, value);
        Ok::<(), String>(())
    };
    set(header::HOST, authority, "host")?;
    set(header::ACCEPT, "application/json", "type")?;
    if let Some(authorization) = &question.authorization {
        set(header::AUTHORIZATION, authorization, "token")?;
    }
    let json = question.json.clone().or_else(|| question.body.as_ref().map(|body| Bytes::from(body.to_string())));
    if let Some(json) = json {
        set(header::CONTENT_TYPE, "application/json", "type")?;
        *request.method_mut() = Method::POST;
        *request.body_mut() = Full::new(json);
    }
    if let Some(method) = &question.method {
        request.method_mut().clone_from(method);
    }
    request.headers_mut().extend(question.headers.clone());
    Ok(request)
}

/// Truncates and escapes untrusted text for a log line.
pub fn escape_for_log(text: &str) -> String {
    const MAX_LENGTH: usize = 200;
    text.chars().take(MAX_LENGTH).flat_map(char::escape_debug).collect()
}

/// Builds the TLS configuration. Reads the files again at each call, because rotation replaces them.
pub fn trust(ca_file: &Path, own: Option<&(PathBuf, PathBuf)>) -> Result<Arc<ClientConfig>, String> {
    tls::client(ca_file, own.map(|(certificate, key)| (&**certificate, &**key))).map(Arc::new)
}

/// Reads a small file, without its line end. Call this for each use, because rotation replaces the file.
pub async fn read(path: &Path) -> Result<String, String> {
    let owned = path.to_owned();
    let reading = crate::blocking(move || files::read_text(&owned, MAX_FILE_SIZE, files::Others::ReadAndWrite));
    let read = reading.await.map_err(|error| error.to_string()).flatten();
    let mut text = read.map_err(|why| format!("{} {why}", path.display()))?;
    text.truncate(text.trim_end().len());
    Ok(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use socket2::{Domain, Socket, Type};

    use super::*;

    #[test]
    fn cloud_metadata_addresses_are_refused() {
        let is_service = |text: &str| is_allowed_address(text.parse().unwrap());
        for address in ["127.0.0.1", "10.0.0.7", "192.0.2.1", "::1", "2001:db8::1", "fd00::7", "64:ff9b::a00:7"] {
            assert!(is_service(address), "{address}");
        }
        let metadata = ["169.254.169.254", "fd00:ec2::254", "100.100.100.200", "168.63.129.16", "192.0.0.192"];
        let disguised = ["::ffff:169.254.169.254", "64:ff9b::a9fe:a9fe", "fe80::1", "169.254.0.1"];
        let of_nobody = ["0.0.0.0", "::", "255.255.255.255", "224.0.0.1", "ff02::1"];
        for address in metadata.into_iter().chain(disguised).chain(of_nobody) {
            assert!(!is_service(address), "{address}");
        }
    }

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
        let connecting = tokio::time::timeout(Duration::from_secs(60), connect(vec![silent, closed, open]));
        assert_eq!(connecting.await.unwrap().unwrap().peer_addr().unwrap(), open);
        assert_eq!(connect(vec![closed]).await.unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    }
}
