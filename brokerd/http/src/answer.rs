//! HTTP responses in JSON, as text or without a body, and errors in EMQX's format.

use std::convert::Infallible;

use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HeaderName, HeaderValue, SEC_WEBSOCKET_VERSION, UPGRADE};
use hyper::{Response, StatusCode};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

/// A complete or a streamed body.
pub(super) type Body = BoxBody<Bytes, Infallible>;

pub(super) type Answer = Response<Body>;

/// The names that a request has changed, for the audit log. The response carries them if the request may lack them.
#[derive(Clone, Debug)]
pub(super) struct ChangedNames(pub(super) Vec<String>);

/// Why a request failed. Text from users is in backticks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    pub(super) code: &'static str,
    pub(super) message: String,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into() }
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BAD_REQUEST", message)
    }

    pub(super) fn bad_param(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "INVALID_PARAMETER", message)
    }

    pub(super) fn not_found(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, code, message)
    }

    pub(super) fn unauthorized(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, code, message)
    }

    pub(super) fn unavailable(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, code, message)
    }

    pub(super) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL_ERROR", message)
    }

    pub(super) fn unsupported_answer() -> Self {
        Self::bad_request("unsupported answer of another version")
    }

    pub(super) fn to_response(&self) -> Answer {
        let mut answer = json(self.status, &serde_json::json!({ "code": self.code, "message": self.message }));
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            answer.headers_mut().insert(hyper::header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if self.status == StatusCode::UPGRADE_REQUIRED {
            // Tells the client which version to try (RFC 6455, 4.4).
            let offer = [(CONNECTION, "upgrade"), (UPGRADE, "websocket"), (SEC_WEBSOCKET_VERSION, "13")];
            answer.headers_mut().extend(offer.map(|(name, value)| (name, HeaderValue::from_static(value))));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            // Do not offer `Basic`, because browsers would then ask for a name and a password.
            let challenge = HeaderValue::from_static("Bearer realm=\"brokerd\"");
            answer.headers_mut().insert(hyper::header::WWW_AUTHENTICATE, challenge);
        }
        answer
    }
}

pub(super) fn ok(value: &impl Serialize) -> Answer {
    json(StatusCode::OK, value)
}

pub(super) fn json(status: StatusCode, value: &impl Serialize) -> Answer {
    match serde_json::to_vec(value) {
        Ok(text) => with_bytes(status, "application/json", text),
        // Only maps with keys that are not text can fail.
        Err(error) => with_bytes(StatusCode::INTERNAL_SERVER_ERROR, "text/plain; charset=utf-8", error.to_string()),
    }
}

pub(super) fn no_content() -> Answer {
    let mut answer = with_bytes(StatusCode::NO_CONTENT, "", Bytes::new());
    answer.headers_mut().remove(CONTENT_TYPE);
    answer
}

pub(super) fn with_bytes(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Answer {
    with_body(status, kind, Full::new(body.into()).boxed())
}

/// Server-sent events, until their sender is dropped.
pub(super) fn event_stream(events: mpsc::Receiver<Bytes>) -> Answer {
    let body = StreamBody::new(ReceiverStream::new(events).map(|event| Ok(Frame::data(event))));
    with_body(StatusCode::OK, "text/event-stream", BodyExt::boxed(body))
}

fn with_body(status: StatusCode, kind: &'static str, body: Body) -> Answer {
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(HeaderName::from_static("x-content-type-options"), HeaderValue::from_static("nosniff"));
    answer
}
