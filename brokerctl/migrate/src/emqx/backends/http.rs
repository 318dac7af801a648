//! Writes the request that EMQX sends to an HTTP service.

use std::collections::BTreeMap;

use super::super::connection::{
    CONNECTION_HEADERS, PUBLIC_HEADERS, RESERVED_HEADERS, Translated, fits_secret_file, required_text, set_headers,
    split_url, text,
};
use super::super::node::Node;
use super::draft::{BackendDraft, BackendRole};
use super::template::{form_encoded, literal_value, split_at_placeholders};

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";
/// EMQX's default headers that brokerd sends too, or does not need.
const DEFAULT_HEADERS: [(&str, &str); 3] = [("accept", JSON), ("cache-control", "no-cache"), ("content-type", JSON)];
/// A field whose name has one of these endings holds a secret.
const SECRET_ENDINGS: [&str; 12] = [
    "auth",
    "authorization",
    "cookie",
    "credential",
    "credentials",
    "key",
    "pass",
    "passwd",
    "password",
    "pwd",
    "signature",
    "token",
];

type Fields = BTreeMap<String, String>;

pub(super) fn translate(draft: &mut BackendDraft<'_>) -> Translated<()> {
    let node = draft.node;
    let url = required_text(node, "url")?.trim();
    if url.split('/').nth(2).is_some_and(|host| host.split('?').next().is_some_and(|host| host.contains("${"))) {
        return Err("the host in `url` has a placeholder: write a fixed host".into());
    }
    let (scheme, host, target) = split_url(url)?;
    if !target.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
        return Err("`url` has `#`, a space or a character that is not ASCII: encode it, as in %20".into());
    }
    let is_get = match text(node, "method") {
        Some("get") => true,
        Some("post") | None => false,
        Some(_) => return Err("`method` is not valid: write get or post".into()),
    };
    let mut headers: Fields =
        fields(node, "headers")?.into_iter().map(|it| (it.0.to_ascii_lowercase(), it.1)).collect();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    draft.record_placeholders(path, "url")?;
    let mut secret = None;
    let mut query = hide_secret(draft, "url", form_urlencoded::parse(query.as_bytes()).into_owned(), &mut secret)?;
    let mut body = hide_secret(draft, "body", fields(node, "body")?, &mut secret)?;
    if is_get {
        query.append(&mut body);
        headers.remove("content-type");
    }
    let (path, mark) = (if path.is_empty() { "/" } else { path }, if query.is_empty() { "" } else { "?" });
    draft.set_template("url", &format!("{scheme}://{host}{path}{mark}{}", encode_form(&query)))?;
    if is_get {
        draft.section.set_text("method", "GET");
    } else {
        draft.set_template("body", &encode(body, headers.get("content-type").map_or(JSON, String::as_str))?)?;
    }
    if draft.purpose == BackendRole::Login {
        draft.section.set("ignore_4xx", true);
    }
    draft.section.set_secret("secret_file", "secret", secret);
    write_headers(draft, &headers)?;
    draft.set_timeout("request_timeout", if draft.purpose == BackendRole::Login { "5s" } else { "30s" });
    if !node.has_text_at("oauth2.enable", "true") {
        node.ignore("oauth2");
    }
    draft.set_tls(scheme == "https", host)
}

/// Consumes an object of texts. EMQX also accepts it as a text with JSON.
fn fields(node: &Node, key: &str) -> Translated<Fields> {
    let Some(object) = node.get(key) else { return Ok(Fields::new()) };
    object.consume();
    let field = |(name, value): (String, &Node)| Some((name, value.text().filter(|_| object.is_object())?.to_owned()));
    let fields = match object.text().filter(|it| !it.is_empty()) {
        Some(json) => serde_json::from_str(json).ok(),
        None => object.children().into_iter().map(field).collect(),
    };
    fields.ok_or_else(|| format!("`{key}` is not an object of texts: write NAME = \"VALUE\" for each field"))
}

