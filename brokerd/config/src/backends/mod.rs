//! `[auth.http]`, `[authz.postgres]` and similar sections: external backends for logins and permissions.

mod queries;

use std::path::PathBuf;
use std::time::Duration;

use ::rules::{NamedTemplate, Syntax};

use self::queries::{redis_command, sql_query};
use super::external_auth::{URL_HINT, Url};
use super::reader::{Reader, SYSTEM_CA};
use super::{Redis, SqlServer, attribute_name, bridges, redis, sql};

const TEMPLATE_HINT: &str = "a template of at most 16 KiB";
const FORM_TYPE: &str = "application/x-www-form-urlencoded";
const DEFAULT_QUEUE: usize = 20_000;

/// The placeholders that identify a client.
const CLIENT_VARS: [&str; 6] = ["username", "clientid", "peerhost", "peername", "cert_common_name", "cert_subject"];
const CONNECTION_VARS: [&str; 7] =
    ["peerport", "listener", "tenant", "proto_name", "mountpoint", "zone", "client_attrs.NAME"];
const LOGIN_VARS: [&str; 1] = ["password"];
const TOPIC_VARS: [&str; 5] = ["topic", "action", "access", "qos", "retain"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BackendKind {
    Http,
    Postgres,
    Mysql,
    Redis,
}

/// The purpose of a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Login,
    Permissions,
}

impl BackendKind {
    pub const ALL: [Self; 4] = [Self::Http, Self::Postgres, Self::Mysql, Self::Redis];

