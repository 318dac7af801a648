//! Finds settings with which tenants can reach each other, for `doctor`.

use std::collections::{BTreeMap, BTreeSet};

use brokerd_admin::doctor::Finding;
use brokerd_config::{
    AttributeSource, AuthBackend, Authenticator, BackendKind, ClaimValue, Config, Extensions, TenantPair, TenantSource,
    attribute_name,
};

/// Further listeners in a finding are only counted.
const MAX_NAMES: usize = 4;
const SHOW_LISTENERS: &str = "brokerctl conf show listeners";

/// How a client can select its tenant without proving it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Choice {
    Port,
    ClientId,
}

struct TenantListener {
    sources: Vec<Authenticator>,
    choice: Option<Choice>,
}

/// `None` if this node cannot have two tenants.
pub(in crate::broker) fn findings(config: &Config, extensions: &Extensions) -> Option<Vec<Finding>> {
    let pairs = Some(extensions.listeners_of_different_tenants()).filter(|pairs| !pairs.is_empty())?;
    let listeners = tenant_listeners(config, extensions);
    // The listeners on which a login of another tenant works.
    let open_to_others = |source: Authenticator, is_bound: &dyn Fn(Choice) -> bool| {
        let asks = |id: &String| listeners.get(id).is_some_and(|it| it.sources.contains(&source));
        let is_open = |id: &&String| listeners.get(*id).and_then(|it| it.choice).is_some_and(|it| !is_bound(it));
        let both_ask = pairs.iter().filter(|pair| pair.listeners.iter().all(asks));
        names(both_ask.flat_map(|pair| &pair.listeners).filter(is_open))
    };
    let names_client = extensions.jwt.verified.iter().any(|(_, value)| *value == ClaimValue::ClientId);
    let token_is_bound = |choice| extensions.jwt.tenant.is_some() || (choice == Choice::ClientId && names_client);
    let tokens = config.auth.jwt.as_ref().and_then(|_| open_to_others(Authenticator::Jwt, &token_is_bound));
    let backends = config.auth.logins().filter_map(|login| {
        let kind = login.backend.kind;
        let open = open_to_others(source_of(kind), &|choice| learns_tenant(&login.backend, choice))?;
        Some(format!("{} on {open}", kind.section(login.backend.role)))
    });
    let backends = Some(backends.collect::<Vec<_>>().join("; ")).filter(|all| !all.is_empty());
    let client_ids = (!extensions.tenants.separate_client_ids).then(shared_client_ids);
    let escapes = open_listeners(config, extensions).map(unmounted_logins);
    let all = [shared_topics(&pairs), client_ids, tokens.map(unbound_tokens), backends.map(unbound_logins), escapes];
    Some(all.into_iter().flatten().collect())
}

/// The listeners without a tenant and a mountpoint, on which the token or password of a tenant with a mountpoint works.
fn open_listeners(config: &Config, extensions: &Extensions) -> Option<String> {
    let all = || config.listeners.0.iter().filter_map(|(key, it)| Some((key, it, extensions.listeners.get(key)?)));
    let is_bound = |source: Authenticator, tenant: &TenantSource| match source.backend() {
        Some(kind) => config.auth.logins().filter(|it| it.backend.kind == kind).all(|login| {
            login.backend.uses("listener") || login.backend.uses("tenant") && tenant.attribute().is_none()
        }),
        None => source != Authenticator::Jwt || extensions.jwt.tenant.is_some(),
    };
    let works_anywhere = |source: &Authenticator| {
        let mut of_tenants =
            all().filter(|(.., scope)| scope.tenant != TenantSource::None && scope.mountpoint.is_some());
        of_tenants.any(|(_, listener, scope)| listener.sources.contains(source) && !is_bound(*source, &scope.tenant))
    };
    let open = all().filter(|(_, it, scope)| **scope == <_>::default() && it.sources.iter().any(works_anywhere));
    names(open.map(|((kind, name), ..)| format!("{}:{name}", kind.name())).collect::<Vec<_>>().iter())
}

