//! Authenticates callers: scripts by their key, people by a token or the dashboard's cookie. Never reveals which part
//! of a login was wrong.

use std::sync::OnceLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use brokerd_admin::grpc::{Asker, LINK_USER, Role};
use brokerd_config as config;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, COOKIE, HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN};
use hyper::{Method, StatusCode};
use parking_lot::{Mutex, RwLock};

use super::answer::ApiError;
use super::dashboard_users::DashboardUsers;
use super::keys::Keys;
use super::token::{BadToken, Claims, SEPARATOR, Tokens};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AuthMethod {
    /// HTTP Basic with an API key.
    Key,
    Token,
    /// The dashboard's cookie, which a browser sends on its own.
    Cookie,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Caller {
    pub(super) name: String,
    /// The login that a logout ends. Empty for a key.
    pub(super) login: String,
    pub(super) role: Role,
    pub(super) auth_method: AuthMethod,
    pub(super) since: u64,
}

pub(super) struct AccessControl {
    pub(super) keys: RwLock<Keys>,
    pub(super) dashboard_users: DashboardUsers,
    pub(super) tokens: Tokens,
    /// As at the start.
    pub(super) config: config::Http,
    /// As of the last reload, which applies the keys about logins.
    pub(super) reloaded: Mutex<config::Http>,
    /// Checks keys that are in no file. Missing until the node serves.
    pub(super) asker: OnceLock<Asker>,
}

const fn key_caller(name: String, role: Role) -> Caller {
    Caller { name, login: String::new(), role, auth_method: AuthMethod::Key, since: 0 }
}

impl AccessControl {
    pub(super) fn new(config: &config::Http, secret: Option<&str>) -> Result<Self, String> {
        let keys = RwLock::new(Keys::load(config.api_key_file.as_deref())?);
        let dashboard_users = DashboardUsers::load(config)?;
        let tokens = Tokens::new(secret)?;
        let reloaded = Mutex::new(config.clone());
        Ok(Self { keys, dashboard_users, tokens, config: config.clone(), reloaded, asker: OnceLock::new() })
    }

    /// The caller of a request. `None` without credentials.
    pub(super) fn caller(&self, method: &Method, headers: &HeaderMap, now: u64) -> Result<Option<Caller>, ApiError> {
        if let Some(given) = headers.get(AUTHORIZATION) {
            return self.check_auth_header(given.to_str().unwrap_or_default(), now).map(Some);
        }
        let Some(token) = cookie(headers, &self.tokens.cookie_name()) else { return Ok(None) };
        self.check_host(headers)?;
        if !matches!(*method, Method::GET | Method::HEAD) {
            check_origin(headers)?;
        }
        self.check_token(token, AuthMethod::Cookie, now).map(Some)
    }

    /// Whether the caller of an earlier request still has access, with the same role.
    pub(super) fn is_unchanged(&self, caller: &Caller, authorization: Option<&HeaderValue>, now: u64) -> bool {
        if caller.auth_method == AuthMethod::Key {
            let given = authorization.and_then(|given| given.to_str().ok()).unwrap_or_default();
            return self.check_auth_header(given, now).is_ok_and(|current| current == *caller);
        }
        let Caller { name, login, role, since, .. } = caller.clone();
        let bearer = Claims { name, login, role, since };
        self.tokens.is_active(&bearer, now) && self.current_role(&bearer) == Some(role)
    }

    fn check_auth_header(&self, given: &str, now: u64) -> Result<Caller, ApiError> {
        let (scheme, proof) = given.split_once(' ').unwrap_or((given, ""));
        if scheme.eq_ignore_ascii_case("bearer") {
            // brokerctl sends its token like this.
            if let Some(caller) = self.admin_by_token(proof.trim()) {
                return Ok(caller);
            }
            return self.check_token(proof.trim(), AuthMethod::Token, now);
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            let why = "the header `Authorization` must be `Basic` with an API key and its secret, or `Bearer` with a \
                       token of POST /api/v5/login";
            return Err(ApiError::unauthorized("AUTHORIZATION_HEADER_ERROR", why));
        }
        let pair = STANDARD.decode(proof.trim()).ok().and_then(|pair| String::from_utf8(pair).ok());
        let found = pair.as_deref().and_then(|pair| pair.split_once(':')).and_then(|(key, secret)| {
            let role = self.keys.read().role(key, secret)?;
            Some(key_caller(key.to_owned(), role))
        });
        let found = found.or_else(|| self.admin_by_token(pair.as_deref()?));
        let why = "wrong API key or secret: create one with `brokerctl admins add`, or add a line to \
                   http.api_key_file. Dashboard users log in with POST /api/v5/login, which gives them a token";
        found.ok_or_else(|| ApiError::unauthorized("BAD_API_KEY_OR_SECRET", why))
    }

    /// The owner of a token from `brokerctl admins`.
    fn admin_by_token(&self, token: &str) -> Option<Caller> {
        let (name, role) = self.asker.get()?.role_of(token)?;
        Some(key_caller(name, role))
    }

    fn check_token(&self, token: &str, auth_method: AuthMethod, now: u64) -> Result<Caller, ApiError> {
        let read = self.tokens.verify(token, now);
        match read.and_then(|bearer| Ok((self.current_role(&bearer).ok_or(BadToken::Expired)?, bearer))) {
            Ok((role, Claims { name, login, since, .. })) => Ok(Caller { name, login, role, auth_method, since }),
            Err(BadToken::Forged) => {
                Err(ApiError::unauthorized("BAD_TOKEN", "the token is not valid in this cluster: log in again"))
            }
            Err(BadToken::Expired) => {
                Err(ApiError::unauthorized("TOKEN_TIME_OUT", "the token has expired: log in again"))
            }
        }
    }

    /// The role of a login. `None` if what it was based on has changed or is gone.
    fn current_role(&self, bearer: &Claims) -> Option<Role> {
        match bearer.login.split(SEPARATOR).collect::<Vec<_>>()[..] {
            [name, password_id, _number] => {
                let (login, role) = self.asker.get()?.login(name)?;
                (login.id == password_id).then_some(role)
            }
            [_link_user, creator, since, _number] => {
                (self.asker.get()?.administrator_since(creator)? == since.parse::<u64>().ok()?).then_some(bearer.role)
            }
            _ if bearer.name == LINK_USER => Some(bearer.role),
            // The token may come from a node that has not got the new roles yet.
            _ => {
                let listed = self.dashboard_users.role(&bearer.name);
                listed.is_none_or(|listed| listed.includes(bearer.role)).then_some(bearer.role)
            }
        }
    }

    /// Prevents DNS rebinding. A foreign page could otherwise point its own name at this machine, and have the same
    /// origin as the dashboard.
    pub(super) fn check_host(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let host = header_text(headers, &HOST).unwrap_or_default();
        let name = without_port(host).to_ascii_lowercase();
        let is_address = name.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
        if is_address || name == "localhost" || self.config.hosts.contains(&name) {
            return Ok(());
        }
        let why = "open the dashboard by an address, by localhost, or by a name in http.hosts";
        Err(ApiError::new(StatusCode::FORBIDDEN, "UNKNOWN_HOST", why))
    }
}

/// Prevents request forgery. Changes authenticated by a cookie must come from the dashboard, as JSON.
fn check_origin(headers: &HeaderMap) -> Result<(), ApiError> {
    let is_json = header_text(headers, &CONTENT_TYPE).is_none_or(|kind| kind.starts_with("application/json"));
    if is_json && is_same_origin(headers) {
        return Ok(());
    }
    let why = "only the dashboard itself can make changes with a cookie: use a key or a token in scripts";
    Err(ApiError::new(StatusCode::FORBIDDEN, "FOREIGN_ORIGIN", why))
}

/// Whether the browser reports that one of our pages made the request.
pub(super) fn is_same_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = header_text(headers, &HeaderName::from_static("sec-fetch-site")) {
        return site == "same-origin";
    }
    let origin = header_text(headers, &ORIGIN).and_then(|origin| origin.split_once("://")).map(|(_, host)| host);
    origin.is_some() && origin == header_text(headers, &HOST)
}

