//! `[tenants]`, and the `tenant` and `mountpoint` keys of a listener.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::client_attributes::attribute_name;
use super::mountpoint::{MOUNTPOINT_HINT, Mountpoint, Variable};
use super::notation::{NAME_HINT, is_safe_dir_name};
use super::reader::Reader;
use super::sections::BILLION;
use super::{Authenticator, Listeners};

pub const MAX_LIMIT_SECTIONS: usize = 10_000;
/// Of a listener with a tenant.
pub const DEFAULT_MOUNTPOINT: &str = "tenants/${tenant}/";
pub const SEPARATE_CLIENT_IDS: &str = "tenants.separate_client_ids";
pub(super) const SHARED_SOURCES: &str = "tenants.shared_sources";
const SHARED_SOURCES_HINT: &str = "a list of certificate, jwt, http, postgres, mysql and redis";
pub(super) const ALLOW_OVERLAP: &str = "tenants.allow_overlapping_mountpoints";

/// `[tenants]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenants {
    /// Whether each tenant has its own client ids. The default is whether a listener has a tenant.
    pub separate_client_ids: bool,
    /// Whether the client ids are separate although no key says so.
    pub are_separate_ids_implied: bool,
    /// Whether no client may choose an id of the form `@TENANT:ID`.
    pub reserves_client_ids: bool,
    /// The login sources whose credentials may be valid in every tenant.
    pub shared_sources: Vec<Authenticator>,
    pub allow_overlapping_mountpoints: bool,
    /// The number of tenants that get their own label in metrics.
    pub max_metric_labels: usize,
    /// For tenants that `limits` lacks.
    pub default_limits: TenantLimits,
    pub limits: BTreeMap<String, TenantLimits>,
}

impl Default for Tenants {
    fn default() -> Self {
        Self {
            separate_client_ids: false,
            are_separate_ids_implied: false,
            reserves_client_ids: false,
            shared_sources: Vec::new(),
            allow_overlapping_mountpoints: false,
            max_metric_labels: 100,
            default_limits: TenantLimits::default(),
            limits: BTreeMap::new(),
        }
    }
}

impl Tenants {
    #[must_use]
    pub fn limits_of(&self, tenant: &str) -> TenantLimits {
        self.limits.get(tenant).copied().unwrap_or(self.default_limits)
    }

    /// The default limits, and those of each tenant that has its own.
    pub fn all_limits(&self) -> impl Iterator<Item = &TenantLimits> {
        std::iter::once(&self.default_limits).chain(self.limits.values())
    }
}

/// The limits of one tenant in the whole cluster; 0 is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits {
    pub max_connections: u64,
    /// Published messages per second.
    pub messages_rate: u64,
    pub max_stored_bytes: u64,
}

/// How a listener separates its clients from others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerScope {
    pub tenant: TenantSource,
    pub mountpoint: Option<Mountpoint>,
    /// Whether it has [`DEFAULT_MOUNTPOINT`] although no key says so.
    pub is_mountpoint_implied: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TenantSource {
    #[default]
    None,
    Fixed(Arc<str>),
    /// The client attribute with this name.
    Attribute(String),
}

impl TenantSource {
    #[must_use]
    pub fn attribute(&self) -> Option<&str> {
        if let Self::Attribute(name) = self { Some(name) } else { None }
    }

    #[must_use]
    pub const fn fixed(&self) -> Option<&Arc<str>> {
        if let Self::Fixed(name) = self { Some(name) } else { None }
    }
}

impl ListenerScope {
    /// Whether a client of this listener can have this tenant.
    #[must_use]
    pub fn serves(&self, tenant: &str) -> bool {
        match &self.tenant {
            TenantSource::None => false,
            TenantSource::Fixed(name) => **name == *tenant,
            TenantSource::Attribute(_) => !tenant.is_empty(),
        }
    }

