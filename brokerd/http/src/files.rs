//! The files of the dashboard, which are compiled into the program. Never reads from disk.

use std::io::Read;
use std::sync::OnceLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flate2::Compression;
use flate2::read::GzEncoder;
use hyper::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, ETAG, HeaderName, HeaderValue, IF_NONE_MATCH, VARY,
};
use hyper::{HeaderMap, Method, StatusCode};

use super::answer::{self, Answer};

/// The content security policy. Allows only our own files, and never text as markup or script.
const CSP_HEADER_VALUE: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'self'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

pub(super) struct File {
    path: &'static str,
    kind: &'static str,
    bytes: &'static [u8],
    /// `None` if the compression has failed.
    gzipped: OnceLock<Option<Vec<u8>>>,
}

macro_rules! files {
    ($($path:literal = $name:literal: $kind:ident,)*) => {
        static FILES: [File; [$($path),*].len()] = [$(File {
            path: $path,
            kind: $kind,
            bytes: include_bytes!(concat!("dashboard/", $name)),
            gzipped: OnceLock::new(),
        },)*];
    };
}

files! {
    "/" = "index.html": HTML,
    "/icon.svg" = "icon.svg": IMAGE,
    "/style.css" = "style.css": STYLE,
    "/access-rule-form.js" = "access-rule-form.js": SCRIPT,
    "/access-rules.js" = "access-rules.js": SCRIPT,
    "/access.js" = "access.js": SCRIPT,
    "/alarm-link.js" = "alarm-link.js": SCRIPT,
    "/api.js" = "api.js": SCRIPT,
    "/bans.js" = "bans.js": SCRIPT,
    "/bridge-form.js" = "bridge-form.js": SCRIPT,
    "/bridges.js" = "bridges.js": SCRIPT,
    "/chart.js" = "chart.js": SCRIPT,
    "/client-events.js" = "client-events.js": SCRIPT,
    "/client-queue.js" = "client-queue.js": SCRIPT,
    "/client.js" = "client.js": SCRIPT,
    "/clients.js" = "clients.js": SCRIPT,
    "/dead.js" = "dead.js": SCRIPT,
    "/dom.js" = "dom.js": SCRIPT,
    "/fields.js" = "fields.js": SCRIPT,
    "/form-dialog.js" = "form-dialog.js": SCRIPT,
    "/forms.js" = "forms.js": SCRIPT,
    "/history-form.js" = "history-form.js": SCRIPT,
    "/history.js" = "history.js": SCRIPT,
    "/json.js" = "json.js": SCRIPT,
    "/login-sources.js" = "login-sources.js": SCRIPT,
    "/login.js" = "login.js": SCRIPT,
    "/main.js" = "main.js": SCRIPT,
    "/message-history.js" = "message-history.js": SCRIPT,
    "/message-search.js" = "message-search.js": SCRIPT,
    "/messages.js" = "messages.js": SCRIPT,
    "/mqtt.js" = "mqtt.js": SCRIPT,
    "/now.js" = "now.js": SCRIPT,
    "/parts.js" = "parts.js": SCRIPT,
    "/payload.js" = "payload.js": SCRIPT,
    "/plot.js" = "plot.js": SCRIPT,
    "/pointer.js" = "pointer.js": SCRIPT,
    "/publish.js" = "publish.js": SCRIPT,
    "/rule-actions.js" = "rule-actions.js": SCRIPT,
    "/rule-editor.js" = "rule-editor.js": SCRIPT,
    "/rule-reference.js" = "rule-reference.js": SCRIPT,
    "/rule-test.js" = "rule-test.js": SCRIPT,
    "/rules.js" = "rules.js": SCRIPT,
    "/secrets.js" = "secrets.js": SCRIPT,
    "/section-fields.js" = "section-fields.js": SCRIPT,
    "/sparkplug.js" = "sparkplug.js": SCRIPT,
    "/stored-controls.js" = "stored-controls.js": SCRIPT,
    "/stored.js" = "stored.js": SCRIPT,
    "/subscriptions.js" = "subscriptions.js": SCRIPT,
    "/system.js" = "system.js": SCRIPT,
    "/tenant-deletion.js" = "tenant-deletion.js": SCRIPT,
    "/tenant-form.js" = "tenant-form.js": SCRIPT,
    "/tenants.js" = "tenants.js": SCRIPT,
    "/topic-chart.js" = "topic-chart.js": SCRIPT,
    "/topic-detail.js" = "topic-detail.js": SCRIPT,
    "/topic-filter.js" = "topic-filter.js": SCRIPT,
    "/topic-recorder.js" = "topic-recorder.js": SCRIPT,
    "/topic-values.js" = "topic-values.js": SCRIPT,
    "/topics.js" = "topics.js": SCRIPT,
    "/tree-model.js" = "tree-model.js": SCRIPT,
    "/tree.js" = "tree.js": SCRIPT,
    "/user-groups.js" = "user-groups.js": SCRIPT,
    "/users.js" = "users.js": SCRIPT,
    "/watch.js" = "watch.js": SCRIPT,
    "/words.js" = "words.js": SCRIPT,
}
const IMAGE: &str = "image/svg+xml";

