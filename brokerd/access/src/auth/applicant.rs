//! Decides on a client's [`Scope`]. Values from its CONNECT can select the tenant in which its user is looked up. All values
//! are computed again from the verified name after the login.

use std::sync::Arc;

use brokerd_config::{
    AttributeSource, Auth, Bind, ClientAttribute, Config, Listener, ListenerScope, Listeners, MountVariable,
    TenantSource, Tenants, is_tenant_name,
};
use files::pem::{Facts, distinguished_name, subject_field};
use regex::Regex;

use super::dropped_attributes::DroppedAttributes;
use super::scope::{Attributes, Scope, split_client_id, tenant_client_id};
use super::{Access, Authenticated, Credentials, Identity, Policy, Principal};

/// Part of every refusal for a value that the tenant or the mountpoint needs.
pub const OF_ITS_LISTENER: &str = "of its listener";

/// The settings, with compiled patterns.
#[derive(Debug, Default)]
pub(super) struct ScopeRules {
    pub(super) listeners: Listeners,
    tenants: Tenants,
    pub(super) is_sparkplug_aware: bool,
    attributes: Vec<(ClientAttribute, Option<Regex>)>,
    dropped: DroppedAttributes,
}

impl ScopeRules {
    pub(super) fn new(config: &Config) -> Arc<Self> {
        // The configuration has refused invalid patterns.
        let compile = |it: &ClientAttribute| Some((it.clone(), it.regex.as_deref().map(Regex::new).transpose().ok()?));
        let attributes = config.client_attributes.iter().filter_map(compile).collect();
        Arc::new(Self {
            listeners: config.listeners.clone(),
            tenants: config.tenants.clone(),
            is_sparkplug_aware: config.sparkplug.aware,
            attributes,
            dropped: DroppedAttributes::default(),
        })
    }

    /// `None` if a reload has removed the listener.
    fn of_listener(&self, listener: &Listener) -> Option<&ListenerScope> {
        static UNSCOPED: ListenerScope =
            ListenerScope { tenant: TenantSource::None, mountpoint: None, is_mountpoint_implied: false };
        // The dashboard's listener has no address and no section.
        if matches!(&listener.bind, Bind::Path { path, .. } if path.as_os_str().is_empty()) {
            return Some(&UNSCOPED);
        }
        Some(&self.listeners.get(listener.kind, &listener.name)?.scope)
    }

    /// Adds the configured attributes whose source has a value.
    pub(super) fn add_attributes(&self, to: &mut Attributes, value_of: impl Fn(&AttributeSource) -> Option<String>) {
        for (ClientAttribute { name, source, .. }, regex) in &self.attributes {
            let Some(text) = value_of(source) else { continue };
            let value = regex.as_ref().map_or(Some(&*text), |regex| Some(regex.captures(&text)?.get(1)?.as_str()));
            value.into_iter().for_each(|value| to.add(name, value));
        }
    }

    fn reads_certificate(&self) -> bool {
        let is_of_it =
            |it: &AttributeSource| matches!(it, AttributeSource::Certificate(_) | AttributeSource::CertificateSubject);
        self.attributes.iter().any(|(attribute, _)| is_of_it(&attribute.source))
    }
}

/// A client between its CONNECT and the end of its login.
pub struct Applicant {
    /// One login sees one configuration.
    pub(super) policy: Arc<Policy>,
    listener: ListenerScope,
    client_id: Arc<str>,
    /// The subject of its certificate in DER, if an attribute needs it.
    subject: Option<Vec<u8>>,
    /// What a login backend gets to see. Nothing in it is verified.
    pub(super) claimed: Option<Scope>,
}

impl Access {
    /// Begins a login, and sets the tenant in `given`. `username` is that of the CONNECT. `certificate` is only called if
    /// an attribute needs it.
    ///
    /// # Errors
    /// Why the client is refused.
    pub fn begin_login(
        &self,
        listener: &Listener,
        given: &mut Credentials,
        username: Option<&str>,
        certificate: impl FnOnce() -> Option<Box<[u8]>>,
    ) -> Result<Applicant, String> {
        let mut applicant = Applicant::plain(self.rules(), given);
        let rules = applicant.policy.scopes.clone();
        applicant.listener = rules.of_listener(listener).ok_or("a reload has removed its listener")?.clone();
        if rules.tenants.reserves_client_ids && split_client_id(&given.client_id).is_some() {
            return Err("client ids of the form @TENANT:ID are reserved by `tenants.separate_client_ids`".into());
        }
        let certificate = rules.reads_certificate().then(certificate).flatten();
        applicant.subject = certificate.and_then(|der| Some(Facts::of(&der)?.subject.to_vec()));
        let attributes = applicant.attributes(username, Attributes::default());
        given.tenant = applicant.tenant(&attributes).unwrap_or_default();
        applicant.claimed = Some(Scope { attributes, ..Scope::default() });
        Ok(applicant)
    }
}

