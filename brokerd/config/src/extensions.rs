//! The settings that [`super::Config`] lacks. Programs construct that type, so a new field would break them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::client_attributes::{self, AttributeSource, ClientAttribute};
use super::common_name::{self, CommonNameUse};
use super::history::{self, History};
use super::http_proxies::{self, HttpProxies};
use super::jwt_claims::{self, JwtClaims};
use super::mountpoint::{Mountpoint, Variable};
use super::reader::Reader;
use super::stored::{self, StoredSection};
use super::tenants::{self, ListenerScope, TenantRoots, TenantSource, Tenants};
use super::{Bind, Config, Kind, Listener};

const DEFAULT_CONNECTION_LOG_BYTES: usize = 32 << 20;
const DEFAULT_JWT_REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// The rest of the configuration. [`super::Running::load`] reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extensions {
    /// One entry for each listener.
    pub listeners: BTreeMap<(Kind, String), ListenerScope>,
    /// `[[client_attrs]]`
    pub client_attributes: Vec<ClientAttribute>,
    pub tenants: Tenants,
    pub histories: Vec<History>,
    pub jwt: JwtClaims,
    /// Whether access rules see topics with their mountpoint.
    pub include_mountpoint: bool,
    /// Whether a client may have another id than the `clientid_override` of its login.
    pub ignores_clientid_override: bool,
    /// Whether the births of Sparkplug are retained as certificates.
    pub sparkplug_aware: bool,
    /// Whether a certificate identifies its user, whatever user name its client sends.
    pub certificate_ignores_username: bool,
    /// Whether tokens and the answers of HTTP backends count only in the forms that EMQX accepts.
    pub strict: bool,
    /// Whether a hexadecimal hash from a database must be in lower case.
    pub lower_case_hashes: bool,
    /// The users to whom no access rule applies.
    pub superusers: BTreeSet<String>,
    /// The largest payload that is retained, in bytes. 0 means no limit.
    pub max_retained_payload: usize,
    /// Whether `connected` and `disconnected` are published below `$SYS`, as in EMQX.
    pub sys_client_events: bool,
    /// `None` for the default.
    connection_log_bytes: Option<usize>,
    /// `None` for the default.
    jwt_refresh_interval: Option<Duration>,
    http_proxies: BTreeMap<(Kind, String), Arc<HttpProxies>>,
    common_names: BTreeMap<(Kind, String), CommonNameUse>,
    pub(crate) stored: StoredSection,
}

impl Extensions {
    /// The topics that belong to tenants.
    #[must_use]
    pub fn tenant_roots(&self) -> TenantRoots {
        TenantRoots::new(self.listeners.values())
    }

    /// The memory for the recent connects and disconnects of clients.
    #[must_use]
    pub fn connection_log_bytes(&self) -> usize {
        self.connection_log_bytes.unwrap_or(DEFAULT_CONNECTION_LOG_BYTES)
    }

    /// How often the keys of tokens are read again.
    #[must_use]
    pub fn jwt_refresh_interval(&self) -> Duration {
        self.jwt_refresh_interval.unwrap_or(DEFAULT_JWT_REFRESH_INTERVAL)
    }

    /// `None` if the listener ignores `X-Forwarded-For`.
    #[must_use]
    pub fn http_proxies(&self, listener: &Listener) -> Option<&Arc<HttpProxies>> {
        // The dashboard's listener has no address, and may have the name of a configured one.
        let Bind::Address(_) = listener.bind else { return None };
        let mut all = self.http_proxies.iter();
        all.find(|((kind, name), _)| *kind == listener.kind && *name == listener.name).map(|(_, proxies)| proxies)
    }

    /// `None` if the clients of this listener choose their own names.
    #[must_use]
    pub fn common_name_use(&self, listener: &Listener) -> Option<CommonNameUse> {
        listener.tls.as_ref()?;
        let mut all = self.common_names.iter();
        all.find(|((kind, name), _)| *kind == listener.kind && *name == listener.name).map(|(_, usage)| *usage)
    }

