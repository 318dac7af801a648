//! The protocol-specific part of a backend: builds a request from a client's values, and sends it.

use std::path::{Path, PathBuf};

use brokerd_base::http_client::{self, HttpError, HttpPool, HttpRequest, HttpService, JSON};
use brokerd_config::{self as config, AuthBackend, AuthBody, AuthService, AuthTarget, BackendKind};
use bytes::Bytes;
use files::tls::{Keys, Trust};
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use rules::Filling;
use serde_json::{Map, Value};
use store::lookup::{Cell, Database, Lookup, LookupError, Query, Rows};

use super::values::Placeholders;
use crate::auth::file::AccessError;

const MAX_RESPONSE_SIZE: usize = 64 << 10;

/// Not `Debug`, because it may contain a password.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(in crate::auth) enum Request {
    Http { path: String, headers: Vec<HeaderValue>, body: Option<Bytes> },
    Query(Vec<Option<String>>),
}

pub(in crate::auth) enum Reply {
    /// The status, the body and its `Content-Type`.
    Http(StatusCode, Bytes, Option<HeaderValue>),
    Rows(Rows),
    /// A client's value does not fit the column type in the database.
    WrongType,
    /// The response exceeds the limit that this text names.
    TooLarge(String),
}

/// The contents of the files that a backend names.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Secrets {
    /// The password of a database, or the value of `${secret}`.
    secret: Option<String>,
    headers: Vec<(String, String)>,
    /// Certificates and keys, only to notice a change.
    tls: Vec<Option<Vec<u8>>>,
}

pub(super) struct Driver {
    pub(super) secrets: Secrets,
    connections: Connections,
}

enum Connections {
    Http(HttpPool),
    Database(Lookup),
}

fn backend_error(settings: &AuthBackend, why: String) -> AccessError {
    AccessError::Backend { section: settings.kind.section(settings.role), why }
}

impl Secrets {
    pub(super) fn read(settings: &AuthBackend) -> Result<Self, AccessError> {
        let of = |key: &str, path: &Path, why: String| {
            // A value that is not a path may be the secret itself, so it is not shown.
            let is_path = path.is_absolute() || path.exists();
            let shown = if is_path { format!(" = `{}`", path.display()) } else { String::new() };
            backend_error(settings, format!("{key}{shown}: {why}"))
        };
        let word = |key: &str, path: &Option<PathBuf>| {
            let read =
                |path: &PathBuf| files::read_secret(path, files::Others::Nothing).map_err(|why| of(key, path, why));
            path.as_ref().map(read).transpose()
        };
        let password = |given: &Option<config::Secret>, path: &Option<PathBuf>| {
            Ok::<_, AccessError>(word("password_file", path)?.or_else(|| Some(given.as_ref()?.expose().to_owned())))
        };
        let (secret, headers, tls): (_, _, Vec<&PathBuf>) = match &settings.target {
            AuthTarget::Http(service) => {
                let read = |path: &PathBuf| config::read_headers(path).map_err(|why| of("headers_file", path, why));
                let own = service.tls_own.iter().flat_map(|(certificate, key)| [certificate, key]);
                let tls = own.chain([&service.tls_ca]).filter(|_| service.url.base.starts_with("https")).collect();
                (word("secret_file", &service.secret_file)?, service.headers_file.as_ref().map(read).transpose()?, tls)
            }
            AuthTarget::Sql { server, .. } => {
                let tls = server.tls_ca.file().filter(|_| server.is_encrypted());
                (password(&server.password, &server.password_file)?, None, tls.into_iter().collect())
            }
            AuthTarget::Redis { server, .. } => {
                (password(&server.password, &server.password_file)?, None, server.tls_ca.iter().collect())
            }
        };
        let tls = tls.into_iter().map(|path| path.is_file().then(|| std::fs::read(path).ok()).flatten()).collect();
        Ok(Self { secret, headers: headers.unwrap_or_default(), tls })
    }
}

