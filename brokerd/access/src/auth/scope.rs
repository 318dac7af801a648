//! What separates a client from others: its tenant, its mountpoint and its attributes. They are decided at its login, and
//! do not change while it is connected.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use brokerd_config::{MAX_CLIENT_ATTRIBUTES, is_attribute_name};
use serde_json::Value;

use super::user_db::{LoginOrigin, LoginRecord};
use super::{Identity, Principal};
use crate::identities::split_tenant;

/// A longer value is dropped, because every session keeps its attributes.
pub(super) const MAX_VALUE_LEN: usize = 1024;
/// Begins the stored owner of a session that has a scope. No user name begins with NUL. A stored format.
const STORED_MARK: &str = "\0scope\0";

/// Names with their values. A name without a value has broken a limit. It stays, so that denials still apply to it, and
/// no less trusted source fills it in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Attributes(Vec<(Box<str>, Option<Box<str>>)>);

impl Attributes {
    /// Takes the texts, numbers and booleans of an object. Like EMQX, it ignores everything else.
    pub(super) fn from_json(object: Option<&Value>) -> Self {
        let mut attributes = Self::default();
        for (name, value) in object.and_then(Value::as_object).into_iter().flatten() {
            scalar_text(value).iter().for_each(|value| attributes.add(name, value));
        }
        attributes
    }

    /// Does nothing if the name is known already, or invalid.
    pub(super) fn add(&mut self, name: &str, value: &str) {
        if self.has_overflowed() || !is_attribute_name(name) || self.0.iter().any(|(known, _)| **known == *name) {
            return;
        }
        let fits = self.0.len() < MAX_CLIENT_ATTRIBUTES && value.len() <= MAX_VALUE_LEN;
        self.0.reserve_exact(1);
        self.0.push((name.into(), fits.then(|| value.into())));
    }

    /// Only the first name beyond the limit is kept.
    fn has_overflowed(&self) -> bool {
        self.0.len() > MAX_CLIENT_ATTRIBUTES
    }

    /// Whether the client may have a value for this name that has broken a limit.
    pub(super) fn has_dropped(&self, name: &str) -> bool {
        self.dropped().any(|dropped| dropped == name) || self.has_overflowed() && self.get(name).is_none()
    }

    pub(super) fn dropped(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| &**name)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(name, value)| Some((&**name, value.as_deref()?)))
    }
}

pub(super) fn scalar_text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Scope {
    /// Empty without a tenant.
    pub(super) tenant: Arc<str>,
    pub(super) mountpoint: Option<Arc<str>>,
    /// Whether the id of the session has the tenant before the client's own id.
    pub(super) has_separate_id: bool,
    /// A stored session lacks them.
    pub(super) attributes: Attributes,
}

impl Scope {
    pub(super) fn of_tenant(tenant: &Arc<str>) -> Option<Arc<Self>> {
        (!tenant.is_empty()).then(|| Arc::new(Self { tenant: tenant.clone(), ..Self::default() }))
    }

    const fn is_stored(&self) -> bool {
        self.mountpoint.is_some() || self.has_separate_id
    }

    pub(super) fn own_client_id<'a>(&self, session_id: &'a str) -> &'a str {
        split_client_id(session_id).filter(|_| self.has_separate_id).map_or(session_id, |(_, own)| own)
    }
}

/// The id that operators see for a tenant's client, with `tenants.separate_client_ids`.
#[must_use]
pub fn tenant_client_id(tenant: &str, client_id: &str) -> String {
    format!("@{tenant}:{client_id}")
}

/// The tenant and the client's own id, if this id has the form of [`tenant_client_id`].
#[must_use]
pub fn split_client_id(id: &str) -> Option<(&str, &str)> {
    id.strip_prefix('@')?.split_once(':')
}

impl Identity {
    #[inline]
    pub(super) fn scope(&self) -> Option<&Arc<Scope>> {
        self.login.as_ref()?.scope.as_ref()
    }

    /// The prefix of all topics of this client. It ends with `/`.
    #[inline]
    #[must_use]
    pub fn mountpoint(&self) -> Option<&Arc<str>> {
        self.scope()?.mountpoint.as_ref()
    }

