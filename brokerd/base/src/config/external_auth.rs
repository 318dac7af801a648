//! `[auth.jwt]` and `[auth.http]`: external sources of identity.

use std::path::PathBuf;
use std::time::Duration;

use super::discovery::{is_open, is_url};
use super::notation::is_path;
use super::reader::Reader;
use super::{Auth, Config};

const KEYS: &str = "a path, or an https URL, as in https://id.example.org/jwks";
const URL: &str = "an http or https URL, as in https://users.example.org/mqtt";
const TEXT: &str = "a text of 1 to 1024 bytes";
const ON_DOWN: &str = "refuse, cached or next";
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// `scheme://host:port`
    pub base: String,
    /// The rest, from `/` on.
    pub path: String,
}

impl Url {
    fn parse(text: &str) -> Option<Self> {
        let host = text.find("://")? + 3;
        let (base, path) = text.split_at(text[host..].find('/').map_or(text.len(), |at| host + at));
        let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
        let path = if path.is_empty() { "/" } else { path };
        (is_url(base) && is_plain).then(|| Self { base: base.to_owned(), path: path.to_owned() })
    }

    fn is_open(&self) -> bool {
        is_open(&self.base)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    File(PathBuf),
    Url(Url),
}

impl Keys {
    /// Refuses keys over plain HTTP, because whoever can change them can create tokens for everybody.
    fn parse(text: &str) -> Option<Self> {
        if text.contains("://") {
            return Url::parse(text).filter(|url| !url.is_open()).map(Self::Url);
        }
        is_path(text).then(|| Self::File(text.into()))
    }
}

/// `[auth.jwt]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jwt {
    pub keys: Option<Keys>,
    /// The file with the secret that this node shares with the issuer.
    pub secret_file: Option<PathBuf>,
    /// The issuer: `iss`.
    pub issuer: String,
    /// The recipient: `aud`.
    pub audience: String,
    /// The claim with the user name.
    pub username: String,
    /// The claim with the groups, if there is one.
    pub groups: Option<String>,
    /// The claim with rules that limit the client.
    pub acl: String,
    pub tls_ca: PathBuf,
}

/// `[auth.http]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthHttp {
    pub url: Url,
    pub on_down: OnDown,
    /// How long an earlier answer is valid for `on_down`.
    pub cache_for: Duration,
    /// How long to refuse a client without asking the service again.
    pub refused_for: Duration,
    pub timeout: Duration,
    pub connections: usize,
    pub tls_ca: PathBuf,
}

/// What to do with a client while the service does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDown {
    /// Ask the client to return later.
    Refuse,
    /// Accept the client if the service accepted it recently.
    Cached,
    /// Ask the next source.
    Next,
}

fn text(r: &mut Reader, key: &str) -> Option<String> {
    let fits = |text: &str| (1..=1024).contains(&text.len()) && !text.contains(char::is_control);
    r.text(key, TEXT, |text| fits(text).then(|| text.to_owned()))
}

/// Reads all keys, so that they are known, but returns `None` if the source is not configured.
pub(super) fn jwt(r: &mut Reader) -> Option<Jwt> {
    r.section("auth.jwt");
    let jwt = Jwt {
        keys: r.text("auth.jwt.keys", KEYS, Keys::parse),
        secret_file: r.path("auth.jwt.secret_file"),
        issuer: text(r, "auth.jwt.issuer").unwrap_or_default(),
        audience: text(r, "auth.jwt.audience").unwrap_or_default(),
        username: text(r, "auth.jwt.username").unwrap_or_else(|| "sub".into()),
        groups: text(r, "auth.jwt.groups"),
        acl: text(r, "auth.jwt.acl").unwrap_or_else(|| "acl".into()),
        tls_ca: r.path("auth.jwt.tls_ca").unwrap_or_else(|| AUTHORITIES.into()),
    };
    (jwt.keys.is_some() || jwt.secret_file.is_some()).then_some(jwt)
}

pub(super) fn http(r: &mut Reader) -> Option<AuthHttp> {
    let on_down = |text: &str| match text {
        "refuse" => Some(OnDown::Refuse),
        "cached" => Some(OnDown::Cached),
        "next" => Some(OnDown::Next),
        _ => None,
    };
    let (second, day) = (Duration::from_secs(1), Duration::from_secs(86_400));
    r.section("auth.http");
    let url = r.text("auth.http.url", URL, Url::parse);
    let on_down = r.text("auth.http.on_down", ON_DOWN, on_down).unwrap_or(OnDown::Refuse);
    let cache_for = r.duration("auth.http.cache_for", 3600 * second, second..=30 * day);
    let refused_for = r.duration("auth.http.refused_for", 10 * second, Duration::ZERO..=300 * second);
    let timeout = r.duration("auth.http.timeout", 2 * second, second / 10..=60 * second);
    let connections = r.integer("auth.http.connections", 64, 1..=10_000);
    let tls_ca = r.path("auth.http.tls_ca").unwrap_or_else(|| AUTHORITIES.into());
    url.map(|url| AuthHttp { url, on_down, cache_for, refused_for, timeout, connections, tls_ca })
}

pub(super) fn check(r: &mut Reader, config: &Config) {
    let Auth { jwt, http, identities, .. } = &config.auth;
    for key in ["issuer", "audience", "username", "groups", "acl", "tls_ca"].map(|name| format!("auth.jwt.{name}")) {
        let is_needed = ["issuer", "audience"].iter().any(|name| key.ends_with(name));
        match (jwt, r.is_set(&key)) {
            (None, true) if !r.is_set("auth.jwt.keys") && !r.is_set("auth.jwt.secret_file") => {
                r.refuse(&key, "has no effect without auth.jwt.keys: set it to the file or URL of the token keys");
            }
            (Some(_), false) if is_needed => r.refuse(
                &key,
                format!("is missing, so tokens issued for other services would be valid here: expected {TEXT}"),
            ),
            _ => {}
        }
    }
    if jwt.as_ref().is_some_and(|jwt| jwt.groups.is_some()) && !identities {
        r.refuse("auth.jwt.groups", "names groups of the user database: set auth.identities = true");
    }
    for name in ["on_down", "cache_for", "refused_for", "timeout", "connections", "tls_ca"] {
        let key = format!("auth.http.{name}");
        if r.is_set(&key) && !r.is_set("auth.http.url") {
            r.refuse(&key, "has no effect without auth.http.url: set it to the URL of the service");
        }
    }
    if let Some(http) = http {
        if http.on_down != OnDown::Cached && r.is_set("auth.http.cache_for") {
            r.refuse("auth.http.cache_for", "has no effect without auth.http.on_down = \"cached\"");
        }
        if http.on_down == OnDown::Next {
            r.warn(
                "auth.http.on_down",
                "while the service is down, a client that it would refuse may connect if the next source accepts it",
            );
        }
        if http.url.is_open() {
            r.warn("auth.http.url", "would send passwords unencrypted: use https");
        }
    }
}