impl Driver {
    pub(super) fn new(settings: &AuthBackend, secrets: Secrets) -> Result<Self, AccessError> {
        let database = |address: &str, name: String, user: Option<String>, tls_ca: Option<Trust>, query: Query| {
            let (password, timeout) = (secrets.secret.clone(), settings.timeout);
            let database = Database { address: address.to_owned(), name, user, password, tls_ca, timeout };
            Lookup::new(&database, query).map(Connections::Database)
        };
        let connections = match &settings.target {
            AuthTarget::Http(service) => {
                let trust = || http_client::trust(&service.tls_ca, service.tls_own.as_ref());
                let tls = service.url.base.starts_with("https").then(trust).transpose();
                let (base, keys) = (service.url.base.clone(), Keys::TLS_CA.with_certificate());
                let service = |tls| HttpService { base, tls, keys, max_response: MAX_RESPONSE_SIZE, is_guarded: true };
                tls.map(|tls| Connections::Http(HttpPool::new(service(tls), settings.connections)))
            }
            AuthTarget::Sql { server, query, .. } => {
                let kind = if settings.kind == BackendKind::Mysql { Query::Mysql } else { Query::Postgres };
                let tls_ca = server.is_encrypted().then(|| server.tls_ca.clone());
                database(
                    &server.address,
                    server.database.clone(),
                    Some(server.user.clone()),
                    tls_ca,
                    kind(query.clone()),
                )
            }
            AuthTarget::Redis { server, .. } => {
                let (name, user) = (server.database.to_string(), server.user.clone());
                database(&server.address, name, user, server.tls_ca.as_ref().map(Trust::from), Query::Redis)
            }
        };
        Ok(Self { connections: connections.map_err(|why| backend_error(settings, why))?, secrets })
    }

    pub(super) fn request(&self, settings: &AuthBackend, values: &Placeholders<'_>) -> Option<Request> {
        let secret = self.secrets.secret.as_deref().unwrap_or_default();
        let value = |name: &str| match name {
            "secret" => Filling::Text(secret.as_bytes().into()),
            _ => values.get(name).unwrap_or(Filling::Text(Vec::new().into())),
        };
        // PostgreSQL has no NUL in a text, and only a password can contain one.
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
        match &settings.target {
            AuthTarget::Http(service) => {
                let header = |(_, template): &(_, rules::NamedTemplate)| {
                    HeaderValue::from_bytes(&template.fill(&value).ok()?).ok()
                };
                let body = match &service.body {
                    AuthBody::None => None,
                    AuthBody::Fields(names) => Some(json_body(names, values)?.into()),
                    AuthBody::Template(template) => Some(template.fill(&value).ok()?.into()),
                };
                let path = text(service.path.fill(&value).ok()?).filter(|path| path.parse::<hyper::Uri>().is_ok())?;
                Some(Request::Http { path, headers: service.headers.iter().map(header).collect::<Option<_>>()?, body })
            }
            // A missing value is NULL. An empty text would match the rows that leave this column empty.
            AuthTarget::Sql { parameters, .. } => {
                let parameter = |name: &String| match (&**name, values.topic) {
                    // MySQL would read the text `true` as 0.
                    ("retain", Some(topic)) => Some(Some(u8::from(topic.retain).to_string())),
                    _ => values.bytes(name).map_or(Some(None), |it| text(it.into()).map(Some)),
                };
                parameters.iter().map(parameter).collect::<Option<_>>().map(Request::Query)
            }
            AuthTarget::Redis { words, .. } => {
                let words = words.iter().map(|word| text(word.fill(&value).ok()?).map(Some));
                words.collect::<Option<_>>().map(Request::Query)
            }
        }
    }

    pub(super) async fn send(&self, settings: &AuthBackend, request: &Request) -> Result<Reply, String> {
        match (&self.connections, &settings.target, request) {
            (Connections::Http(pool), AuthTarget::Http(service), Request::Http { path, headers, body }) => {
                let (path, mut headers) = (path.clone(), self.headers(service, headers)?);
                if body.is_some() {
                    headers.entry(CONTENT_TYPE).or_insert(JSON);
                }
                match pool.send(HttpRequest { method: service.method.clone(), path, headers, body: body.clone() }).await
                {
                    Err(error @ HttpError::TooLarge) => {
                        Ok(Reply::TooLarge(format!("{error} ({MAX_RESPONSE_SIZE} bytes)")))
                    }
                    Err(error) => Err(error.to_string()),
                    Ok(response) => {
                        let (mut head, body) = response.into_parts();
                        Ok(Reply::Http(head.status, body, head.headers.remove(CONTENT_TYPE)))
                    }
                }
            }
            (Connections::Database(lookup), _, Request::Query(values)) => match lookup.run(values).await {
                Ok(rows) => Ok(Reply::Rows(rows)),
                Err(LookupError::WrongType) => Ok(Reply::WrongType),
                Err(error @ LookupError::TooLarge) => Ok(Reply::TooLarge(error.to_string())),
                // PostgreSQL reports class 42 before it looks at any value.
                Err(LookupError::Query { code, .. })
                    if settings.uses("password") && !(code.len() == 5 && code.starts_with("42")) =>
                {
                    Err(format!("the query failed with code {code}; the message is hidden, as it may quote a password"))
                }
                Err(error) => Err(error.to_string().trim_end_matches('.').chars().take(300).collect()),
            },
            _ => Err("the request belongs to another backend".into()),
        }
    }

