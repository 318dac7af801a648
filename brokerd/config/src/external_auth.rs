//! External authenticators: `[auth.jwt]`, and the login settings of the backends in `[auth]`.

use std::path::PathBuf;
use std::time::Duration;

use super::backends::{self, AuthBackend, BackendKind, Role};
use super::discovery::{is_cleartext, is_url};
use super::notation::is_path;
use super::reader::{Reader, SYSTEM_CA};
use super::{Auth, Config};

const KEYS_HINT: &str = "a path, or an https URL, as in https://id.example.org/jwks";
pub(super) const URL_HINT: &str = "an http or https URL, as in https://users.example.org/mqtt";
const TEXT_HINT: &str = "a text of 1 to 1024 bytes";
const HASH_HINT: &str = "auto, plain, DIGEST, DIGEST:prefix, DIGEST:suffix or pbkdf2:DIGEST:ROUNDS";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// `scheme://host:port`
    pub base: String,
    /// The path and query, starting with `/`.
    pub path: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let host = text.find("://")? + 3;
        let (base, path) = text.split_at(text[host..].find(['/', '?']).map_or(text.len(), |at| host + at));
        let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        (is_url(base) && is_plain).then(|| Self { base: base.to_owned(), path })
    }

    pub(super) fn is_cleartext(&self) -> bool {
        is_cleartext(&self.base)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    File(PathBuf),
    Url(Url),
}

