//! An HTTP action becomes a webhook with one request for each message.

use std::collections::BTreeMap;

use rules::{Format, ShapeText, SinkKind};

use super::super::connection::{
    CONNECTION_HEADERS, PUBLIC_HEADERS, RESERVED_HEADERS, Translated, required_text, set_headers, split_url, text,
};
use super::draft::BridgeDraft;

pub(super) fn translate(draft: &mut BridgeDraft<'_>) -> Translated<()> {
    let (url, parameters) = (required_text(draft.connector, "url")?.trim(), draft.parameters);
    let (scheme, host, base) = split_url(url)?;
    let path = join_paths(base, text(parameters, "path").unwrap_or_default());
    if !path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
        return Err("the path has `#`, a space or a character that is not ASCII: encode it, as in %20".into());
    }
    let template = Some(&*path).filter(|path| path.contains("${"));
    draft.section.set_text("address", &format!("{scheme}://{host}{}", if template.is_some() { "" } else { &path }));
    draft.section.set_text("format", "single");
    let method = text(parameters, "method").unwrap_or("post").to_ascii_uppercase();
    // EMQX sends no body with GET and DELETE.
    let body = match (&*method, text(parameters, "body")) {
        ("POST" | "PUT" | "PATCH", body) => body,
        ("GET", _) => None,
        ("DELETE", _) => Some(""),
        _ => return Err("`method` is not a fixed method: write post, put, patch, get or delete".into()),
    };
    if method != "POST" {
        draft.section.set_text("method", &method);
    }
    let mut headers = headers(draft)?;
    let content_type = headers.entry("content-type".into()).or_insert("application/json");
    if content_type.starts_with("application/x-www-form-urlencoded") && body.is_some() {
        draft.note("brokerd percent-encodes the values in a form. If the rule encodes them too, remove that");
    }
    let (format, content_type) = (Some(Format::Single), Some(*content_type));
    draft.set_templates(SinkKind::Http, ShapeText { body, path: template, format, content_type, key: None })?;
    write_headers(draft, &headers)?;
    draft.set_tls(SinkKind::Http, scheme == "https")
}

/// The path and query of the connector, followed by those of the action.
fn join_paths(base: &str, more: &str) -> String {
    let [(base, first), (more, second)] = [base, more].map(|it| it.split_once('?').unwrap_or((it, "")));
    let path = match (base, more) {
        ("", "") => "/".to_owned(),
        (_, "") => base.to_owned(),
        _ => format!("{}/{}", base.trim_end_matches('/'), more.trim_start_matches('/')),
    };
    let query = [first, second].into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>().join("&");
    if query.is_empty() { path } else { format!("{path}?{query}") }
}

/// The headers of the action override those of the connector.
fn headers<'a>(draft: &BridgeDraft<'a>) -> Translated<BTreeMap<String, &'a str>> {
    let mut headers = BTreeMap::new();
    for node in [draft.connector, draft.parameters].into_iter().filter_map(|it| it.get("headers")) {
        for (name, value) in node.children() {
            let value = value.text().filter(|_| node.is_object());
            headers.insert(name.to_ascii_lowercase(), value.ok_or("a header is not a text: write NAME = \"VALUE\"")?);
        }
        if node.is_object() {
            node.consume();
        }
    }
    headers.retain(|name, _| !CONNECTION_HEADERS.contains(&&**name));
    headers.values_mut().for_each(|value| *value = value.trim());
    Ok(headers)
}

pub(super) fn write_headers(draft: &mut BridgeDraft<'_>, headers: &BTreeMap<String, &str>) -> Translated<()> {
    let (mut public, mut secret) = (Vec::new(), Vec::new());
    for (name, value) in headers {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
            return Err(
                "the name of a header has a placeholder or another special character: write a fixed name".into()
            );
        }
        let why = if value.contains("${") {
            "has a placeholder, but brokerd's headers are fixed: move the value into the path or the body"
        } else if RESERVED_HEADERS.contains(&&**name) {
            "is set by brokerd itself: remove it"
        } else if !value.chars().all(|c| matches!(c, ' '..='~')) {
            "has a character that is not printable ASCII: encode it"
        } else {
            if PUBLIC_HEADERS.contains(&&**name) { &mut public } else { &mut secret }.push(format!("{name}: {value}"));
            continue;
        };
        return Err(format!("the header `{name}` {why}"));
    }
    set_headers(&mut draft.section, &public, &secret)
}
