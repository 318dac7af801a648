//! Checks clients for bans, which apply even with a correct password.

use std::net::IpAddr;

use super::{Identity, Policy, tenant_client_id};
use crate::identities::Banned;

impl Policy {
    #[must_use]
    pub fn ban_of_address(&self, address: IpAddr) -> Option<Banned> {
        self.user_db.as_ref()?.rows.ban_of_address(address)
    }

    /// The ban on a client with this address, client id and user name. The client need not be authenticated.
    #[must_use]
    pub fn ban_of(&self, address: IpAddr, client_id: &str, user: Option<&str>) -> Option<Banned> {
        let rows = &self.user_db.as_ref()?.rows;
        rows.ban_of_address(address).or_else(|| rows.ban_of_names(client_id, user))
    }

    /// A ban that applies only within this tenant.
    #[must_use]
    pub fn ban_of_tenant(&self, tenant: &str, client_id: &str, user: Option<&str>) -> Option<Banned> {
        let table = self.user_db.as_ref().filter(|_| !tenant.is_empty())?;
        table.rows.ban_of_tenant(tenant, client_id, user)
    }

    #[must_use]
    pub fn is_banned(&self, client_id: &str, identity: &Identity) -> bool {
        self.ban_of_client(client_id, identity).is_some()
    }

    /// Like [`Self::ban_of`], after the login. `client_id` is the client's own, or that of its session.
    #[must_use]
    pub fn ban_of_client(&self, client_id: &str, identity: &Identity) -> Option<Banned> {
        let (user, tenant, own) = (identity.principal.name(), identity.tenant(), identity.own_client_id(client_id));
        let ban_of_id =
            |id: &str| self.ban_of(identity.ip(), id, user).or_else(|| self.ban_of_tenant(tenant, id, user));
        // Operators see the id with its tenant, and may ban that. `@:ID` is the client without a tenant.
        let is_separate = self.user_db.is_some() && self.has_separate_ids();
        ban_of_id(own).or_else(|| ban_of_id(&is_separate.then(|| tenant_client_id(tenant, own))?))
    }
}