    fn headers(&self, service: &AuthService, values: &[HeaderValue]) -> Result<HeaderMap, String> {
        let map = |lines: &mut dyn Iterator<Item = (&String, Option<HeaderValue>)>| {
            let mut map = HeaderMap::new();
            for (name, value) in lines {
                let added = HeaderName::try_from(name).ok().zip(value).and_then(|it| map.try_append(it.0, it.1).ok());
                added.ok_or_else(|| format!("the header {name} cannot be sent"))?;
            }
            Ok::<_, String>(map)
        };
        let mut all = map(&mut service.headers.iter().zip(values).map(|((name, _), it)| (name, Some(it.clone()))))?;
        all.extend(map(&mut self.secrets.headers.iter().map(|(name, it)| (name, HeaderValue::from_str(it).ok())))?);
        Ok(all)
    }

    pub(super) fn reset_backoff(&self) {
        match &self.connections {
            Connections::Http(pool) => pool.end_backoff(),
            Connections::Database(lookup) => lookup.end_backoff(),
        }
    }

    pub(super) fn close(&self) {
        match &self.connections {
            Connections::Http(pool) => pool.close(),
            Connections::Database(lookup) => lookup.close(),
        }
    }
}

fn json_body(names: &[&str], values: &Placeholders<'_>) -> Option<String> {
    let mut object = Map::new();
    for name in names {
        let value = match values.get(name) {
            None => continue,
            Some(Filling::Text(text)) => std::str::from_utf8(&text).ok()?.into(),
            Some(Filling::Literal(text)) => serde_json::from_str(&text).ok()?,
        };
        object.insert((*name).to_owned(), value);
    }
    Some(Value::Object(object).to_string())
}

/// Parses the body of a 200 response, whose `result` must be allow, deny or ignore. EMQX also accepts a form.
pub(in crate::auth) fn parse_result(body: &[u8]) -> Result<(Option<bool>, Value), String> {
    let answer: Value = if is_form(body) {
        form_urlencoded::parse(body.trim_ascii_end()).map(|(name, value)| (name, value.into_owned())).collect()
    } else {
        serde_json::from_slice(body).map_err(|error| format!("its answer is not JSON: {error}"))?
    };
    match answer["result"].as_str() {
        Some("allow") => Ok((Some(true), answer)),
        Some("deny") => Ok((Some(false), answer)),
        Some("ignore") => Ok((None, answer)),
        _ => Err("its answer needs a `result` of allow, deny or ignore".into()),
    }
}

pub(in crate::auth) fn is_form(body: &[u8]) -> bool {
    body.starts_with(b"result=")
}

/// For `auth.strict`. EMQX reads a body only as the type that it declares.
pub(in crate::auth) fn check_content_type(body: &[u8], declared: Option<&HeaderValue>) -> Result<(), String> {
    let expected = if is_form(body) { "application/x-www-form-urlencoded" } else { "application/json" };
    if declared.is_some_and(|it| it.as_bytes().starts_with(expected.as_bytes())) {
        return Ok(());
    }
    let found = declared.map_or("none".into(), |it| String::from_utf8_lossy(it.as_bytes()));
    let found = brokerd_base::escape_for_log(&found);
    Err(format!("its answer needs the Content-Type {expected}, but has {found} (`auth.strict`)"))
}

/// The value of a row in the column with this name; `None` if there is no such column, or for NULL.
pub(in crate::auth) fn column<'r>(rows: &Rows, row: &'r [Cell], name: &str) -> Result<Option<&'r [u8]>, String> {
    let at = rows.columns.iter().position(|column| column.eq_ignore_ascii_case(name));
    match at.and_then(|at| row.get(at)) {
        None | Some(Cell::Null) => Ok(None),
        Some(Cell::Text(text)) => Ok(Some(text)),
        Some(Cell::Unreadable) => Err(format!("the column `{name}` has an unsupported type: cast it to text")),
    }
}
