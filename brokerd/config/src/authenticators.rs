//! `auth.sources` and the `sources` key of a listener: which authenticators are used, and in which order.

use std::sync::Arc;

use super::reader::Reader;
use super::{Auth, BackendKind, Config, Listener};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authenticator {
    /// `auth.password_file`
    File,
    Identities,
    /// The built-in user database, by client certificate.
    Certificate,
    /// `[auth.jwt]`
    Jwt,
    /// `[auth.http]`
    Http,
    Postgres,
    Mysql,
    Redis,
}

impl Authenticator {
    pub(super) const ALL: [Self; 8] = [
        Self::File,
        Self::Identities,
        Self::Certificate,
        Self::Jwt,
        Self::Http,
        Self::Postgres,
        Self::Mysql,
        Self::Redis,
    ];
    const AUTHENTICATORS_HINT: &str = "a list of file, identities, certificate, jwt, http, postgres, mysql and redis, as in [\"file\", \"identities\"]";

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Identities => "identities",
            Self::Certificate => "certificate",
            Self::Jwt => "jwt",
            Self::Http => "http",
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
            Self::Redis => "redis",
        }
    }

    #[must_use]
    pub const fn backend(self) -> Option<BackendKind> {
        match self {
            Self::File | Self::Identities | Self::Certificate | Self::Jwt => None,
            Self::Http => Some(BackendKind::Http),
            Self::Postgres => Some(BackendKind::Postgres),
            Self::Mysql => Some(BackendKind::Mysql),
            Self::Redis => Some(BackendKind::Redis),
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.name() == text)
    }

    /// The setting that enables this source.
    const fn required_key(self) -> &'static str {
        match self {
            Self::File => "auth.password_file",
            Self::Identities | Self::Certificate => "auth.identities = true",
            Self::Jwt => "auth.jwt.keys, and with it auth.jwt.issuer and auth.jwt.audience",
            Self::Http => "auth.http.url",
            Self::Postgres => "auth.postgres.query",
            Self::Mysql => "auth.mysql.query",
            Self::Redis => "auth.redis.query",
        }
    }

    const fn is_configured(self, auth: &Auth) -> bool {
        match self {
            Self::File => auth.password_file.is_some(),
            Self::Identities | Self::Certificate => auth.identities,
            Self::Jwt => auth.jwt.is_some(),
            Self::Http => auth.http.is_some(),
            Self::Postgres => auth.postgres.is_some(),
            Self::Mysql => auth.mysql.is_some(),
            Self::Redis => auth.redis.is_some(),
        }
    }
}

impl Auth {
    /// The sources for listeners that name none: `auth.sources`, or else all configured sources except certificates.
    /// Most client certificates are not credentials.
    #[must_use]
    pub fn asked(&self) -> Arc<[Authenticator]> {
        if !self.sources.is_empty() {
            return self.sources.as_slice().into();
        }
        let is_asked = |one: &Authenticator| *one != Authenticator::Certificate && one.is_configured(self);
        Authenticator::ALL.into_iter().filter(is_asked).collect()
    }
}

pub(super) fn read(r: &mut Reader, key: &str) -> Vec<Authenticator> {
    r.list(key, Authenticator::AUTHENTICATORS_HINT, Authenticator::parse)
}

/// Refuses sources that are not configured. Listeners without sources get those of `auth`.
pub(super) fn check(r: &mut Reader, config: &mut Config) {
    check_list(r, "auth.sources", &config.auth.sources, &config.auth);
    let asked = config.auth.asked();
    let verifies = |listener: &Listener| listener.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some());
    let is_asked = |list: &[Authenticator]| list.contains(&Authenticator::Certificate);
    if is_asked(&config.auth.sources) && !config.listeners.0.values().any(verifies) {
        r.refuse(
            "auth.sources",
            "the source \"certificate\" needs a TLS listener with client_ca, and there is none: set client_ca",
        );
    }
    for ((kind, name), listener) in &mut config.listeners.0 {
        let section = format!("listeners.{}.{name}", kind.name());
        let (key, tenant) = (format!("{section}.sources"), format!("{section}.tenant"));
        check_list(r, &key, &listener.sources, &config.auth);
        if is_asked(&listener.sources) && !verifies(listener) {
            r.refuse(
                &key,
                format!(
                    "the source \"certificate\" needs client certificates: set {section}.client_ca on a TLS listener"
                ),
            );
        }
        let is_of_tenants = r.is_set(&tenant);
        if is_of_tenants && listener.sources.contains(&Authenticator::File) {
            r.refuse(
                &key,
                format!(
                    "users of auth.password_file have no tenant, so \"file\" cannot serve {tenant}: remove \"file\""
                ),
            );
        }
        // Without any login, the port or the certificate decides on the tenant.
        if is_of_tenants
            && !asked.is_empty()
            && asked.iter().chain(&*listener.sources).all(|one| *one == Authenticator::File)
        {
            r.refuse(&tenant, "needs the user database: set auth.identities = true");
        }
        if listener.sources.is_empty() {
            listener.sources = asked.clone();
        }
    }
}

fn check_list(r: &mut Reader, key: &str, list: &[Authenticator], auth: &Auth) {
    // A value of a wrong type, or an invalid file name, was already reported.
    let is_told = |one: &Authenticator| r.is_set(one.required_key());
    let missing = list.iter().find(|one| !one.is_configured(auth) && !is_told(one));
    let twice = list.iter().enumerate().find(|(at, one)| list[..*at].contains(one));
    if let Some(one) = missing {
        r.refuse(key, format!("\"{}\" is not configured: set {}", one.name(), one.required_key()));
    } else if let Some((_, one)) = twice {
        r.refuse(key, format!("\"{}\" is listed twice", one.name()));
    }
}
