//! Refuses settings with which a client could reach the topics of another tenant, or log in as one of its clients.
//! docs/contributing/decisions/0087-a-tenant-is-isolated-by-default.md

use std::collections::BTreeMap;

use super::reader::Reader;
use super::tenants::{ALLOW_OVERLAP, DEFAULT_MOUNTPOINT, SHARED_SOURCES};
use super::{
    AttributeSource, AuthBackend, AuthBody, AuthTarget, Authenticator, ClaimValue, Config, Listener, ListenerScope,
    TenantSource, attribute_name,
};

/// A listener, with what separates its clients from others.
struct Scoped<'a> {
    /// As in `listeners.tcp.default`.
    section: String,
    listener: &'a Listener,
    scope: &'a ListenerScope,
    /// Where its tenant can come from, besides the login's own answer.
    tenant_sources: Vec<&'a AttributeSource>,
}

/// Call this when the listeners have their sources.
pub(super) fn check(r: &mut Reader, config: &Config) {
    let listeners: Vec<Scoped<'_>> =
        config.listeners.iter().map(|(section, it)| Scoped::new(section, it, config)).collect();
    if !config.tenants.allow_overlapping_mountpoints {
        check_mountpoints(r, &listeners);
    }
    for source in Authenticator::ALL.into_iter().filter(|it| !config.tenants.shared_sources.contains(it)) {
        let asking: Vec<&Scoped<'_>> = listeners.iter().filter(|it| it.listener.sources.contains(&source)).collect();
        if source == Authenticator::Certificate {
            check_certificates(r, &listeners);
        } else if source == Authenticator::Jwt && config.auth.jwt.is_some() {
            check_tokens(r, &asking, config);
        } else if let Some(login) = config.auth.logins().find(|it| Some(it.backend.kind) == source.backend()) {
            check_backend(r, &asking, &login.backend);
        }
    }
}

impl<'a> Scoped<'a> {
    fn new(section: String, listener: &'a Listener, config: &'a Config) -> Self {
        let scope = &listener.scope;
        let declared = config.client_attributes.iter().filter(|it| Some(&*it.name) == scope.tenant.attribute());
        Self { section, listener, scope, tenant_sources: declared.map(|it| &it.source).collect() }
    }

    /// Whether only the answer of a login can name its tenant.
    fn has_tenant_of_answer(&self) -> bool {
        self.scope.tenant.attribute().is_some()
            && self.tenant_sources.iter().all(|source| matches!(source, AttributeSource::Claim(_)))
    }
}

/// `mountpoint = ""` is a decision to share the topics.
fn check_mountpoints(r: &mut Reader, listeners: &[Scoped<'_>]) {
    let mounted = || listeners.iter().filter(|it| it.scope.mountpoint.is_some());
    // A fixed mountpoint without a tenant is the operator's own view, such as `tenants/`. A placeholder lets the client choose.
    let is_confined = |it: &&Scoped<'_>| {
        it.scope.tenant != TenantSource::None || it.scope.mountpoint.iter().any(|it| it.variables().next().is_some())
    };
    // Of two that overlap, the one with the key has to change.
    for one in mounted().filter(is_confined).filter(|it| !it.scope.is_mountpoint_implied) {
        let overlaps = |other: &&Scoped<'_>| {
            other.scope.tenant != TenantSource::None
                && one.scope.may_differ_from(other.scope)
                && one.scope.shares_topics_with(other.scope)
        };
        let Some(other) = mounted().find(overlaps) else { continue };
        let remedy = match one.scope.tenant {
            TenantSource::None => "begin it with a level that no tenant has".to_owned(),
            _ => format!("put the tenant into it, as in \"{DEFAULT_MOUNTPOINT}\""),
        };
        let why = format!(
            "its clients can reach the topics of another tenant on {}: {remedy}, or set {ALLOW_OVERLAP} = true",
            other.section
        );
        r.refuse(&format!("{}.mountpoint", one.section), why);
    }
}

/// Describes the first listener that would accept the credential of another tenant. `is_bound` tells whether a credential
/// decides on the tenant there.
fn find_unbound(listeners: &[&Scoped<'_>], is_bound: impl Fn(&Scoped<'_>) -> bool) -> Option<String> {
    listeners.iter().filter(|it| !is_bound(it)).find_map(|one| {
        if one.scope.tenant.attribute().is_some() {
            return Some(format!("for every tenant of {}", one.section));
        }
        let other = listeners.iter().find(|other| other.scope.tenant != one.scope.tenant)?;
        Some(format!("on both {} and {}, which differ in their tenant", one.section, other.section))
    })
}

