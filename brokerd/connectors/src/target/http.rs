//! One connection to a webhook, for one request at a time. No error shows a body or the path, because they may contain secrets.

use std::error::Error;
use std::io;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bridge::{Failure, Kind};
use brokerd_config::{Bridge, BridgeAddress};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::RETRY_AFTER;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use rules::Format;

use super::credentials::{headers, password};
use super::http_connection::HttpConnection;
use super::progress::Meter;
use super::{Progress, head, open_stream};

/// A body is read only to reuse the connection. A new connection is cheaper than a larger body.
const MAX_BODY: usize = 64 << 10;

pub(super) struct Http {
    bridge: Bridge,
    address: BridgeAddress,
    path: Uri,
    connection: Option<Connection>,
    is_broken: bool,
    /// The status of the last response. `None` if the last request got none.
    status: Option<StatusCode>,
}

struct Connection {
    http: HttpConnection,
    headers: HeaderMap,
    meter: Meter,
}

impl Http {
    pub(super) async fn connect(bridge: &Bridge, address: &BridgeAddress, path: &str) -> Result<Self, Failure> {
        let wrong = |_| Failure::misconfigured("the path contains characters that HTTP does not allow: encode them");
        let path = path.parse().map_err(wrong)?;
        let connection = Some(Connection::open(bridge, address).await?);
        Ok(Self { bridge: bridge.clone(), address: address.clone(), path, connection, is_broken: false, status: None })
    }

    /// A client for the same webhook, which connects at its first request.
    pub(super) fn clone_unconnected(&self) -> Self {
        let (bridge, address, path) = (self.bridge.clone(), self.address.clone(), self.path.clone());
        Self { bridge, address, path, connection: None, is_broken: false, status: None }
    }

    pub(super) const fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Whether the last status may mean an unknown device, although it looks like a misconfiguration.
    pub(super) fn may_be_unknown_device(&self) -> bool {
        let Bridge { sink, password_file, headers_file, .. } = &self.bridge;
        match self.status.map(|status| status.as_u16()) {
            Some(404 | 410) => true,
            Some(300..=399 | 403 | 405) => sink.shape.has_variable_path(),
            // The path may have the token of a device. Many attempts with a wrong password could lock an account.
            Some(401) => sink.shape.has_variable_path() && password_file.is_none() && headers_file.is_none(),
            _ => false,
        }
    }

    pub(super) const fn has_response(&self) -> bool {
        self.status.is_some()
    }

    /// `path` is appended to the path of the address.
    pub(super) async fn post(&mut self, body: Vec<u8>, path: Option<&str>, progress: &Progress) -> Result<(), Failure> {
        self.status = None;
        let method = Method::from_bytes(self.bridge.method.as_bytes()).unwrap_or(Method::POST);
        let body = if method == Method::GET { Bytes::new() } else { Bytes::from(body) };
        let path = path.map_or_else(|| Ok(self.path.clone()), |path| join_path(&self.path, path).parse());
        let path = path.map_err(|_| Failure::new(Kind::Refused, "its path is not valid in HTTP"))?;
        let request = || {
            let mut request = Request::new(Full::new(body.clone()));
            (*request.method_mut(), *request.uri_mut()) = (method.clone(), path.clone());
            request
        };
        // The server may close an idle connection just as the request leaves. That says nothing about the messages.
        if let Some(mut reused) = self.connection.take()
            && reused.http.is_ready().await
            && let Ok(response) = reused.send(request(), progress).await
        {
            return self.finish(reused, response);
        }
        let opened = Box::pin(Connection::open(&self.bridge, &self.address)).await;
        self.is_broken = opened.is_err();
        let mut connection = opened?;
        let sent = connection.send(request(), progress).await;
        let response = sent.map_err(|error| no_response(&self.address, &to_failure(&error)))?;
        self.finish(connection, response)
    }

    fn finish(&mut self, mut connection: Connection, response: Response<Incoming>) -> Result<(), Failure> {
        let (head, body) = response.into_parts();
        self.status = Some(head.status);
        // The next connection reads the files again, which may have a new password.
        if !matches!(head.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            connection.http.discard(body, MAX_BODY);
            self.connection = Some(connection);
        }
        classify_status(head.status, head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()))
    }
}

impl Connection {
    async fn open(bridge: &Bridge, address: &BridgeAddress) -> Result<Self, Failure> {
        let authorization = authorization(bridge.username.as_deref(), password(bridge).await?.as_deref());
        let host = head::host(address);
        let content_type = match bridge.sink.shape.format {
            _ if !bridge.sink.shape.is_json() => "text/plain; charset=utf-8",
            Format::Lines => "application/x-ndjson",
            Format::Array | Format::Single => "application/json",
        };
        let mut defaults = vec![("host", &*host), ("accept", "application/json"), ("content-type", content_type)];
        defaults.extend(authorization.as_deref().map(|value| ("authorization", value)));
        let headers = headers(bridge, &defaults).await?;
        let stream = open_stream(bridge, address).await.map_err(|failure| no_response(address, &failure))?;
        let meter = Meter::default();
        let opened = HttpConnection::from_stream(meter.wrap(stream)).await;
        let http = opened.map_err(|error| no_response(address, &Failure::later(error.to_string())))?;
        Ok(Self { http, headers, meter })
    }

