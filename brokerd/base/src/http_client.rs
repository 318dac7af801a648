//! Sends HTTP/1.1 requests to configured services, with reqwest. The client uses no proxy, follows no redirects, and
//! limits the size of a response. The caller sets a deadline.

mod guard;
mod pool;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use files::tls::{self, Keys};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::header::{ACCEPT, HeaderMap, HeaderValue};
use hyper::{Method, Response};
use platform::tcp;
pub use pool::HttpPool;
use reqwest::{Client, ClientBuilder, Url, redirect};
use rustls::ClientConfig;

use crate::registry::Boxed;

pub const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// A server, and the limits for requests to it.
#[derive(Clone)]
pub struct HttpService {
    /// `scheme://host:port`
    pub base: String,
    /// From [`trust`]. Without it, no certificate is valid.
    pub tls: Option<Arc<ClientConfig>>,
    /// The keys that an error of TLS names as its remedy.
    pub keys: Keys,
    /// In bytes.
    pub max_response: usize,
    /// Refuses the metadata services of clouds, and addresses that do not belong to a single machine.
    pub is_guarded: bool,
}

#[derive(Clone, Default)]
pub struct HttpRequest {
    pub method: Method,
    /// With its query, from the first `/` on.
    pub path: String,
    /// `Accept` is JSON unless it is set here.
    pub headers: HeaderMap,
    pub body: Option<Bytes>,
}

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The request was not sent.
    #[error("{0}")]
    Unsent(String),
    #[error("the connection broke: {0}")]
    Unanswered(String),
    #[error("its answer: {0}")]
    Incomplete(String),
    #[error("its answer: length limit exceeded")]
    TooLarge,
}

impl HttpService {
    /// Sends the request on a connection of its own, and returns the response, whatever its status.
    // Without the box, each crate that awaits this would compile the client's futures again.
    #[inline(never)]
    pub fn send(&self, request: HttpRequest) -> Boxed<'_, Result<Response<Bytes>, HttpError>> {
        Box::pin(async move { self.send_with(&self.client(0, |builder| builder)?, request).await })
    }

    fn client(&self, max_idle: usize, more: impl FnOnce(ClientBuilder) -> ClientBuilder) -> Result<Client, HttpError> {
        let tls = self.tls.as_deref().cloned().map_or_else(tls::client_trusting_nobody, Ok);
        let builder = Client::builder()
            .tls_backend_preconfigured(tls.map_err(HttpError::Unsent)?)
            .no_proxy()
            .redirect(redirect::Policy::none())
            .default_headers(HeaderMap::from_iter([(ACCEPT, JSON)]))
            .pool_max_idle_per_host(max_idle)
            .tcp_keepalive(tcp::KEEPALIVE_IDLE)
            .tcp_keepalive_interval(tcp::KEEPALIVE_INTERVAL)
            .tcp_keepalive_retries(tcp::KEEPALIVE_RETRIES)
            .tcp_user_timeout(tcp::DEAD_AFTER);
        let builder = if self.is_guarded { builder.dns_resolver(guard::GuardedResolver) } else { builder };
        more(builder).build().map_err(|error| HttpError::Unsent(root_cause(&error)))
    }

    fn url(&self, path: &str) -> Result<Url, HttpError> {
        let url = Url::parse(&format!("{}{path}", self.base));
        let url = url.map_err(|error| HttpError::Unsent(format!("invalid URL: {error}")))?;
        // An address in the URL does not pass the resolver.
        if self.is_guarded
            && let Some(address) = url.host_str().and_then(|host| host.trim_matches(['[', ']']).parse().ok())
        {
            guard::check(address).map_err(|error| HttpError::Unsent(self.describe_connect(&error)))?;
        }
        Ok(url)
    }

    async fn send_with(&self, client: &Client, request: HttpRequest) -> Result<Response<Bytes>, HttpError> {
        let mut outgoing = reqwest::Request::new(request.method, self.url(&request.path)?);
        (*outgoing.headers_mut(), *outgoing.body_mut()) = (request.headers, request.body.map(Into::into));
        let response = client.execute(outgoing).await.map_err(|error| {
            if error.is_connect() {
                return HttpError::Unsent(self.describe_connect(&error));
            }
            let alert = io_causes(&error).find_map(|cause| self.keys.explain_alert(cause));
            HttpError::Unanswered(alert.unwrap_or_else(|| root_cause(&error)))
        })?;
        let (head, body) = Response::from(response).into_parts();
        match Limited::new(body, self.max_response).collect().await {
            Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
            // A long error page is still a refusal.
            Err(_) if !head.status.is_success() => Ok(Response::from_parts(head, Bytes::new())),
            Err(error) if error.is::<LengthLimitError>() => Err(HttpError::TooLarge),
            Err(error) => Err(HttpError::Incomplete(root_cause(&*error))),
        }
    }

    fn describe_connect(&self, error: &(dyn Error + 'static)) -> String {
        if let Some(paused) = causes(error).find_map(|cause| cause.downcast_ref::<pool::Paused>()) {
            return paused.to_string();
        }
        match io_causes(error).find(|cause| cause.get_ref().is_some_and(|inner| inner.is::<rustls::Error>())) {
            Some(cause) => format!("TLS: {}", self.keys.describe(cause)),
            None => format!("cannot connect: {}", root_cause(error)),
        }
    }
}

/// The error and all below it. `source` alone would skip the error that an `io::Error` wraps.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    })
}

fn io_causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a io::Error> {
    causes(error).filter_map(|cause| cause.downcast_ref())
}

/// reqwest's own text has the URL, which may contain a secret.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let inner = causes(error).filter(|cause| !cause.is::<reqwest::Error>());
    inner.last().map_or_else(|| "the request failed".to_owned(), ToString::to_string)
}

/// Builds the TLS configuration. Reads the files again at each call, because rotation replaces them.
pub fn trust(ca_file: &Path, own: Option<&(PathBuf, PathBuf)>) -> Result<Arc<ClientConfig>, String> {
    tls::client(ca_file, own.map(|(certificate, key)| (&**certificate, &**key))).map(Arc::new)
}
