//! Answers the HTTP request that upgrades a connection to WebSocket (RFC 6455, 4.2). Checks path, subprotocol and
//! origin. Performs no I/O.

use std::net::IpAddr;

use tungstenite::handshake::machine::TryParse;
use tungstenite::handshake::server::{Request, create_response, write_response};
use tungstenite::http::{HeaderMap, HeaderValue, StatusCode, Uri};

use super::Transport;

pub(super) const MAX_REQUEST: usize = 8 * 1024;
/// The subprotocol of MQTT [MQTT-6.0.0-4], and its older name for clients that offer no other.
const SUBPROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];

/// Clients of other brokers often use `/` instead. A listener with a path of its own accepts only that path.
const DEFAULT_PATH: &str = "/mqtt";

/// The only version that RFC 6455 defines.
const VERSION: &str = "13";

/// Allowed origins of web pages. Other clients send no origin and are always allowed.
#[derive(Clone, Copy, Debug)]
pub enum Origins<'a> {
    All,
    /// Pages from this machine. The request's host name proves nothing: a loaded page can let its name point to this
    /// machine (DNS rebinding).
    Near,
    /// Pages with these origins. `*` allows all.
    Of(&'a [String]),
}

impl Origins<'_> {
    fn allows(self, request: &Request) -> bool {
        let Some(origin) = request.headers().get("Origin") else { return true };
        let host = || {
            let uri: Uri = origin.to_str().ok()?.parse().ok()?;
            Some(uri.host()?.to_ascii_lowercase())
        };
        match self {
            Self::All => true,
            Self::Near => host().is_some_and(|host| is_this_machine(&host)),
            Self::Of(origins) => {
                origins.iter().any(|one| one == "*" || one.as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
            }
        }
    }
}