fn way_out(source: &str) -> String {
    format!("If that is intended, add \"{source}\" to {SHARED_SOURCES}")
}

fn check_tokens(r: &mut Reader, listeners: &[&Scoped<'_>], config: &Config) {
    let claims = &config.auth.jwt_claims;
    let verifies = |wanted: ClaimValue| claims.verified.iter().any(|(_, value)| *value == wanted);
    let is_in_token = |source: &&AttributeSource| match source {
        AttributeSource::Claim(_) => true,
        AttributeSource::Username => {
            !(claims.optional.contains(&"sub") && config.auth.authz.trust_username) || verifies(ClaimValue::Username)
        }
        AttributeSource::ClientId => verifies(ClaimValue::ClientId),
        AttributeSource::Certificate(_) | AttributeSource::CertificateSubject => false,
    };
    let is_bound = |it: &Scoped<'_>| it.scope.tenant.attribute().is_some() && it.tenant_sources.iter().all(is_in_token);
    if !r.is_set("auth.jwt.tenant")
        && let Some(place) = find_unbound(listeners, is_bound)
    {
        let remedy = "set it to the claim that names the tenant, or give the listeners different `sources`";
        r.refuse("auth.jwt.tenant", format!("is missing, so a token is valid {place}: {remedy}. {}", way_out("jwt")));
    }
}

fn check_backend(r: &mut Reader, listeners: &[&Scoped<'_>], backend: &AuthBackend) {
    // A service that gets no `tenant` may well look the user up in all tenants.
    let omits_empty_tenant = matches!(&backend.target, AuthTarget::Http(it) if matches!(it.body, AuthBody::Fields(_)));
    let empty_tenant_means_none = !omits_empty_tenant && !listeners.iter().any(|it| it.has_tenant_of_answer());
    let is_bound = |it: &Scoped<'_>| match &it.scope.tenant {
        TenantSource::None => backend.uses("listener") || backend.uses("tenant") && empty_tenant_means_none,
        TenantSource::Fixed(_) => backend.uses("listener") || backend.uses("tenant"),
        TenantSource::Attribute(name) => {
            let is_checked = |source: &&AttributeSource| match source {
                AttributeSource::Claim(_) => true,
                AttributeSource::Username => backend.uses("username"),
                _ => false,
            };
            backend.uses_any(|used| used == "tenant" || attribute_name(used) == Some(name))
                || it.tenant_sources.iter().all(is_checked)
        }
    };
    let Some(place) = find_unbound(listeners, is_bound) else { return };
    let placeholder = if backend.uses("tenant") { "${listener}" } else { "${tenant}" };
    let why = format!(
        "the request does not tell tenants apart, so a password is valid {place}: add {placeholder} to the request and \
         check it in the backend, or give the listeners different `sources`. {}",
        way_out(backend.kind.name())
    );
    r.refuse(backend.kind.key(backend.role), why);
}

/// Where a client needs a certificate and no login, the certificate is its only credential.
fn check_certificates(r: &mut Reader, listeners: &[Scoped<'_>]) {
    let mut by_ca = BTreeMap::<_, Vec<&Scoped<'_>>>::new();
    for one in listeners.iter().filter(|it| it.listener.sources.is_empty() || it.listener.allow_anonymous) {
        if let Some(tls) = one.listener.tls.as_ref().filter(|tls| tls.require_client_certificate) {
            by_ca.entry(&tls.client_ca).or_default().push(one);
        }
    }
    let is_bound = |it: &Scoped<'_>| {
        let names = it.listener.common_name();
        let is_in_certificate = |source: &&AttributeSource| match source {
            AttributeSource::Certificate(_) | AttributeSource::CertificateSubject | AttributeSource::Claim(_) => true,
            AttributeSource::Username => names.is_username || !it.listener.sources.is_empty(),
            AttributeSource::ClientId => names.is_client_id,
        };
        it.scope.tenant.attribute().is_some() && it.tenant_sources.iter().all(is_in_certificate)
    };
    for group in by_ca.values() {
        if let Some((place, first)) = find_unbound(group, is_bound).zip(group.first()) {
            let remedy = "give each tenant its own CA, or take the tenant from the certificate, or require a login";
            let why = format!("a certificate is valid without a login {place}: {remedy}. {}", way_out("certificate"));
            r.refuse(&format!("{}.client_ca", first.section), why);
        }
    }
}