impl Applicant {
    /// For a caller that knows no listener.
    pub(super) fn plain(policy: Arc<Policy>, given: &Credentials) -> Self {
        let mut listener = ListenerScope::default();
        if !given.tenant.is_empty() {
            listener.tenant = TenantSource::Fixed(given.tenant.clone());
        }
        Self { policy, listener, client_id: given.client_id.clone(), subject: None, claimed: None }
    }

    /// The attributes of a login win over the configured ones.
    pub(super) fn attributes(&self, username: Option<&str>, mut of_login: Attributes) -> Attributes {
        self.policy.scopes.add_attributes(&mut of_login, |source| match source {
            AttributeSource::Username => username.map(Into::into),
            AttributeSource::ClientId => Some(self.client_id.to_string()),
            AttributeSource::Certificate(field) => subject_field(self.subject.as_deref()?, field),
            AttributeSource::CertificateSubject => self.subject.as_deref().map(distinguished_name),
            _ => None,
        });
        of_login
    }

    pub(super) fn tenant(&self, attributes: &Attributes) -> Result<Arc<str>, String> {
        tenant_of(&self.listener, attributes)
    }

    /// Why a user cannot be found: its CONNECT or certificate was to name the tenant, and does not.
    #[must_use]
    pub fn missing_tenant(&self) -> Option<String> {
        let name = self.listener.tenant.attribute()?;
        let is_early = |it: &ClientAttribute| it.name == name && !matches!(it.source, AttributeSource::Claim(_));
        let claimed = self.claimed.as_ref().filter(|_| self.policy.client_attributes().any(is_early))?;
        self.tenant(&claimed.attributes).err()
    }

    /// Gives an authenticated client its scope. `username` is that of its CONNECT.
    ///
    /// # Errors
    /// Why the client is refused: a value is missing, or could reach another tenant.
    pub fn admit(&self, mut proven: Authenticated, username: Option<&str>) -> Result<Authenticated, String> {
        let of_login = proven.login.scope.as_ref().map(|scope| scope.attributes.clone()).unwrap_or_default();
        let assigned = proven.login.external.as_ref().and_then(|login| login.client_id.as_deref());
        if let Some(id) = assigned.filter(|id| !self.policy.auth().ignores_clientid_override && **id != *self.client_id)
        {
            return Err(format!("its login has the `clientid_override` {id:?}: it must connect with that client id"));
        }
        let name = self.policy.trusted_name(proven.principal.name(), username);
        let attributes = self.attributes(name, of_login);
        attributes.dropped().for_each(|name| self.policy.scopes.dropped.report(name, &self.client_id));
        let tenant = self.tenant(&attributes)?;
        let mountpoint = mountpoint_of(&self.listener, name, &self.client_id, &tenant, &attributes)?;
        let has_separate_id = self.policy.has_separate_ids() && !tenant.is_empty();
        if let Principal::User(full_name) = &proven.principal
            && crate::identities::split_tenant(full_name).0 != &*tenant
        {
            return Err(match &*tenant {
                "" => "its user belongs to a tenant, but its listener has no `tenant`".into(),
                _ => format!("its user does not belong to the tenant {tenant:?}"),
            });
        }
        if has_separate_id && tenant_client_id(&tenant, &self.client_id).len() > mqtt::topic::MAX_TEXT {
            return Err("its client id is too long to have a tenant".into());
        }
        let mountpoint = mountpoint.map(Into::into);
        let scope = Scope { tenant, mountpoint, has_separate_id, attributes };
        // A user's name contains its tenant, so most users of tenants need no scope.
        let implied = if proven.principal == Principal::Anonymous { Arc::default() } else { scope.tenant.clone() };
        let scope = (scope != Scope { tenant: implied, ..Scope::default() }).then(|| Arc::new(scope));
        if proven.login.scope != scope {
            Arc::make_mut(&mut proven.login).scope = scope;
        }
        Ok(proven)
    }
}

fn tenant_of(listener: &ListenerScope, attributes: &Attributes) -> Result<Arc<str>, String> {
    let name = match &listener.tenant {
        TenantSource::Fixed(tenant) => return Ok(tenant.clone()),
        TenantSource::Attribute(name) => name,
        TenantSource::None => return Ok(Arc::default()),
    };
    let why = match attributes.get(name) {
        Some(value) if is_tenant_name(value) => return Ok(value.into()),
        Some(value) => format!("is {value:?}: expected 1 to 64 characters of A-Z a-z 0-9 . _ @ -"),
        None => "is missing, or not a single value".to_owned(),
    };
    Err(format!("the `tenant` {OF_ITS_LISTENER} needs ${{client_attrs.{name}}}, which {why}"))
}