fn header_text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

fn without_port(host: &str) -> &str {
    let end = host.rfind(':').filter(|colon| !host[*colon..].contains(']'));
    end.map_or(host, |end| &host[..end])
}

fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let all = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    all.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    const NOW: u64 = 1_800_000_000_000;

    fn gate() -> AccessControl {
        AccessControl {
            keys: RwLock::new(Keys::load(None).unwrap()),
            dashboard_users: DashboardUsers::none(),
            tokens: Tokens::new(None).unwrap(),
            config: config::Http { hosts: vec!["broker.example.org".into()], ..config::Http::default() },
            reloaded: Mutex::default(),
            asker: OnceLock::new(),
        }
    }

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn foreign_host_names_are_refused() {
        let gate = gate();
        for host in ["127.0.0.1:18083", "localhost", "LOCALHOST:1", "[::1]:18083", "10.0.0.1", "Broker.example.org:443"]
        {
            assert!(gate.check_host(&headers(&[("host", host)])).is_ok(), "{host}");
        }
        for host in ["evil.example.org", "localhost.evil.org", "", "broker.example.org.evil.org:80", "127.0.0.1.nip.io"]
        {
            assert!(gate.check_host(&headers(&[("host", host)])).is_err(), "{host}");
        }
    }

    #[test]
    fn cookie_writes_require_same_origin() {
        let gate = gate();
        let cookie = format!("a=b; {}={}", gate.tokens.cookie_name(), gate.tokens.issue("ann", Role::Viewer, NOW));
        let ask = |method: Method, more: &[(&'static str, &str)]| {
            let mut all = vec![("host", "127.0.0.1:1"), ("cookie", cookie.as_str())];
            all.extend_from_slice(more);
            gate.caller(&method, &headers(&all), NOW).map_err(|refusal| refusal.code)
        };
        assert_eq!(ask(Method::GET, &[]).unwrap().unwrap().auth_method, AuthMethod::Cookie);
        assert!(ask(Method::POST, &[("sec-fetch-site", "same-origin")]).is_ok());
        assert!(ask(Method::POST, &[("origin", "http://127.0.0.1:1")]).is_ok());
        for foreign in [
            &[][..],
            &[("sec-fetch-site", "cross-site")],
            &[("sec-fetch-site", "same-site"), ("origin", "http://127.0.0.1:1")],
            &[("origin", "http://127.0.0.1:2")],
            &[("origin", "null")],
            &[("sec-fetch-site", "same-origin"), ("content-type", "text/plain")],
        ] {
            assert_eq!(ask(Method::DELETE, foreign), Err("FOREIGN_ORIGIN"), "{foreign:?}");
        }
    }

    #[test]
    fn bad_credentials_get_specific_codes() {
        let gate = gate();
        let ask = |value: &str| gate.caller(&Method::GET, &headers(&[("authorization", value)]), NOW).unwrap_err().code;
        assert_eq!(ask("Digest x"), "AUTHORIZATION_HEADER_ERROR");
        assert_eq!(ask("Basic bm9ib2R5Og=="), "BAD_API_KEY_OR_SECRET");
        assert_eq!(ask("basic %"), "BAD_API_KEY_OR_SECRET");
        assert_eq!(ask("Bearer v1.x"), "BAD_TOKEN");
        assert_eq!(
            ask(&format!("Bearer {}", gate.tokens.issue("ann", Role::Viewer, NOW - 7_200_000))),
            "TOKEN_TIME_OUT"
        );
        assert_eq!(gate.caller(&Method::GET, &HeaderMap::new(), NOW), Ok(None));
    }
}