fn is_this_machine(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

/// A refused request, already answered.
pub struct RefusedUpgrade {
    /// The caller must close it.
    pub transport: Transport,
    pub why: String,
}

pub(super) struct UpgradeResponse {
    pub(super) bytes: Vec<u8>,
    /// The length of the request, behind which the first frame starts, or the reason for the refusal.
    pub(super) accepted: Result<usize, String>,
}

/// The status for the client, and the reason for the log.
pub(crate) type Refusal = (StatusCode, String);

/// Returns `None` while the request is incomplete. `check` sees the headers of a complete one, and can refuse it.
pub(super) fn respond(
    bytes: &[u8],
    path: &str,
    pages: Origins<'_>,
    check: impl FnOnce(&HeaderMap) -> Result<(), Refusal>,
) -> Option<UpgradeResponse> {
    let upgraded = match Request::try_parse(bytes) {
        Ok(None) if bytes.len() < MAX_REQUEST => return None,
        Ok(Some((length, request))) if length <= MAX_REQUEST => {
            check(request.headers()).and_then(|()| upgrade(request, path, pages)).map(|answer| (length, answer))
        }
        Ok(_) => Err((StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "the request is larger than 8 KiB".into())),
        Err(error) => Err((StatusCode::BAD_REQUEST, format!("{NO_UPGRADE}: {error}"))),
    };
    Some(match upgraded {
        Ok((length, bytes)) => UpgradeResponse { bytes, accepted: Ok(length) },
        Err((status, why)) => refusal(status, why),
    })
}

/// Typical causes are a browser that opens the address as a page, and a proxy without WebSocket support.
const NO_UPGRADE: &str = "expected a WebSocket upgrade for MQTT (a proxy must forward it with HTTP/1.1 and the headers \
                          Upgrade and Connection)";

fn upgrade(mut request: Request, path: &str, pages: Origins<'_>) -> Result<Vec<u8>, Refusal> {
    let asked = request.uri().path();
    if asked != path && !(asked == "/" && path == DEFAULT_PATH) {
        return Err((StatusCode::NOT_FOUND, format!("MQTT is served at the path `{path}`")));
    }
    if !pages.allows(&request) {
        let origin = request.headers().get("Origin").map(HeaderValue::as_bytes).unwrap_or_default();
        let origin = String::from_utf8_lossy(origin);
        return Err((
            StatusCode::FORBIDDEN,
            format!("the page's origin `{origin}` is not in the listener's `origins`"),
        ));
    }
    // These headers are lists, possibly in several lines. tungstenite reads only the first line, and only the first
    // item of some.
    for (name, token) in [("Connection", "upgrade"), ("Upgrade", "websocket"), ("Sec-WebSocket-Version", VERSION)] {
        if header_values(request.headers(), name).any(|item| item.eq_ignore_ascii_case(token)) {
            request.headers_mut().insert(name, HeaderValue::from_static(token));
        }
    }
    let is = |name, value| request.headers().get(name).is_some_and(|it| it == value);
    if is("Upgrade", "websocket") && !is("Sec-WebSocket-Version", VERSION) {
        let why = format!("unsupported WebSocket version: use {VERSION} (Sec-WebSocket-Version)");
        return Err((StatusCode::UPGRADE_REQUIRED, why));
    }
    let unfit = |error| (StatusCode::BAD_REQUEST, format!("{NO_UPGRADE}: {error}"));
    let mut response = create_response(&request).map_err(unfit)?;
    // Our order of preference decides, not the client's.
    let is_offered = |ours: &&str| header_values(request.headers(), "Sec-WebSocket-Protocol").any(|item| item == *ours);
    let protocol = SUBPROTOCOLS.into_iter().find(is_offered).ok_or_else(|| {
        (StatusCode::BAD_REQUEST, "the client does not offer the subprotocol `mqtt` [MQTT-6.0.0-3]".to_owned())
    })?;
    response.headers_mut().insert("Sec-WebSocket-Protocol", HeaderValue::from_static(protocol));
    let mut bytes = Vec::new();
    write_response(&mut bytes, &response).map_err(unfit)?;
    Ok(bytes)
}

fn header_values<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

fn refusal(status: StatusCode, why: String) -> UpgradeResponse {
    // Tells the client which version to use (RFC 6455, 4.4).
    let offer = if status == StatusCode::UPGRADE_REQUIRED {
        format!("Connection: close, Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: {VERSION}")
    } else {
        "Connection: close".to_owned()
    };
    let bytes = format!("HTTP/1.1 {status}\r\n{offer}\r\nContent-Length: 0\r\n\r\n").into_bytes();
    UpgradeResponse { bytes, accepted: Err(why) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    const VALID_REQUEST: &str = "GET /mqtt?a=b HTTP/1.1\r\nHost: x\r\nUpgrade: WebSocket\r\nConnection: keep-alive, Upgrade\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
        Sec-WebSocket-Protocol: other, mqttv3.1, mqtt\r\nSec-WebSocket-Extensions: permessage-deflate\r\n\r\n";

    fn respond(bytes: &[u8], path: &str, pages: Origins<'_>) -> Option<UpgradeResponse> {
        super::respond(bytes, path, pages, |_| Ok(()))
    }

    fn status(request: &str) -> String {
        let answer = respond(request.as_bytes(), "/mqtt", Origins::Near).expect("an answer");
        let line = answer.bytes.split(|byte| *byte == b'\r').next().unwrap();
        String::from_utf8(line[9..12].to_vec()).unwrap()
    }

    #[test]
    fn upgrade_selects_mqtt_without_extensions() {
        let answer = respond(VALID_REQUEST.as_bytes(), "/mqtt", Origins::Near).unwrap();
        assert_eq!(answer.accepted, Ok(VALID_REQUEST.len()));
        let text = String::from_utf8(answer.bytes).unwrap().to_lowercase();
        assert!(text.starts_with("http/1.1 101 ") && text.ends_with("\r\n\r\n"), "{text}");
        assert!(text.contains("sec-websocket-protocol: mqtt\r\n"), "[MQTT-6.0.0-4] {text}");
        assert!(!text.contains("extensions"), "{text}");
        for cut in 0..VALID_REQUEST.len() {
            assert!(
                respond(&VALID_REQUEST.as_bytes()[..cut], "/mqtt", Origins::Near).is_none(),
                "{cut} bytes are no request"
            );
        }
    }

    #[test]
    fn upgrade_accepts_any_valid_spelling() {
        for (from, to) in [
            ("Connection: keep-alive, Upgrade", "connection:Upgrade"),
            ("Connection: keep-alive, Upgrade", "Connection: keep-alive\r\nConnection: Upgrade"),
            ("Connection: keep-alive, Upgrade", "CONNECTION:  UPGRADE ,\tkeep-alive  "),
            ("Upgrade: WebSocket", "Upgrade: h2c, websocket"),
            ("Upgrade: WebSocket", "Upgrade: h2c\r\nupgrade: websocket"),
            ("Version: 13", "Version: 8, 13"),
            ("Version: 13", "Version:13"),
            ("other, mqttv3.1, mqtt", "mqttv3.1,mqtt"),
            ("other, mqttv3.1, mqtt", "other\r\nsec-websocket-protocol: mqtt"),
            ("/mqtt?a=b", "/mqtt"),
            ("/mqtt?a=b", "/"),
            ("/mqtt?a=b", "/?a=b"),
            ("/mqtt?a=b", "http://broker.example/mqtt?token=a%2Fb#x"),
        ] {
            let request = VALID_REQUEST.replacen(from, to, 1);
            assert_ne!(request, VALID_REQUEST, "{from}");
            let answer = respond(request.as_bytes(), "/mqtt", Origins::Near).unwrap();
            let text = String::from_utf8(answer.bytes).unwrap();
            assert_eq!(answer.accepted, Ok(request.len()), "{to}: {text}");
            assert!(text.to_lowercase().contains("sec-websocket-protocol: mqtt\r\n"), "{to}: {text}");
        }
    }

    #[test]
    fn refusal_has_a_reason() {
        for (from, to, why) in [
            ("/mqtt?", "/other?", "MQTT is served at the path `/mqtt`"),
            ("Upgrade: WebSocket\r\n", "", "a proxy must forward it with HTTP/1.1"),
            ("HTTP/1.1", "HTTP/1.0", "a proxy must forward it with HTTP/1.1"),
            ("Sec-WebSocket-Protocol", "X-Protocol", "does not offer the subprotocol `mqtt`"),
        ] {
            let answer = respond(VALID_REQUEST.replacen(from, to, 1).as_bytes(), "/mqtt", Origins::Near).unwrap();
            let said = answer.accepted.unwrap_err();
            assert!(said.contains(why), "{said}");
        }
    }

    #[test]
    fn configured_path_excludes_the_root() {
        let root = VALID_REQUEST.replacen("/mqtt?", "/?", 1);
        let answer = respond(root.as_bytes(), "/devices", Origins::Near).unwrap();
        assert!(answer.bytes.starts_with(b"HTTP/1.1 404"));
    }

    #[test]
    fn refused_version_names_the_supported_one() {
        let request = VALID_REQUEST.replacen("Version: 13", "Version: 8, 7", 1);
        let text = String::from_utf8(respond(request.as_bytes(), "/mqtt", Origins::Near).unwrap().bytes).unwrap();
        for line in ["Connection: close, Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13"] {
            assert!(text.lines().any(|it| it == line), "{text}");
        }
    }

    #[test]
    fn other_requests_are_refused_with_their_status() {
        for (from, to, expected) in [
            ("/mqtt?", "/other?", "404"),
            ("/mqtt?", "/mqtt/?", "404"),
            ("other, mqttv3.1, mqtt", "other, MQTT5", "400"),
            ("Sec-WebSocket-Protocol", "X-Protocol", "400"),
            ("GET", "POST", "400"),
            ("HTTP/1.1", "HTTP/1.0", "400"),
            ("Version: 13", "Version: 8", "426"),
            ("Sec-WebSocket-Version: 13\r\n", "", "426"),
            ("Sec-WebSocket-Key", "X-Key", "400"),
            ("Upgrade: WebSocket", "Upgrade: h2c", "400"),
            ("keep-alive, Upgrade", "keep-alive", "400"),
            ("GET ", "\x10\x0c\0\x04MQTT", "400"),
        ] {
            assert_eq!(status(&VALID_REQUEST.replacen(from, to, 1)), expected, "{from} as {to}");
        }
        let endless = format!("GET /mqtt HTTP/1.1\r\nX: {}", "x".repeat(MAX_REQUEST));
        assert_eq!(status(&endless), "431");
        let many = format!("GET /mqtt HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(200));
        assert_eq!(status(&many), "400");
    }

    #[test]
    fn origin_is_checked_only_for_web_pages() {
        let listed = ["https://App.example".to_owned(), "http://x:80".to_owned()];
        let (all, any) = (Origins::All, ["*".to_owned()]);
        for (host, origin, expected) in [
            ("x", None, [true; 4]),
            ("x", Some("https://evil.example"), [true, true, false, false]),
            ("x", Some("null"), [true, true, false, false]),
            ("x", Some(""), [true, true, false, false]),
            ("evil.example:8083", Some("http://evil.example"), [true, true, false, false]),
            ("x:8083", Some("http://x:80"), [true, true, false, true]),
            ("127.0.0.1:8083", Some("http://localhost:3000"), [true, true, true, false]),
            ("localhost", Some("http://[::1]:3000"), [true, true, true, false]),
            ("localhost", Some("http://localhost.evil.example"), [true, true, false, false]),
            ("10.0.0.1", Some("https://app.example"), [true, true, false, true]),
        ] {
            let origin = origin.map(|origin| format!("Origin: {origin}\r\n")).unwrap_or_default();
            let request = VALID_REQUEST.replacen("Host: x\r\n", &format!("Host: {host}\r\n{origin}"), 1);
            for (pages, is_welcome) in
                [all, Origins::Of(&any), Origins::Near, Origins::Of(&listed)].into_iter().zip(expected)
            {
                let answer = respond(request.as_bytes(), "/mqtt", pages).unwrap();
                let status = if is_welcome { "HTTP/1.1 101" } else { "HTTP/1.1 403" };
                assert!(answer.bytes.starts_with(status.as_bytes()), "{origin} to {host}, {pages:?}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_get_a_response(at in 0_usize..300, byte: u8, tail: Vec<u8>) {
            let mut bytes = VALID_REQUEST.as_bytes().to_vec();
            let at = at % bytes.len();
            bytes[at] = byte;
            bytes.extend(tail);
            let _ = respond(&bytes, "/mqtt", Origins::Near);
            bytes.resize(MAX_REQUEST, b'x');
            assert!(respond(&bytes, "/mqtt", Origins::Near).is_some(), "8 KiB are waited for");
        }
    }
}
