//! Identifies clients by their certificate, which the listener has already verified.

use super::identify::LoginResult;
use super::{Access, Credentials, Denied, Policy};
use crate::identities::{Fingerprints, is_disabled};

impl Access {
    /// A revoked or expired certificate counts as missing, so the next source is tried.
    pub(super) fn try_certificate(&self, rules: &Policy, given: &Credentials) -> LoginResult {
        let (Some(certificate), Some(table)) = (&given.certificate, &rules.user_db) else { return Ok(None) };
        let prints = Fingerprints::of(certificate);
        let holders = table.rows.holders(&given.tenant, &prints);
        if holders.is_empty() {
            return if table.rows.is_whole() { Ok(None) } else { Err(Denied::Unavailable) };
        }
        // After a network partition, two identities can have the same certificate. The user name then selects one.
        let needs_no_name = given.username.is_none() || rules.auth().certificate_ignores_username;
        let is_meant = |name: &str| given.username.as_deref() == Some(name) || needs_no_name && holders.len() == 1;
        let holder = holders.iter().find(|key| is_meant(&key.name)).ok_or(Denied::BadUserNameOrPassword)?;
        let name = given.full_name(&holder.name);
        let Some(row) = table.rows.identity(&name) else { return Ok(None) };
        if is_disabled(&row) {
            return Err(Denied::BadUserNameOrPassword);
        }
        Ok(prints.opens(&row, table.rows.now()).map(|one| table.admit(&name, &row, one)))
    }
}