    /// What a filter asks of the own topics of this listener's clients. `None` if it matches none of them. `is_tenant`
    /// tells whether a name can stand for `${tenant}`.
    #[must_use]
    pub fn own_filter<'f>(&self, filter: &'f str, is_tenant: impl Fn(&str) -> bool) -> Option<&'f str> {
        let Some(mountpoint) = self.tenant_mountpoint() else { return Some(filter) };
        mountpoint.strip_from(filter, |name| self.tenant.fixed().map_or_else(|| is_tenant(name), |it| **it == *name))
    }

    /// Whether a client of this listener and one of `other` can have different tenants.
    pub(super) fn may_differ_from(&self, other: &Self) -> bool {
        self.tenant.fixed().is_none() || self.tenant != other.tenant
    }

    /// The mountpoint, with `${tenant}` for the attribute that is the tenant.
    fn tenant_mountpoint(&self) -> Option<Mountpoint> {
        let attribute = Variable::Attribute(self.tenant.attribute().unwrap_or_default().to_owned());
        Some(self.mountpoint.as_ref()?.renamed(&attribute, &Variable::Tenant))
    }

    /// Whether a client of this listener and a client of another tenant on `other` can have a topic in common.
    pub(super) fn shares_topics_with(&self, other: &Self) -> bool {
        let filled = |scope: &Self, mountpoint: Mountpoint| match scope.tenant.fixed() {
            Some(tenant) => mountpoint.with_value(&Variable::Tenant, tenant),
            None => mountpoint,
        };
        let Some((own, others)) = self.tenant_mountpoint().zip(other.tenant_mountpoint()) else { return true };
        // `acme/` on the listener of acme is the same as `${tenant}/`.
        let is_case_of = |scope: &Self, own: &Mountpoint, general: &Mountpoint| {
            general.variables().any(|it| *it == Variable::Tenant) && filled(scope, general.clone()) == *own
        };
        !is_case_of(self, &own, &others)
            && !is_case_of(other, &others, &own)
            && own.may_overlap(&others)
            && filled(self, own).may_overlap(&filled(other, others))
    }
}

/// The mountpoints that belong to one tenant each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantRoots {
    roots: Vec<(Mountpoint, Option<Arc<str>>)>,
    has_neighbours: bool,
}

impl TenantRoots {
    pub(super) fn new<'a>(scopes: impl Iterator<Item = &'a ListenerScope>) -> Self {
        let scopes: Vec<_> = scopes.filter(|scope| scope.tenant != TenantSource::None).collect();
        let mut roots = Vec::new();
        for scope in &scopes {
            let Some(mountpoint) = scope.tenant_mountpoint() else { continue };
            let names_tenant = mountpoint.variables().any(|it| *it == Variable::Tenant);
            let root = (mountpoint, scope.tenant.fixed().filter(|_| !names_tenant).cloned());
            let is_rival = |other: &&ListenerScope| {
                other.mountpoint.is_some() && scope.may_differ_from(other) && scope.shares_topics_with(other)
            };
            if (names_tenant || root.1.is_some()) && !roots.contains(&root) && !scopes.iter().any(is_rival) {
                roots.push(root);
            }
        }
        let has_neighbours = scopes.iter().any(|scope| scope.may_differ_from(scopes[0]));
        Self { roots, has_neighbours }
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.roots.is_empty()
    }

    /// Whether the listeners can have clients of two tenants.
    #[must_use]
    pub const fn has_neighbours(&self) -> bool {
        self.has_neighbours
    }

    /// The tenant whose mountpoint contains this topic.
    #[must_use]
    pub fn tenant_of<'a>(&'a self, topic: &'a str) -> Option<&'a str> {
        let mut roots = self.roots.iter();
        roots.find_map(|(root, fixed)| root.tenant_in(topic).map(|named| fixed.as_deref().unwrap_or(named)))
    }
}

impl Listeners {
    pub fn scopes(&self) -> impl Iterator<Item = &ListenerScope> {
        self.0.values().map(|listener| &listener.scope)
    }

    /// The topics that belong to tenants.
    #[must_use]
    pub fn tenant_roots(&self) -> TenantRoots {
        TenantRoots::new(self.scopes())
    }

    /// Whether the tenant has listeners here, and each of them has a mountpoint.
    #[must_use]
    pub fn mount_all_clients_of(&self, tenant: &str) -> bool {
        let mut listeners = self.scopes().filter(|scope| scope.serves(tenant)).peekable();
        listeners.peek().is_some() && listeners.all(|scope| scope.mountpoint.is_some())
    }