    async fn send(
        &mut self,
        mut request: Request<Full<Bytes>>,
        progress: &Progress,
    ) -> hyper::Result<Response<Incoming>> {
        *request.headers_mut() = self.headers.clone();
        self.meter.report_to(progress);
        self.http.send(request).await
    }
}

/// Appends a path and its query to the path and query of the address.
fn join_path(address: &Uri, more: &str) -> String {
    let (path, query) = more.split_once('?').map_or((more, None), |(path, query)| (path, Some(query)));
    let base = if path.is_empty() { address.path() } else { address.path().trim_end_matches('/') };
    let queries: Vec<&str> = address.query().into_iter().chain(query).collect();
    format!("{base}{path}{}{}", if queries.is_empty() { "" } else { "?" }, queries.join("&"))
}

fn no_response(address: &BridgeAddress, failure: &Failure) -> Failure {
    Failure::new(failure.kind, format!("no answer from {}: {failure}", address.shown()))
}

fn to_failure(error: &hyper::Error) -> Failure {
    let Some(cause) = error.source() else { return Failure::new(Kind::Unclear, error.to_string()) };
    let of_tls = cause.downcast_ref::<io::Error>().and_then(|error| error.get_ref()?.downcast_ref::<Failure>());
    of_tls.cloned().unwrap_or_else(|| Failure::new(Kind::Unclear, format!("{error}: {cause}")))
}

fn authorization(user: Option<&str>, password: Option<&str>) -> Option<String> {
    let basic = |user| format!("Basic {}", STANDARD.encode(format!("{user}:{}", password.unwrap_or_default())));
    user.map(basic).or_else(|| password.map(|token| format!("Bearer {token}")))
}

pub(super) fn classify_status(status: StatusCode, retry_after: Option<&str>) -> Result<(), Failure> {
    let (kind, remedy) = match status.as_u16() {
        200..=299 => return Ok(()),
        300..=399 => (Kind::Misconfigured, ": set `address` to the new place, because bridges follow no redirects"),
        400 | 409 | 413 | 415 | 422 => (Kind::Refused, ""),
        401 | 404 | 405 | 407 | 410 => (Kind::Misconfigured, ""),
        408 | 425 | 429 | 502..=504 => {
            (Kind::Later(retry_after.and_then(|text| parse_retry_after(text, SystemTime::now()))), "")
        }
        _ => (Kind::Unclear, ""),
    };
    let reason = status.canonical_reason().map(|reason| format!(" {reason}")).unwrap_or_default();
    Err(Failure::new(kind, format!("the server answers {}{reason}{remedy}", status.as_u16())))
}

/// The milliseconds that `Retry-After` asks for, with a number of seconds or a date.
fn parse_retry_after(text: &str, now: SystemTime) -> Option<u64> {
    let until_date = || Some(httpdate::parse_http_date(text).ok()?.duration_since(now).unwrap_or_default());
    let delay = text.parse().ok().map(Duration::from_secs).or_else(until_date)?;
    Some(delay.as_millis().try_into().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn password_without_a_user_is_a_token() {
        assert_eq!(authorization(Some("ann"), Some("x")).as_deref(), Some("Basic YW5uOng="));
        assert_eq!(authorization(None, Some("x")).as_deref(), Some("Bearer x"));
        assert_eq!(authorization(None, None), None);
    }

    #[test]
    fn message_path_is_appended_to_address() {
        for (address, more, wanted) in
            [("/", "/a", "/a"), ("/in/?k=1", "/a?b=2", "/in/a?k=1&b=2"), ("/in/", "?b", "/in/?b")]
        {
            assert_eq!(join_path(&address.parse().unwrap(), more), wanted);
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(10);
        assert_eq!(parse_retry_after("3", now), Some(3000));
        assert_eq!(parse_retry_after("Thu, 01 Jan 1970 00:01:00 GMT", now), Some(50_000));
        assert_eq!(parse_retry_after("Thu, 01 Jan 1970 00:00:01 GMT", now), Some(0));
        assert_eq!(parse_retry_after("soon", now), None);
    }

    #[test]
    fn status_maps_to_failure_kind() {
        let failure = |code| classify_status(StatusCode::from_u16(code).unwrap(), Some("2")).unwrap_err();
        assert_eq!(failure(400), Failure::new(Kind::Refused, "the server answers 400 Bad Request"));
        assert_eq!(failure(599), Failure::new(Kind::Unclear, "the server answers 599"));
        assert_eq!(failure(429).kind, Kind::Later(Some(2000)));
        assert_eq!([failure(302).kind, failure(404).kind], [Kind::Misconfigured; 2]);
        assert_eq!([failure(403).kind, failure(500).kind], [Kind::Unclear; 2]);
    }
}
