//! Rules for client ids, for user names and for everybody, which apply however a client authenticated. They are stored
//! with the user's permissions, so that no message needs to look them up.

use std::sync::Arc;

use super::user_db::LoginRecord;
use super::user_permissions::UserPermissions;
use super::{Identity, Policy};
use crate::identities::{BadName, Key, Kind};

pub fn check_client_id(client_id: &str) -> Result<(), BadName> {
    Key::new(Kind::Client, client_id).map(drop)
}

impl Policy {
    /// Call this in the step that adds the connection: a rule change during the login has not reached this session yet.
    pub fn renew_client_rules(&self, client_id: &str, identity: &mut Identity) {
        if self.user_db.as_ref().is_some_and(|table| table.rows.has_client_rules()) {
            self.renew(identity);
            self.add_client_rules(client_id, identity);
        }
    }

    /// Adds the rules for a client's id, for its user name and for everybody. Call this after a login, and after the
    /// client's permissions were renewed.
    pub fn add_client_rules(&self, client_id: &str, identity: &mut Identity) {
        let Some(table) = self.user_db.as_ref().filter(|table| table.rows.has_client_rules()) else { return };
        let Some(proof) = identity.known_login() else { return };
        // The permissions of built-in users and groups already contain the rules for everybody.
        let has_groups = proof.origin.is_user_db() || proof.external.is_some();
        let rights = if has_groups { proof.permissions.clone() } else { table.group_permissions("", &[]) };
        let permissions = UserPermissions::with_client_rules(&table.rows, client_id, identity, rights);
        if permissions != proof.permissions {
            identity.login = Some(Arc::new(LoginRecord { permissions, ..LoginRecord::clone(proof) }));
        }
    }
}

#[cfg(test)]
mod tests;