fn mountpoint_of(
    listener: &ListenerScope,
    username: Option<&str>,
    client_id: &str,
    tenant: &str,
    attributes: &Attributes,
) -> Result<Option<String>, String> {
    let value_of = |variable: &MountVariable| match variable {
        MountVariable::Username => username,
        MountVariable::ClientId => Some(client_id),
        MountVariable::Tenant => Some(tenant),
        MountVariable::Attribute(name) => attributes.get(name),
    };
    let filled = listener.mountpoint.as_ref().map(|template| template.fill(value_of)).transpose();
    filled.map_err(|why| format!("it does not fit the `mountpoint` {OF_ITS_LISTENER}: {why}"))
}

impl Policy {
    /// A name that no login has verified counts only if there is no login at all, or with `authz.trust_username`.
    pub(super) fn trusted_name<'a>(&self, verified: Option<&'a str>, claimed: Option<&'a str>) -> Option<&'a str> {
        verified.or(claimed.filter(|_| !self.has_users() || self.permissions.config.trust_username))
    }

    /// Whether a connected client would get the same tenant and mountpoint from the current configuration.
    #[must_use]
    pub fn is_scope_current(
        &self,
        listener: &Listener,
        session_id: &str,
        identity: &Identity,
        username: Option<&str>,
    ) -> bool {
        // The clients of a removed listener are disconnected with it.
        let Some(listener) = self.scopes.of_listener(listener).filter(|_| !identity.principal.is_bridge()) else {
            return true;
        };
        let none = Attributes::default();
        let (attributes, tenant) = (identity.scope().map_or(&none, |scope| &scope.attributes), identity.tenant());
        let (name, client_id) =
            (self.trusted_name(identity.principal.name(), username), identity.own_client_id(session_id));
        let mountpoint = mountpoint_of(listener, name, client_id, tenant, attributes);
        // Without a mountpoint, a client keeps its tenant until it disconnects.
        let is_separated = identity.mountpoint().is_some() || listener.tenant.attribute().is_some();
        mountpoint.is_ok_and(|it| it.as_deref() == identity.mountpoint().map(|it| &**it))
            && (!is_separated || tenant_of(listener, attributes).is_ok_and(|it| *it == *tenant))
    }

    /// The id that operators know for a client that has not logged in, if it is not the client's own. Its tenant is empty if
    /// only a certificate or a login could tell it.
    #[must_use]
    pub fn claimed_session_id(&self, listener: &Listener, client_id: &str, username: Option<&str>) -> Option<String> {
        if !self.has_separate_ids() || split_client_id(client_id).is_some() {
            return None;
        }
        match self.claimed_tenant(listener, client_id, username) {
            Some(tenant) if tenant.is_empty() => None,
            tenant => Some(tenant_client_id(&tenant.unwrap_or_default(), client_id)),
        }
    }

    /// The tenant of a client that has not logged in. `None` if only a certificate or a login could tell it.
    #[must_use]
    pub fn claimed_tenant(&self, listener: &Listener, client_id: &str, username: Option<&str>) -> Option<Arc<str>> {
        let mut attributes = Attributes::default();
        self.scopes.add_attributes(&mut attributes, |source| match source {
            AttributeSource::Username => username.map(Into::into),
            AttributeSource::ClientId => Some(client_id.to_owned()),
            _ => None,
        });
        self.scopes.of_listener(listener).map_or_else(|| Some(Arc::default()), |it| tenant_of(it, &attributes).ok())
    }

    pub(super) fn has_separate_ids(&self) -> bool {
        self.scopes.tenants.separate_client_ids
    }

    #[must_use]
    pub const fn auth(&self) -> &Auth {
        &self.logins.config
    }

    #[must_use]
    pub fn listeners(&self) -> &Listeners {
        &self.scopes.listeners
    }

    /// Its limits lack the stored ones.
    #[must_use]
    pub fn tenants(&self) -> &Tenants {
        &self.scopes.tenants
    }

    pub(super) fn client_attributes(&self) -> impl Iterator<Item = &ClientAttribute> {
        self.scopes.attributes.iter().map(|(attribute, _)| attribute)
    }

    #[must_use]
    pub fn is_sparkplug_aware(&self) -> bool {
        self.scopes.is_sparkplug_aware
    }
}