    /// A key that has an effect. A node that ignored it could let tenants reach each other.
    pub(super) fn key_in_use(&self, r: &Reader) -> Option<String> {
        let of_listener = |((kind, name), scope): (&(Kind, String), &ListenerScope)| {
            let key = if scope.tenant == TenantSource::None {
                scope.mountpoint.as_ref().map(|_| "mountpoint")?
            } else {
                "tenant"
            };
            Some(format!("listeners.{}.{name}.{key}", kind.name()))
        };
        // Without `..`, so that a new field does not compile before it is listed here.
        let Self {
            listeners,
            client_attributes,
            tenants,
            histories,
            jwt,
            include_mountpoint,
            ignores_clientid_override,
            sparkplug_aware,
            certificate_ignores_username,
            strict,
            lower_case_hashes,
            superusers,
            max_retained_payload,
            sys_client_events,
            connection_log_bytes,
            jwt_refresh_interval,
            http_proxies,
            common_names,
            stored,
        } = self;
        let of_proxies = |((kind, name), proxies): (&(Kind, String), &Arc<HttpProxies>)| {
            let key = if proxies.refuses_others { "refuse_other_proxies" } else { "forwarded_for_from" };
            format!("listeners.{}.{name}.{key}", kind.name())
        };
        let of_names = |((kind, name), usage): (&(Kind, String), &CommonNameUse)| {
            let key = if usage.is_username { common_name::AS_USERNAME } else { common_name::AS_CLIENT_ID };
            format!("listeners.{}.{name}.{key}", kind.name())
        };
        let others = [
            (!client_attributes.is_empty(), &["client_attrs"][..]),
            (*tenants != Tenants { reserves_client_ids: tenants.reserves_client_ids, ..<_>::default() }, &["tenants."]),
            (!histories.is_empty(), &["history."]),
            (*jwt != JwtClaims::default(), &jwt_claims::KEYS),
            (*include_mountpoint, &["authz.include_mountpoint"]),
            (*ignores_clientid_override, &["auth.enforce_clientid_override"]),
            (*sparkplug_aware, &["sparkplug.aware"]),
            (*certificate_ignores_username, &["auth.certificate_ignores_username"]),
            (jwt_refresh_interval.is_some(), &["auth.jwt.refresh_interval"]),
            (*strict, &["auth.strict"]),
            (*lower_case_hashes, &["auth.lower_case_hashes"]),
            (!superusers.is_empty(), &["authz.superusers"]),
            (*max_retained_payload != 0, &["persistence.max_retained_payload"]),
            (*sys_client_events, &["sys.client_events"]),
            (connection_log_bytes.is_some(), &["node.connection_log_bytes"]),
            (*stored != StoredSection::default(), &["stored."]),
        ];
        let mut prefixes = others.into_iter().filter(|(is_used, _)| *is_used).flat_map(|(_, prefixes)| prefixes);
        let of_listeners =
            listeners.iter().find_map(of_listener).or_else(|| http_proxies.iter().next().map(of_proxies));
        let of_listeners = of_listeners.or_else(|| common_names.iter().next().map(of_names));
        of_listeners.or_else(|| prefixes.find_map(|prefix| r.first_key_with(prefix)))
    }
}

