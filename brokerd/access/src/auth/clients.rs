//! Rules for client ids, for user names and for everybody, which apply however a client authenticated. They are stored
//! with the user's permissions, so that no message needs to look them up.

use std::sync::Arc;

use super::rights::Rights;
use super::table::Proof;
use super::{Identity, Rules};
use crate::identities::{BadName, Key, Kind};

pub fn check_client_id(client_id: &str) -> Result<(), BadName> {
    Key::new(Kind::Client, client_id).map(drop)
}

impl Rules {
    /// Call this in the step that adds the connection: a rule change during the login has not reached this session yet.
    pub fn renew_client_rules(&self, client_id: &str, identity: &mut Identity) {
        if self.table.as_ref().is_some_and(|table| table.rows.has_client_rules()) {
            self.renew(identity);
            self.add_client_rules(client_id, identity);
        }
    }

    /// Adds the rules for a client's id, for its user name and for everybody. Call this after a login, and after the
    /// client's permissions were renewed.
    pub fn add_client_rules(&self, client_id: &str, identity: &mut Identity) {
        let Some(table) = self.table.as_ref().filter(|table| table.rows.has_client_rules()) else { return };
        let Some(proof) = &identity.proof else { return };
        // The permissions of built-in users and groups already contain the rules for everybody.
        let has_groups = proof.by.is_of_table() || proof.statement.is_some();
        let rights = if has_groups { proof.rights.clone() } else { table.rights_of("", &[]) };
        let rights = Rights::of_client(&table.rows, client_id, identity.principal.full_name(), rights);
        if rights != proof.rights {
            identity.proof = Some(Arc::new(Proof { rights, ..Proof::clone(proof) }));
        }
    }
}

#[cfg(test)]
mod tests;