    /// The listeners that have a tenant, by id, as in `tcp:default`.
    pub fn with_tenants(&self) -> impl Iterator<Item = (String, &ListenerScope)> {
        let of_tenants = self.0.values().filter(|listener| listener.scope.tenant != TenantSource::None);
        of_tenants.map(|listener| (format!("{}:{}", listener.kind.name(), listener.name), &listener.scope))
    }
}

#[must_use]
pub fn is_tenant_name(name: &str) -> bool {
    is_safe_dir_name(name)
}

fn read_tenant(r: &mut Reader, section: &str) -> TenantSource {
    let parse = |text: &str| match text.strip_prefix("${") {
        Some(rest) => Some(TenantSource::Attribute(attribute_name(rest.strip_suffix('}')?)?.to_owned())),
        None => is_tenant_name(text).then(|| TenantSource::Fixed(text.into())),
    };
    r.text(&format!("{section}.tenant"), &format!("{NAME_HINT}, or ${{client_attrs.NAME}}"), parse).unwrap_or_default()
}

pub(super) fn read_listener_scope(r: &mut Reader, section: &str) -> ListenerScope {
    let key = format!("{section}.mountpoint");
    let tenant = read_tenant(r, section);
    let is_mountpoint_implied = tenant != TenantSource::None && !r.is_set(&key);
    let text = r.string(&key, MOUNTPOINT_HINT, |_| true);
    let text = if is_mountpoint_implied { DEFAULT_MOUNTPOINT } else { text.as_deref().unwrap_or_default() };
    let mountpoint =
        if text.is_empty() { None } else { Mountpoint::parse(text).map_err(|why| r.refuse(&key, why)).ok() };
    ListenerScope { tenant, mountpoint, is_mountpoint_implied }
}

pub(super) fn read_limits(r: &mut Reader, section: &str, default: TenantLimits) -> TenantLimits {
    r.section(section);
    let key = |name: &str| format!("{section}.{name}");
    TenantLimits {
        max_connections: r.integer(&key("max_connections"), default.max_connections, 0..=BILLION as u64),
        messages_rate: r.integer(&key("messages_rate"), default.messages_rate, 0..=BILLION as u64),
        max_stored_bytes: r.size(&key("max_stored_bytes"), default.max_stored_bytes, 0..=1 << 40),
    }
}

/// A name can have dots, so it is all that precedes the last part of a key.
fn names_with_limits(r: &mut Reader) -> BTreeSet<String> {
    const SECTION: &str = "tenants.limits";
    r.refuse_unnamed_table(SECTION, "tenant", "max_connections");
    let names = r.tables_below(SECTION);
    r.limit_tables(SECTION, names, MAX_LIMIT_SECTIONS)
}

/// The password file and the user database know the tenant of each user.
fn parse_shared_source(text: &str) -> Option<Authenticator> {
    Authenticator::parse(text).filter(|it| !matches!(it, Authenticator::File | Authenticator::Identities))
}

/// `has_tenants` tells whether a listener has a tenant.
pub(super) fn read(r: &mut Reader, has_tenants: bool) -> Tenants {
    let (default, default_limits) = (Tenants::default(), read_limits(r, "tenants", TenantLimits::default()));
    let mut limits = BTreeMap::new();
    for name in names_with_limits(r) {
        let section = format!("tenants.limits.{name}");
        if !is_tenant_name(&name) {
            r.refuse(&section, format!("invalid tenant name: expected {NAME_HINT}"));
        }
        limits.insert(name, read_limits(r, &section, default_limits));
    }
    let separate_client_ids = r.boolean(SEPARATE_CLIENT_IDS, has_tenants);
    let is_default = !r.is_set(SEPARATE_CLIENT_IDS);
    // The client ids belong to the whole cluster, in which other nodes may serve tenants.
    let is_clustered = r.is_set("cluster.secret") || r.is_set("cluster.secret_file");
    Tenants {
        separate_client_ids,
        are_separate_ids_implied: separate_client_ids && is_default,
        reserves_client_ids: separate_client_ids || is_default && is_clustered,
        shared_sources: r.list(SHARED_SOURCES, SHARED_SOURCES_HINT, parse_shared_source),
        allow_overlapping_mountpoints: r.boolean(ALLOW_OVERLAP, false),
        max_metric_labels: r.integer("tenants.max_metric_labels", default.max_metric_labels, 0..=10_000),
        default_limits,
        limits,
    }
}