pub(super) fn read(r: &mut Reader, config: &mut Config) -> Extensions {
    let mut listeners = BTreeMap::new();
    let mut http_proxies = BTreeMap::new();
    let mut common_names = BTreeMap::new();
    for ((kind, name), listener) in &mut config.listeners.0 {
        let section = format!("listeners.{}.{name}", kind.name());
        let scope = tenants::read_listener_scope(r, &section);
        listener.tenant = scope.tenant.fixed().cloned().unwrap_or_default();
        listeners.insert((*kind, name.clone()), scope);
        if let Some(proxies) = http_proxies::read(r, *kind, &section) {
            http_proxies.insert((*kind, name.clone()), Arc::new(proxies));
        }
        if let Some(usage) = common_name::read(r, &section, listener) {
            common_names.insert((*kind, name.clone()), usage);
        }
    }
    let has_tenants = listeners.values().any(|scope| scope.tenant != TenantSource::None);
    let extensions = Extensions {
        listeners,
        client_attributes: client_attributes::read(r),
        tenants: tenants::read(r, has_tenants),
        histories: history::read(r),
        jwt: jwt_claims::read(r, config.auth.jwt.is_some()),
        include_mountpoint: r.boolean("authz.include_mountpoint", false),
        ignores_clientid_override: !r.boolean("auth.enforce_clientid_override", true),
        sparkplug_aware: r.boolean("sparkplug.aware", false),
        certificate_ignores_username: r.boolean("auth.certificate_ignores_username", false),
        strict: r.boolean("auth.strict", false),
        lower_case_hashes: r.boolean("auth.lower_case_hashes", false),
        superusers: read_superusers(r),
        max_retained_payload: r.size("persistence.max_retained_payload", 0, 0..=1 << 28),
        sys_client_events: r.boolean("sys.client_events", false),
        connection_log_bytes: Some(r.size("node.connection_log_bytes", DEFAULT_CONNECTION_LOG_BYTES, 0..=1 << 30))
            .filter(|bytes| *bytes != DEFAULT_CONNECTION_LOG_BYTES),
        jwt_refresh_interval: read_jwt_refresh_interval(r),
        http_proxies,
        common_names,
        stored: stored::read(r),
    };
    check_attributes(r, config, &extensions);
    extensions
}

fn read_superusers(r: &mut Reader) -> BTreeSet<String> {
    // The full name of a tenant's user has a control character.
    let name = |text: &str| (!text.is_empty() && !text.contains(char::is_control)).then(|| text.to_owned());
    r.list("authz.superusers", "a list of user names, as in [\"backend\"]", name).into_iter().collect()
}

fn read_jwt_refresh_interval(r: &mut Reader) -> Option<Duration> {
    let range = Duration::from_secs(10)..=Duration::from_secs(86_400);
    let interval = r.duration("auth.jwt.refresh_interval", DEFAULT_JWT_REFRESH_INTERVAL, range);
    (interval != DEFAULT_JWT_REFRESH_INTERVAL).then_some(interval)
}

/// Refuses settings with which no client could ever connect.
fn check_attributes(r: &mut Reader, config: &Config, extensions: &Extensions) {
    let declared = &extensions.client_attributes;
    if config.auth.jwt.is_none() && declared.iter().any(|it| matches!(it.source, AttributeSource::Claim(_))) {
        r.refuse("client_attrs", "an entry reads a claim, but tokens are not accepted: configure [auth.jwt]");
    }
    let has_external_logins = config.auth.jwt.is_some() || config.auth.logins().next().is_some();
    let is_missing = |name: &&str| !has_external_logins && declared.iter().all(|it| it.name != *name);
    for ((kind, name), scope) in &extensions.listeners {
        let key = |key: &str| format!("listeners.{}.{name}.{key}", kind.name());
        let variables = || scope.mountpoint.iter().flat_map(Mountpoint::variables);
        let of_mountpoint = variables().filter_map(Variable::attribute).find(is_missing);
        let of_tenant = scope.tenant.attribute().filter(is_missing);
        for (setting, attribute) in [("mountpoint", of_mountpoint), ("tenant", of_tenant)] {
            if let Some(attribute) = attribute {
                let why = format!(
                    "no client has the attribute `{attribute}`: add it to [[client_attrs]], and restart the node"
                );
                r.refuse(&key(setting), why);
            }
        }
        if !r.is_set(&key("tenant")) && variables().any(|it| *it == Variable::Tenant) {
            r.refuse(&key("mountpoint"), format!("its clients have no tenant: set {}", key("tenant")));
        }
    }
}