impl Keys {
    /// Refuses keys over plain HTTP: an attacker who replaces them can forge any token.
    fn parse(text: &str) -> Option<Self> {
        if text.contains("://") {
            return Url::parse(text).filter(|url| !url.is_cleartext()).map(Self::Url);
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

/// A backend that checks logins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthLogin {
    pub backend: AuthBackend,
    pub on_down: OnDown,
    /// How long an earlier answer is valid for `on_down`.
    pub cache_for: Duration,
    /// How long to refuse a client without asking the backend again.
    pub refused_for: Duration,
    /// Whether the HTTP statuses 400 to 499 mean `ignore`.
    pub ignore_4xx: bool,
    /// Only for databases.
    pub password_hash: PasswordHash,
}

/// How a database stores passwords.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordHash {
    /// Each hash names its algorithm.
    Auto,
    Plain,
    Unsalted(HashDigest),
    SaltFirst(HashDigest),
    SaltLast(HashDigest),
    Pbkdf2(HashDigest, u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashDigest {
    Md5,
    Sha1,
    Sha256,
    Sha512,
}

impl PasswordHash {
    fn parse(text: &str) -> Option<Self> {
        let digest = |name| match name {
            "md5" => Some(HashDigest::Md5),
            "sha1" => Some(HashDigest::Sha1),
            "sha256" => Some(HashDigest::Sha256),
            "sha512" => Some(HashDigest::Sha512),
            _ => None,
        };
        match text.split(':').collect::<Vec<_>>()[..] {
            ["auto"] => Some(Self::Auto),
            ["plain"] => Some(Self::Plain),
            [name] => digest(name).map(Self::Unsalted),
            [name, "prefix"] => digest(name).map(Self::SaltFirst),
            [name, "suffix"] => digest(name).map(Self::SaltLast),
            ["pbkdf2", name, rounds] if name != "md5" => {
                Some(Self::Pbkdf2(digest(name)?, rounds.parse().ok().filter(|it| (1..=1_000_000).contains(it))?))
            }
            _ => None,
        }
    }
}

impl Auth {
    /// The configured backends for logins.
    pub fn logins(&self) -> impl Iterator<Item = &AuthLogin> {
        [&self.http, &self.postgres, &self.mysql, &self.redis].into_iter().flatten()
    }
}

/// What to do with a client while the service does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDown {
    /// Tell the client to retry later.
    Refuse,
    /// Accept the client if the service accepted it recently.
    Cached,
    /// Ask the next source.
    Next,
}

pub(super) fn read_text(r: &mut Reader, key: &str) -> Option<String> {
    r.string(key, TEXT_HINT, |text| (1..=1024).contains(&text.len()) && !text.contains(char::is_control))
}

/// Reads all keys, so that they are known, but returns `None` if the source is not configured.
pub(super) fn read_jwt(r: &mut Reader) -> Option<Jwt> {
    r.section("auth.jwt");
    let jwt = Jwt {
        keys: r.text("auth.jwt.keys", KEYS_HINT, Keys::parse),
        secret_file: r.path("auth.jwt.secret_file"),
        issuer: read_text(r, "auth.jwt.issuer").unwrap_or_default(),
        audience: read_text(r, "auth.jwt.audience").unwrap_or_default(),
        username: read_text(r, "auth.jwt.username").unwrap_or_else(|| "sub".into()),
        groups: read_text(r, "auth.jwt.groups"),
        acl: read_text(r, "auth.jwt.acl").unwrap_or_else(|| "acl".into()),
        tls_ca: r.path("auth.jwt.tls_ca").unwrap_or_else(|| SYSTEM_CA.into()),
    };
    (jwt.keys.is_some() || jwt.secret_file.is_some()).then_some(jwt)
}

/// In the order of [`BackendKind::ALL`].
pub(super) fn read_logins(r: &mut Reader, hash_queue: usize) -> [Option<AuthLogin>; 4] {
    // Configurations of version 0.2 limit the requests to the service with this key.
    let queue = r.is_set("auth.hash_queue").then_some(hash_queue);
    BackendKind::ALL.map(|kind| read_login(r, kind, queue.filter(|_| kind == BackendKind::Http)))
}

fn read_login(r: &mut Reader, kind: BackendKind, queue: Option<usize>) -> Option<AuthLogin> {
    let on_down = [("refuse", OnDown::Refuse), ("cached", OnDown::Cached), ("next", OnDown::Next)];
    let (second, day) = (Duration::from_secs(1), Duration::from_secs(86_400));
    let key = |name: &str| format!("{}.{name}", kind.section(Role::Login));
    let backend = backends::read(r, kind, Role::Login, queue);
    let on_down = r.choice(&key("on_down"), &on_down).unwrap_or(OnDown::Refuse);
    let cache_for = r.duration(&key("cache_for"), 3600 * second, second..=30 * day);
    let refused_for = r.duration(&key("refused_for"), 10 * second, Duration::ZERO..=300 * second);
    let hash = (kind != BackendKind::Http).then(|| r.text(&key("password_hash"), HASH_HINT, PasswordHash::parse));
    let ignore_4xx = kind == BackendKind::Http && r.boolean(&key("ignore_4xx"), false);
    backends::refuse_unused_keys(r, kind, Role::Login);
    let backend = backend?;
    if on_down != OnDown::Cached && r.is_set(&key("cache_for")) {
        r.refuse(&key("cache_for"), format!("has no effect without {} = \"cached\"", key("on_down")));
    }
    if on_down == OnDown::Next {
        let why = "while the service is down, a client that it would refuse may connect if the next source accepts it";
        r.warn(&key("on_down"), why);
    }
    let password_hash = hash.flatten().unwrap_or(PasswordHash::Auto);
    Some(AuthLogin { backend, on_down, cache_for, refused_for, ignore_4xx, password_hash })
}

pub(super) fn check(r: &mut Reader, config: &Config) {
    let Auth { jwt, jwt_claims: claims, identities, .. } = &config.auth;
    for key in ["issuer", "audience", "username", "groups", "acl", "tls_ca"].map(|name| format!("auth.jwt.{name}")) {
        let claim = [("issuer", "iss"), ("audience", "aud")].into_iter().find(|(name, _)| key.ends_with(name));
        let is_needed = claim.is_some_and(|(_, claim)| !claims.optional.contains(&claim));
        match (jwt, r.is_set(&key)) {
            (None, true) if !r.is_set("auth.jwt.keys") && !r.is_set("auth.jwt.secret_file") => {
                r.refuse(&key, "has no effect without auth.jwt.keys: set it to the file or URL of the token keys");
            }
            (Some(_), false) if is_needed => r.refuse(
                &key,
                format!(
                    "is missing, so tokens issued for other services would be valid here: expected {TEXT_HINT}. \
                     If the tokens lack this claim, add it to auth.jwt.optional_claims"
                ),
            ),
            _ => {}
        }
    }
    if jwt.as_ref().is_some_and(|jwt| jwt.groups.is_some()) && !identities {
        r.refuse("auth.jwt.groups", "names groups of the user database: set auth.identities = true");
    }
}