/// Checks the fields of the setting `key`, and replaces a fixed secret with `${secret}`.
fn hide_secret(
    draft: &mut BackendDraft<'_>,
    key: &str,
    fields: impl IntoIterator<Item = (String, String)>,
    secret: &mut Option<String>,
) -> Translated<Vec<(String, String)>> {
    let hide = |(name, value): (String, String)| {
        // EMQX no longer has the password when it checks a topic, and sends this placeholder as text.
        if draft.purpose == BackendRole::Topics && value == "${password}" && !name.contains("${") {
            return Ok((name, "${$}{password}".to_owned()));
        }
        check_field(draft, key, &name, &value)?;
        let Some(found) = literal_value(&value).filter(|it| !it.is_empty() && is_secret(&name)) else {
            return Ok((name, value));
        };
        if !fits_secret_file(&found) {
            return Err(format!(
                "a file cannot hold the secret in `{key}`, because of its spaces or quotes: change it"
            ));
        }
        if secret.replace(found.clone()).is_some_and(|other| other != found) {
            return Err(
                "`url` and `body` have several secrets, but brokerd has one file: move them into headers".into()
            );
        }
        Ok((name, "${secret}".to_owned()))
    };
    fields.into_iter().map(hide).collect()
}

fn check_field(draft: &mut BackendDraft<'_>, key: &str, name: &str, value: &str) -> Translated<()> {
    if name.contains("${") {
        return Err(format!("a name in `{key}` has a placeholder: write a fixed name"));
    }
    draft.record_placeholders(value, key)?;
    // A short word beside a placeholder is a label, as in `Bearer ${password}`.
    let mut words = split_at_placeholders(value).flat_map(|(fixed, _)| fixed.split([' ', ':', '=', '/']));
    if is_secret(name) && literal_value(value).is_none() && words.any(|word| word.len() > "Bearer".len()) {
        return Err(format!("a value in `{key}` has both a secret and a placeholder: send them in two fields"));
    }
    Ok(())
}

fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.contains("secret") || SECRET_ENDINGS.iter().any(|ending| name.ends_with(ending))
}

fn encode_form(fields: &[(String, String)]) -> String {
    let pairs = fields.iter().map(|(name, value)| format!("{}={}", form_encoded(name), form_encoded(value)));
    pairs.collect::<Vec<_>>().join("&")
}

fn encode(body: Vec<(String, String)>, content_type: &str) -> Translated<String> {
    match content_type.split(';').next().map(str::trim) {
        Some(JSON) => Ok(serde_json::Value::from_iter(body).to_string()),
        Some(FORM) if !body.is_empty() => Ok(encode_form(&body)),
        Some(FORM) => Err("brokerd cannot send an empty form: remove the header `content-type`".into()),
        _ => Err(format!("the header `content-type` is not valid: write {JSON} or {FORM}")),
    }
}

fn write_headers(draft: &mut BackendDraft<'_>, headers: &Fields) -> Translated<()> {
    let (mut public, mut secret) = (Vec::new(), Vec::new());
    for (name, value) in headers.iter().map(|(name, value)| (name.as_str(), value.trim())) {
        if CONNECTION_HEADERS.contains(&name) || DEFAULT_HEADERS.contains(&(name, value)) {
            continue;
        }
        check_field(draft, "headers", name, value)?;
        let is_name = !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
        if !is_name || !value.chars().all(|c| matches!(c, ' '..='~')) {
            return Err("a header has a special character: remove or encode it".into());
        }
        if RESERVED_HEADERS.contains(&name) {
            return Err(format!("the header `{name}` is set by brokerd itself: remove it"));
        }
        match literal_value(value).filter(|_| !PUBLIC_HEADERS.contains(&name)) {
            Some(value) => secret.push(format!("{name}: {value}")),
            None => public.push(format!("{name}: {value}")),
        }
    }
    set_headers(&mut draft.section, &public, &secret)
}