    /// The names and values of the client's attributes. A session has none from its restoration until its client returns.
    pub fn attributes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.scope().into_iter().flat_map(|scope| scope.attributes.iter())
    }

    /// A topic of this client without its mountpoint.
    #[must_use]
    pub fn own_topic<'a>(&self, topic: &'a str) -> &'a str {
        self.mountpoint().and_then(|prefix| topic.strip_prefix(&**prefix)).unwrap_or(topic)
    }

    pub(super) fn attribute(&self, name: &str) -> Option<&str> {
        self.scope()?.attributes.get(name)
    }

    pub(super) fn has_dropped(&self, attribute: &str) -> bool {
        self.scope().is_some_and(|scope| scope.attributes.has_dropped(attribute))
    }

    /// The id of this client's session, which is unique in the cluster.
    #[must_use]
    pub fn session_id(&self, client_id: &Arc<str>) -> Arc<str> {
        self.separate_id(client_id).map_or_else(|| client_id.clone(), Into::into)
    }

    /// The id with its tenant, if the tenant has its own ids. Operators see this id, so their rules may name it.
    pub(super) fn separate_id(&self, client_id: &str) -> Option<String> {
        let scope = self.scope().filter(|scope| scope.has_separate_id)?;
        Some(tenant_client_id(&scope.tenant, scope.own_client_id(client_id)))
    }

    /// Undoes [`Self::session_id`]. A client's own id stays as it is, because it never has the form of the other.
    #[must_use]
    pub fn own_client_id<'a>(&self, session_id: &'a str) -> &'a str {
        self.scope().map_or(session_id, |scope| scope.own_client_id(session_id))
    }

    /// Whether the subscriptions and messages of a session of `former` may go to this client.
    #[must_use]
    pub fn may_resume(&self, former: &Self) -> bool {
        self.mountpoint() == former.mountpoint() && self.has_separate_id() == former.has_separate_id()
    }

    /// Makes this the identity of a tenant's client, as with `tenants.separate_client_ids`.
    pub(super) fn give_separate_id(&mut self, tenant: &str) {
        let login = self.login.get_or_insert_with(|| Arc::new(LoginRecord::new(LoginOrigin::UNKNOWN)));
        let scope = Scope { tenant: tenant.into(), has_separate_id: true, ..Scope::default() };
        Arc::make_mut(login).scope = Some(Arc::new(scope));
    }

    /// Gives the identity of a re-authentication the scope of the connection.
    pub fn keep_scope(&mut self, former: &Self) {
        if let Some(login) = self.login.as_mut().filter(|login| login.scope.as_ref() != former.scope()) {
            Arc::make_mut(login).scope = former.scope().cloned();
        }
    }

    /// The owner of a session, a will or a delayed message, for a store or another node. `None` is anonymous.
    #[must_use]
    pub fn stored_owner(&self) -> Option<Cow<'_, str>> {
        let name = self.principal.full_name();
        let Some(scope) = self.scope().filter(|scope| scope.is_stored()) else { return name.map(Into::into) };
        let flag = u8::from(scope.has_separate_id);
        let mountpoint = scope.mountpoint.as_deref().unwrap_or_default();
        let name = name.map(|name| format!("\0{}", split_tenant(name).1)).unwrap_or_default();
        Some(format!("{STORED_MARK}{flag}\0{}\0{mountpoint}{name}", scope.tenant).into())
    }

    /// Whether [`Self::stored_owner`] lacks this client's tenant.
    #[must_use]
    pub fn has_unstored_tenant(&self) -> bool {
        !self.tenant().is_empty() && self.stored_owner().is_none()
    }

    /// Gives the identity of a stored session the tenant that [`Self::has_unstored_tenant`] is about.
    #[must_use]
    pub fn with_stored_tenant(mut self, tenant: Option<&str>) -> Self {
        if let Some(tenant) = tenant.filter(|_| self.scope().is_none() && self.principal == Principal::Anonymous) {
            self.scope_mut().tenant = tenant.into();
        }
        self
    }

    /// Whether the id of its session has the tenant before the client's own id.
    #[must_use]
    pub fn has_separate_id(&self) -> bool {
        self.scope().is_some_and(|scope| scope.has_separate_id)
    }

    /// Makes this the identity of the session that the client gets with `tenants.separate_client_ids`.
    pub fn separate(&mut self) {
        let tenant = self.tenant().into();
        let scope = self.scope_mut();
        (scope.tenant, scope.has_separate_id) = (tenant, true);
    }

    fn scope_mut(&mut self) -> &mut Scope {
        let login = self.login.get_or_insert_with(|| Arc::new(LoginRecord::new(LoginOrigin::UNKNOWN)));
        Arc::make_mut(Arc::make_mut(login).scope.get_or_insert_default())
    }

    /// Undoes [`Self::stored_owner`]. The login is unknown.
    #[must_use]
    pub fn of_stored_owner(owner: Option<&str>, ip: IpAddr) -> Self {
        let fields: Vec<&str> =
            owner.and_then(|it| it.strip_prefix(STORED_MARK)).into_iter().flat_map(|it| it.splitn(4, '\0')).collect();
        let [flag @ ("0" | "1"), tenant, mountpoint, ref name @ ..] = fields[..] else {
            return Self::new(owner.map_or(Principal::Anonymous, |name| Principal::User(name.into())), ip);
        };
        let user = name.first().map(|name| Principal::User(crate::identities::full_name(tenant, name).into()));
        let mountpoint = (!mountpoint.is_empty()).then(|| mountpoint.into());
        let scope = Scope { tenant: tenant.into(), mountpoint, has_separate_id: flag == "1", ..<_>::default() };
        let login = LoginRecord { scope: Some(Arc::new(scope)), ..LoginRecord::new(LoginOrigin::UNKNOWN) };
        Self { login: Some(Arc::new(login)), ..Self::new(user.unwrap_or(Principal::Anonymous), ip) }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn restored(owner: Option<&str>) -> Identity {
        Identity::of_stored_owner(owner, [127, 0, 0, 1].into())
    }

    /// Literals, not computed: stores and other nodes hold these texts.
    #[test]
    fn stored_owners_keep_their_meaning() {
        for (owner, name, tenant, mountpoint, id) in [
            (None, None, "", None, "c"),
            (Some("ann"), Some("ann"), "", None, "c"),
            (Some("acme\0ann"), Some("ann"), "acme", None, "c"),
            (Some("\0scope\x001\0acme\0t/acme/\0ann"), Some("ann"), "acme", Some("t/acme/"), "@acme:c"),
            (Some("\0scope\x001\0acme\0"), None, "acme", None, "@acme:c"),
            (Some("\0scope\x000\0\0a/\0ann"), Some("ann"), "", Some("a/"), "c"),
        ] {
            let identity = restored(owner);
            assert_eq!((identity.principal.name(), identity.tenant()), (name, tenant), "{owner:?}");
            assert_eq!((identity.mountpoint().map(|it| &**it), &*identity.session_id(&"c".into())), (mountpoint, id));
            assert_eq!((identity.stored_owner().as_deref(), identity.own_client_id(id)), (owner, "c"));
            assert!(identity.known_login().is_none());
        }
    }

    #[test]
    fn damaged_owner_is_nobody() {
        for owner in ["\0scope\0", "\0scope\x002\0acme\0a/\0ann", "\0scope\x001\0acme"] {
            assert_eq!(restored(Some(owner)).principal, Principal::User(owner.into()));
        }
    }

    #[test]
    fn attributes_are_bounded() {
        let object = serde_json::json!({"a": "x", "n": 7, "list": [1], "bad name": "x", "long": "x".repeat(1025)});
        assert_eq!(Attributes::from_json(Some(&object)).iter().collect::<Vec<_>>(), [("a", "x"), ("n", "7")]);
        let many = Value::Object((0..100).map(|number| (format!("a{number}"), "x".into())).collect());
        assert_eq!(Attributes::from_json(Some(&many)).iter().count(), MAX_CLIENT_ATTRIBUTES);
    }
}