pub(super) fn find(method: &Method, path: &str) -> Option<&'static File> {
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    FILES.iter().find(|file| is_read && file.path == path)
}

/// Browsers list `gzip` without a weight. Any other client gets the plain file.
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let codings = headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    codings.split(',').any(|coding| coding.trim() == "gzip")
}

impl File {
    fn gzipped(&self) -> Option<&[u8]> {
        let compress = || {
            let mut gzipped = Vec::new();
            GzEncoder::new(self.bytes, Compression::default()).read_to_end(&mut gzipped).ok().map(|_| gzipped)
        };
        self.gzipped.get_or_init(compress).as_deref()
    }

    pub(super) fn answer(&'static self, headers: &HeaderMap) -> Answer {
        let gzipped = accepts_gzip(headers).then(|| self.gzipped()).flatten();
        let bytes = gzipped.unwrap_or(self.bytes);
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes);
        let tag = format!("\"{}\"", URL_SAFE_NO_PAD.encode(&digest.as_ref()[..12]));
        let is_known = headers.get(IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes());
        let mut answer = if is_known {
            answer::with_bytes(StatusCode::NOT_MODIFIED, self.kind, "")
        } else {
            answer::with_bytes(StatusCode::OK, self.kind, bytes)
        };
        let headers = answer.headers_mut();
        headers.extend(gzipped.map(|_| (CONTENT_ENCODING, HeaderValue::from_static("gzip"))));
        headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
        // The browser must check each time whether a file has changed. Otherwise it could use old files after an
        // upgrade.
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        headers.extend(HeaderValue::from_str(&tag).map(|tag| (ETAG, tag)));
        headers.insert(HeaderName::from_static("content-security-policy"), HeaderValue::from_static(CSP_HEADER_VALUE));
        headers.insert(HeaderName::from_static("referrer-policy"), HeaderValue::from_static("no-referrer"));
        headers.insert(HeaderName::from_static("x-frame-options"), HeaderValue::from_static("DENY"));
        answer
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    fn text(file: &File) -> &str {
        std::str::from_utf8(file.bytes).unwrap()
    }

    /// The policy would block the file, and the page would be incomplete.
    #[test]
    fn referenced_files_exist_and_are_local() {
        for file in FILES.iter().filter(|file| file.kind != IMAGE) {
            let others = text(file).replace("http://www.w3.org/2000/svg", ""); // an XML namespace
            assert!(!others.contains("http://") && !others.contains("https://"), "{} names another host", file.path);
            for named in text(file).split(['"', '\'']).filter(|word| word.starts_with("./")) {
                let path = named.trim_start_matches('.');
                assert!(find(&Method::GET, path).is_some(), "{} names {named}", file.path);
            }
        }
    }

    #[test]
    fn files_use_no_html_injection_sinks() {
        for file in &FILES {
            for door in
                ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", " style=", "onclick="]
            {
                assert!(!text(file).contains(door), "{}: {door}", file.path);
            }
        }
    }

    /// For slow connections: the bytes that a browser downloads.
    #[test]
    fn the_page_is_small() {
        assert!(FILES.iter().map(|file| file.gzipped().unwrap().len()).sum::<usize>() < 150 * 1024);
    }
}
