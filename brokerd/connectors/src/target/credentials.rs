//! Passwords and headers. Their files are read for each connection, because rotation replaces them.

use std::path::Path;

use bridge::Failure;
use brokerd_config::Bridge;
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue, USER_AGENT};

pub(super) const AGENT_NAME: &str = concat!("brokerd/", env!("CARGO_PKG_VERSION"));

/// Reads files on a thread that may block.
pub(super) async fn load<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, Failure> {
    let loaded = brokerd_base::blocking(read).await.map_err(|error| Failure::later(error.to_string()))?;
    loaded.map_err(Failure::misconfigured)
}

pub(crate) async fn password(bridge: &Bridge) -> Result<Option<String>, Failure> {
    let Some(path) = bridge.password_file.clone() else { return Ok(None) };
    load(move || read_password(&path)).await.map(Some)
}

pub(super) fn read_password(path: &Path) -> Result<String, String> {
    files::read_secret(path, files::Others::Nothing).map_err(|why| format!("{} {why}", path.display()))
}

/// The headers of a request. `headers` replaces `User-Agent` and the defaults, and `headers_file` replaces all of them.
pub(super) async fn headers(bridge: &Bridge, defaults: &[(&str, &str)]) -> Result<HeaderMap, Failure> {
    let mut all = header_map(defaults)?;
    all.insert(USER_AGENT, HeaderValue::from_static(AGENT_NAME));
    all.extend(header_map(&bridge.headers)?);
    if let Some(path) = bridge.headers_file.clone() {
        all.extend(header_map(&load(move || read_headers(&path)).await?)?);
    }
    Ok(all)
}

pub(super) fn header_map(lines: &[(impl AsRef<str>, impl AsRef<str>)]) -> Result<HeaderMap, Failure> {
    let mut map = HeaderMap::new();
    for (name, value) in lines {
        let name = name.as_ref();
        let wrong =
            || Failure::misconfigured(format!("the header {name} contains characters that HTTP does not allow"));
        let value = HeaderValue::from_str(value.as_ref()).map_err(|_| wrong())?;
        map.try_append(HeaderName::try_from(name).map_err(|_| wrong())?, value).map_err(|_| wrong())?;
    }
    Ok(map)
}

/// An error shows no part of a line, because the line may be a secret.
pub(super) fn read_headers(path: &Path) -> Result<Vec<(String, String)>, String> {
    brokerd_config::read_headers(path).map_err(|why| format!("{} {why}", path.display()))
}
