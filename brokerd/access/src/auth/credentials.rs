use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use brokerd_config::{Authenticator, Listener};

use super::{Identity, Policy};
use crate::identities::full_name;

#[derive(Default)]
pub struct Credentials {
    pub username: Option<Box<str>>,
    pub password: Option<Box<[u8]>>,
    /// Whether the listener accepts clients without a user name.
    pub may_be_anonymous: bool,
    /// The sources to try, in this order; `None` stands for `auth.sources`.
    pub sources: Option<Arc<[Authenticator]>>,
    /// The tenant of the user names; empty for users without a tenant.
    pub tenant: Arc<str>,
    /// The client certificate in DER. The listener has verified it.
    pub certificate: Option<Box<[u8]>>,
    pub client_id: Arc<str>,
    /// Whether the broker generated the client id for this connection, so that it does not identify the client.
    pub has_made_up_id: bool,
    pub ip: Option<IpAddr>,
    /// Only backends need it.
    pub connection: Option<Box<Connection>>,
}

/// Connection details that backends use as placeholder values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connection {
    /// As in `tcp:default`.
    pub listener: String,
    pub port: u16,
    /// The client certificate in DER. The listener has verified it.
    pub certificate: Option<Box<[u8]>>,
    pub is_mqtt_31: bool,
}

impl Credentials {
    #[must_use]
    pub fn of_stranger(listener: &Listener, client_id: Arc<str>, ip: IpAddr) -> Self {
        Self {
            may_be_anonymous: listener.allow_anonymous,
            sources: Some(listener.sources.clone()),
            tenant: listener.scope.tenant.fixed().cloned().unwrap_or_default(),
            client_id,
            ip: Some(ip),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn wants_certificate(&self) -> bool {
        self.sources.as_ref().is_some_and(|sources| sources.contains(&Authenticator::Certificate))
    }

    /// The name with its tenant, which is unique on this node.
    pub(super) fn full_name<'a>(&self, name: &'a str) -> Cow<'a, str> {
        full_name(&self.tenant, name)
    }
}

impl Policy {
    /// The client details that external authorization sources receive. `claimed` is the user name in its CONNECT.
    #[must_use]
    pub fn credentials(&self, client_id: Arc<str>, identity: &Identity, claimed: Option<&str>) -> Credentials {
        let claimed = claimed.or_else(|| identity.context()?.unverified_name.as_deref());
        let connection = identity.context().map(|context| Box::new(context.connection.clone()));
        let username = identity.principal.name().or(claimed.filter(|_| self.permissions.config.trust_username));
        let (username, tenant) = (username.map(Into::into), identity.tenant().into());
        let own = identity.own_client_id(&client_id);
        let client_id = if own.len() == client_id.len() { client_id } else { own.into() };
        Credentials { username, tenant, client_id, ip: Some(identity.ip()), connection, ..Credentials::default() }
    }
}