fn tenant_listeners(config: &Config, extensions: &Extensions) -> BTreeMap<String, TenantListener> {
    let is_from_client_id = |name: &str| {
        extensions.client_attributes.iter().any(|it| it.name == name && it.source == AttributeSource::ClientId)
    };
    let described = config.listeners.0.iter().filter_map(|(key, listener)| {
        let choice = match &extensions.listeners.get(key)?.tenant {
            TenantSource::Fixed(_) => Some(Choice::Port),
            TenantSource::Attribute(name) => is_from_client_id(name).then_some(Choice::ClientId),
            _ => return None,
        };
        let sources =
            if listener.sources.is_empty() { config.auth.asked().to_vec() } else { listener.sources.to_vec() };
        Some((format!("{}:{}", key.0.name(), key.1), TenantListener { sources, choice }))
    });
    described.collect()
}

const fn source_of(kind: BackendKind) -> Authenticator {
    match kind {
        BackendKind::Http => Authenticator::Http,
        BackendKind::Postgres => Authenticator::Postgres,
        BackendKind::Mysql => Authenticator::Mysql,
        BackendKind::Redis => Authenticator::Redis,
    }
}

/// The name of a listener tells a backend the tenant only if the listener has just one.
fn learns_tenant(backend: &AuthBackend, choice: Choice) -> bool {
    backend.uses_any(|it| match choice {
        _ if it == "tenant" => true,
        Choice::Port => it == "listener",
        Choice::ClientId => attribute_name(it).is_some(),
    })
}

/// `None` if there is no listener.
fn names<'a>(listeners: impl Iterator<Item = &'a String>) -> Option<String> {
    let all = BTreeSet::from_iter(listeners.map(String::as_str));
    let first = all.iter().copied().take(MAX_NAMES).collect::<Vec<_>>().join(", ");
    match all.len() {
        0 => None,
        1..=MAX_NAMES => Some(first),
        count => Some(format!("{first} and {} more", count - MAX_NAMES)),
    }
}

fn shared_topics(pairs: &[TenantPair]) -> Option<Finding> {
    let listeners = names(pairs.iter().filter(|pair| pair.shares_topics).flat_map(|pair| &pair.listeners))?;
    let why = "only access rules keep their messages apart. Set mountpoint = \"tenants/${tenant}/\" on these \
               listeners, and reload";
    Some(Finding::warning("tenant_topics", format!("tenants share topics on {listeners}"), why, SHOW_LISTENERS))
}

fn shared_client_ids() -> Finding {
    let why = "a client of one tenant can lock out a client of another. Set tenants.separate_client_ids = true on all \
               nodes, and restart them. The clients of tenants then get new sessions";
    Finding::warning("tenant_client_ids", "tenants share client ids".into(), why, "brokerctl conf show tenants")
}

fn unbound_tokens(listeners: String) -> Finding {
    let what = format!("a token of any tenant is valid on {listeners}");
    let why = "its holder can choose the tenant. Set auth.jwt.tenant to the claim that names the tenant, and reload";
    Finding::warning("tenant_tokens", what, why, "brokerctl conf show auth.jwt")
}

fn unmounted_logins(listeners: String) -> Finding {
    let what = format!("a tenant's token or password is also valid without a mountpoint, on {listeners}");
    let why = "its holder can reach all topics there. Give these listeners other `sources`, or set auth.jwt.tenant, or \
               check ${listener} in the login backend";
    Finding::warning("tenant_other_listeners", what, why, SHOW_LISTENERS)
}

fn unbound_logins(places: String) -> Finding {
    let what = format!("a login backend does not learn the tenant of a client: {places}");
    let why = "a password of one tenant is valid for the others. Add ${tenant} to the request, check it in the \
               backend, and reload";
    Finding::warning("tenant_logins", what, why, "brokerctl conf show auth")
}