    /// The name in a list of sources.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["http", "postgres", "mysql", "redis"][self as usize]
    }

    #[must_use]
    pub const fn section(self, role: Role) -> &'static str {
        let of_login = ["auth.http", "auth.postgres", "auth.mysql", "auth.redis"];
        let of_permissions = ["authz.http", "authz.postgres", "authz.mysql", "authz.redis"];
        (if matches!(role, Role::Login) { of_login } else { of_permissions })[self as usize]
    }

    /// The key that turns the backend on.
    #[must_use]
    pub const fn key(self, role: Role) -> &'static str {
        let of_login = ["auth.http.url", "auth.postgres.query", "auth.mysql.query", "auth.redis.query"];
        let of_permissions = ["authz.http.url", "authz.postgres.query", "authz.mysql.query", "authz.redis.query"];
        (if matches!(role, Role::Login) { of_login } else { of_permissions })[self as usize]
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthBackend {
    pub kind: BackendKind,
    pub role: Role,
    pub target: AuthTarget,
    pub timeout: Duration,
    pub connections: usize,
    /// The maximum number of requests that wait for a connection.
    pub queue: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthTarget {
    Http(Box<AuthService>),
    Sql {
        server: Box<SqlServer>,
        /// In the syntax of the server.
        query: String,
        /// The placeholder for each parameter.
        parameters: Vec<String>,
    },
    Redis {
        server: Box<Redis>,
        words: Vec<NamedTemplate>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthService {
    pub url: Url,
    pub path: NamedTemplate,
    pub method: hyper::Method,
    pub headers: Vec<(String, NamedTemplate)>,
    pub headers_file: Option<PathBuf>,
    pub body: AuthBody,
    pub secret_file: Option<PathBuf>,
    pub tls_ca: PathBuf,
    /// This node's certificate and key.
    pub tls_own: Option<(PathBuf, PathBuf)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthBody {
    None,
    /// A JSON object with the values of these placeholders, without those that the client lacks.
    Fields(&'static [&'static str]),
    Template(NamedTemplate),
}

impl AuthBackend {
    /// Whether the value of a placeholder is part of the request.
    #[must_use]
    pub fn uses(&self, name: &str) -> bool {
        self.uses_any(|used| used == name)
    }

    /// Whether the request has such a placeholder.
    #[must_use]
    pub fn uses_any(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        let has = |template: &NamedTemplate| template.parts().any(|(_, used)| is_wanted(used));
        match &self.target {
            AuthTarget::Http(service) => {
                let in_body = match &service.body {
                    AuthBody::None => false,
                    AuthBody::Fields(names) => names.iter().any(|used| is_wanted(used)),
                    AuthBody::Template(body) => has(body),
                };
                in_body || has(&service.path) || service.headers.iter().any(|(_, value)| has(value))
            }
            AuthTarget::Sql { parameters, .. } => parameters.iter().any(|used| is_wanted(used)),
            AuthTarget::Redis { words, .. } => words.iter().any(has),
        }
    }

    /// The URL or address for display. Omits the path and the query of a URL, which may contain a secret.
    #[must_use]
    pub fn place(&self) -> String {
        match &self.target {
            AuthTarget::Http(service) => service.url.base.clone(),
            AuthTarget::Sql { server, .. } => server.address.clone(),
            AuthTarget::Redis { server, .. } => server.address.clone(),
        }
    }
}

/// Reads all keys, so that they are known, but returns `None` if the backend is not configured.
pub(super) fn read(r: &mut Reader, kind: BackendKind, role: Role, queue: Option<usize>) -> Option<AuthBackend> {
    let (section, main) = (kind.section(role), kind.key(role));
    r.section(section);
    let key = |name: &str| format!("{section}.{name}");
    let of_role: &[&str] = if role == Role::Login { &LOGIN_VARS } else { &TOPIC_VARS };
    let names = [&CLIENT_VARS[..], of_role, &CONNECTION_VARS].concat();
    let target = match kind {
        BackendKind::Http => read_service(r, role, &[&names[..], &["secret"]].concat()),
        BackendKind::Postgres | BackendKind::Mysql => {
            let server = Box::new(sql::read_server(r, section, if kind == BackendKind::Mysql { 3306 } else { 5432 }));
            let query = read_template(r, main, |text| sql_query(text, kind == BackendKind::Mysql, &names));
            query.map(|(query, parameters)| AuthTarget::Sql { server, query, parameters })
        }
        BackendKind::Redis => {
            let server = Box::new(redis::read_server(r, section));
            let words = read_template(r, main, |text| redis_command(text, role == Role::Login, &names));
            words.map(|words| AuthTarget::Redis { server, words })
        }
    };
    let second = Duration::from_secs(1);
    let timeout = r.duration(&key("timeout"), 2 * second, second / 10..=60 * second);
    let connections = r.integer(&key("connections"), if kind == BackendKind::Http { 64 } else { 8 }, 1..=10_000);
    let queue = r.integer(&key("queue"), queue.unwrap_or(DEFAULT_QUEUE), 0..=1_000_000);
    let backend = AuthBackend { kind, role, target: target?, timeout, connections, queue };
    if !backend
        .uses_any(|name| CLIENT_VARS.contains(&name) || of_role.contains(&name) || attribute_name(name).is_some())
    {
        r.refuse(main, "the request is the same for all clients: add a placeholder, such as ${username}");
    }
    if kind != BackendKind::Http && r.is_set(&key("password")) && r.is_set(&key("password_file")) {
        r.refuse(&key("password_file"), format!("{section}.password is set too: remove one of the two"));
    }
    if kind == BackendKind::Http && backend.uses("secret") != r.is_set(&key("secret_file")) {
        r.refuse(&key("secret_file"), "belongs to the placeholder ${secret}: use both, or neither");
    }
    Some(backend)
}

/// Refuses the keys of a backend that is not turned on. Call this after all of them were read.
pub(super) fn refuse_unused_keys(r: &mut Reader, kind: BackendKind, role: Role) {
    let main = kind.key(role);
    let what = if kind == BackendKind::Http { "the URL of the service" } else { "the query for a client" };
    if !r.is_set(main) {
        for key in r.direct_keys(kind.section(role)).iter().filter(|key| r.is_known(key)).cloned().collect::<Vec<_>>() {
            r.refuse(&key, format!("has no effect without {main}: set it to {what}"));
        }
    }
}

fn read_template<T>(r: &mut Reader, key: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Option<T> {
    let text = r.text(key, TEMPLATE_HINT, |text| Some(text.to_owned()))?;
    parse(&text).map_err(|why| r.refuse(key, why)).ok()
}

fn read_service(r: &mut Reader, role: Role, names: &[&str]) -> Option<AuthTarget> {
    let key = |name: &str| format!("{}.{name}", BackendKind::Http.section(role));
    let url = r.text(&key("url"), URL_HINT, Url::parse);
    let method = |text: &str| {
        let known = [hyper::Method::GET, hyper::Method::POST, hyper::Method::PUT];
        known.into_iter().find(|method| method.as_str().eq_ignore_ascii_case(text))
    };
    let method = r.text(&key("method"), "GET, POST or PUT", method).unwrap_or(hyper::Method::POST);
    let lines = r.list(&key("headers"), bridges::HEADERS_HINT, bridges::header);
    let is_form =
        lines.iter().any(|(name, value)| name == "content-type" && value.to_lowercase().starts_with(FORM_TYPE));
    let syntax = if is_form { Syntax::Form } else { Syntax::Json };
    let template = read_template(r, &key("body"), |text| NamedTemplate::parse(text, syntax, names));
    let (headers_file, secret_file) = (r.path(&key("headers_file")), r.path(&key("secret_file")));
    let tls_ca = r.path(&key("tls_ca")).unwrap_or_else(|| SYSTEM_CA.into());
    let tls_own = match (r.path(&key("tls_certificate")), r.path(&key("tls_key"))) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => return refuse_key(r, &key("tls_key"), "belongs to tls_certificate: set both, or neither"),
    };
    let url = url?;
    let body = match template {
        None if r.is_set(&key("body")) => return None,
        Some(_) if method == hyper::Method::GET => {
            return refuse_key(r, &key("body"), "a GET request has no body: put the placeholders into the URL");
        }
        Some(template) => AuthBody::Template(template),
        None if method == hyper::Method::GET => AuthBody::None,
        None if is_form => return refuse_key(r, &key("body"), "is missing: a form needs one, as in user=${username}"),
        None if role == Role::Login => AuthBody::Fields(&["username", "clientid", "password", "peerhost", "tenant"]),
        None => AuthBody::Fields(&["username", "clientid", "peerhost", "tenant", "action", "topic", "qos", "retain"]),
    };
    let path = NamedTemplate::parse(&url.path, Syntax::Url, names).map_err(|why| r.refuse(&key("url"), why)).ok()?;
    let header = |(name, value): (String, String)| Ok((name, NamedTemplate::parse(&value, Syntax::Header, names)?));
    let headers = lines.into_iter().map(header).collect::<Result<_, String>>();
    let headers = headers.map_err(|why| r.refuse(&key("headers"), why)).ok()?;
    if url.is_cleartext() {
        let what = if role == Role::Login { "would send passwords" } else { "would receive permissions" };
        r.warn(&key("url"), &format!("{what} unencrypted: use https"));
    }
    let service = AuthService { url, path, method, headers, headers_file, body, secret_file, tls_ca, tls_own };
    Some(AuthTarget::Http(Box::new(service)))
}

fn refuse_key<T>(r: &mut Reader, key: &str, why: &str) -> Option<T> {
    r.refuse(key, why);
    None
}
