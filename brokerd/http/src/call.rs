//! A request for its handler: path, query, body and caller. Invalid input is an error, never ignored.

use std::net::IpAddr;
use std::str::FromStr;

use bytes::Bytes;
use hyper::HeaderMap;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use super::answer::ApiError;
use super::gate::Caller;

pub(super) struct Call {
    /// The values of the `{}` in the route.
    pub(super) parts: Vec<String>,
    pub(super) query: Vec<(String, String)>,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// `None` if the route needs no login.
    pub(super) caller: Option<Caller>,
    pub(super) from: IpAddr,
}

impl Call {
    pub(super) fn path_arg(&self) -> &str {
        self.parts.first().map_or("", String::as_str)
    }

    /// All values of a repeatable key.
    pub(super) fn params<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.query.iter().filter(move |(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// The value of a key that may appear only once. An empty value counts as missing, because forms send those.
    pub(super) fn param(&self, key: &str) -> Result<Option<&str>, ApiError> {
        let mut found = self.query.iter().filter(|(name, value)| name == key && !value.is_empty());
        let first = found.next().map(|(_, value)| value.as_str());
        match found.next() {
            Some(_) => Err(ApiError::bad_param(format!("`{key}` is given twice"))),
            None => Ok(first),
        }
    }

    pub(super) fn parse_param<T: FromStr>(&self, key: &str, allowed: &str) -> Result<Option<T>, ApiError> {
        let Some(text) = self.param(key)? else { return Ok(None) };
        let wrong = |_| ApiError::bad_param(format!("`{key}` must be {allowed}, not `{}`", excerpt(text)));
        text.parse().map(Some).map_err(wrong)
    }

    pub(super) fn flag(&self, key: &str) -> Result<Option<bool>, ApiError> {
        self.parse_param(key, "true or false")
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        serde_json::from_slice(&self.body)
            .map_err(|error| ApiError::bad_request(format!("the body is invalid: {error}")))
    }
}

/// Makes a caller's text printable and short enough for a message.
pub(super) fn excerpt(text: &str) -> String {
    const MAX_CHARS: usize = 100;
    let printable = brokerd_config::printable(text);
    match printable.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}..", &printable[..end]),
        None => printable,
    }
}

/// Parses a query. Refuses invalid UTF-8, because replacing it could result in another client id.
pub(super) fn parse_query(text: Option<&str>) -> Result<Vec<(String, String)>, ApiError> {
    let text = text.unwrap_or_default();
    percent_decode_str(text).decode_utf8().map_err(|_| ApiError::bad_param("the query is not UTF-8"))?;
    Ok(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
}

/// Decodes a part of a path exactly once: `a%252Fb` is the client id `a%2Fb`.
pub(super) fn decode_segment(text: &str) -> Option<String> {
    percent_decode_str(text).decode_utf8().ok().map(Into::into)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    fn call(text: &str) -> Call {
        Call {
            parts: Vec::new(),
            query: parse_query(Some(text)).unwrap(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            caller: None,
            from: IpAddr::from([127, 0, 0, 1]),
        }
    }

    #[test]
    fn query_is_decoded_once_and_validated() {
        let call = call("clientid=a%2Bb&clientid=c+d&limit=10&page=x&empty=");
        assert_eq!(call.params("clientid").collect::<Vec<_>>(), ["a+b", "c d"]);
        assert_eq!(call.param("clientid").unwrap_err().message, "`clientid` is given twice");
        assert_eq!(call.parse_param::<u32>("limit", "a number").unwrap(), Some(10));
        assert_eq!(
            call.parse_param::<u32>("page", "a number").unwrap_err().message,
            "`page` must be a number, not `x`"
        );
        assert_eq!(call.param("empty"), Ok(None));
        assert!(parse_query(Some("a=%ff")).is_err());
        assert_eq!(decode_segment("a%252Fb+%20").as_deref(), Some("a%2Fb+ "));
        assert_eq!(decode_segment("%ff"), None);
    }
}
