//! Requests to the JSON APIs of etcd and Kubernetes.

use std::path::{Path, PathBuf};

use brokerd_base::escape_for_log;
use brokerd_base::http_client::{self, HttpRequest, HttpService, JSON};
use files::tls::Keys;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::{Method, StatusCode};
use serde_json::Value;

/// Kubernetes needs about 1 MiB to describe a thousand endpoints.
const MAX_RESPONSE_SIZE: usize = 4 << 20;
/// For files with a password or a token.
const MAX_FILE_SIZE: u64 = 1 << 20;

pub(super) struct Api<'a> {
    /// `scheme://host:port`
    pub(super) base: &'a str,
    pub(super) ca_file: Option<&'a Path>,
    /// This node's own certificate and key, if the server requires them.
    pub(super) own: Option<&'a (PathBuf, PathBuf)>,
    pub(super) authorization: Option<&'a str>,
}

#[derive(Debug)]
pub(super) struct ApiError {
    pub(super) status: Option<StatusCode>,
    pub(super) why: String,
}

impl From<String> for ApiError {
    fn from(why: String) -> Self {
        Self { status: None, why }
    }
}

impl Api<'_> {
    /// Sends POST with a body, and GET without one. Returns the body of a successful response.
    pub(super) async fn call(&self, path: &str, body: Option<Value>) -> Result<Value, ApiError> {
        let mut request = HttpRequest { path: path.to_owned(), ..HttpRequest::default() };
        if let Some(token) = self.authorization {
            let token = token.parse().map_err(|_| "the token contains characters that HTTP does not allow".to_owned());
            request.headers.insert(AUTHORIZATION, token?);
        }
        if let Some(body) = body {
            (request.method, request.body) = (Method::POST, Some(body.to_string().into()));
            request.headers.insert(CONTENT_TYPE, JSON);
        }
        let response = self.service().await?.send(request).await.map_err(|error| error.to_string())?;
        let (status, answer) = (response.status(), serde_json::from_slice::<Value>(response.body()));
        if status.is_success() {
            return answer.map_err(|error| format!("its answer is not JSON: {error}").into());
        }
        // Both etcd and Kubernetes describe the error in `message`.
        let message = answer.ok().and_then(|answer| answer["message"].as_str().map(escape_for_log));
        let why = format!("{status}{}", message.map(|message| format!(": {message}")).unwrap_or_default());
        Err(ApiError { status: Some(status), why })
    }

    async fn service(&self) -> Result<HttpService, String> {
        let mut tls = None;
        if self.base.starts_with("https") {
            let (ca_file, own) = (self.ca_file.ok_or("https needs the CA certificate")?.to_owned(), self.own.cloned());
            let reading = brokerd_base::blocking(move || http_client::trust(&ca_file, own.as_ref()));
            tls = Some(reading.await.map_err(|error| error.to_string()).flatten()?);
        }
        let (base, keys) = (self.base.to_owned(), Keys::new("ca_file"));
        Ok(HttpService { base, tls, keys, max_response: MAX_RESPONSE_SIZE, is_guarded: false })
    }
}

/// Reads a small file, without its line end. Call this for each use, because rotation replaces the file.
pub(super) async fn read(path: &Path) -> Result<String, String> {
    let owned = path.to_owned();
    let reading = brokerd_base::blocking(move || files::read_text(&owned, MAX_FILE_SIZE, files::Others::ReadAndWrite));
    let read = reading.await.map_err(|error| error.to_string()).flatten();
    let mut text = read.map_err(|why| format!("{} {why}", path.display()))?;
    text.truncate(text.trim_end().len());
    Ok(text)
}
