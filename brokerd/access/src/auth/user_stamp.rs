//! Tells the stored session of a deleted user from that of a new user with the same name. The node or the archive that
//! has the session may have missed the deletion.

use std::sync::Arc;

use super::user_db::{LoginOrigin, LoginRecord};
use super::{Identity, Policy, Principal};
use crate::identities::Row;

impl Identity {
    /// Gives the identity of a stored session the result of [`Policy::user_stamp`].
    #[must_use]
    pub fn with_user_stamp(mut self, stamp: Option<u64>) -> Self {
        if stamp.is_some() {
            let login = self.login.get_or_insert_with(|| Arc::new(LoginRecord::new(LoginOrigin::UNKNOWN)));
            Arc::make_mut(login).user_stamp = stamp;
        }
        self
    }
}

impl Policy {
    /// When the built-in user of a session was created, or `u64::MAX` for a user from another source. `None` if no
    /// built-in user can have the name, or if the record of the session has no stamp.
    #[must_use]
    pub fn user_stamp(&self, identity: &Identity) -> Option<u64> {
        let Some(login) = identity.known_login() else { return identity.login.as_ref()?.user_stamp };
        let may_be_built_in = self.user_db.is_some() && identity.principal.name().is_some();
        may_be_built_in.then_some(login.origin.created_at)
    }

    /// Whether the user database may lack the user of a stored session, or the rules that allowed its work.
    pub(super) fn may_lack_changes(&self, identity: &Identity) -> bool {
        let Some(table) = self.user_db.as_ref().filter(|_| identity.known_login().is_none()) else { return false };
        let created_at = self.user_stamp(identity).filter(|stamp| *stamp != LoginOrigin::LOCAL.created_at);
        let user = identity.principal.full_name().zip(created_at);
        table.rows.is_behind() || user.is_some_and(|(name, created_at)| table.rows.has_missed_user(name, created_at))
    }

    /// Whether a stored session belongs to a deleted user whose name another user has now. `epoch` is that of its last
    /// claim, and decides for a session without a stamp. False for a known login.
    #[must_use]
    pub fn is_from_time_of_deleted_user(&self, identity: &Identity, epoch: u64) -> bool {
        let (Principal::User(name), None) = (&identity.principal, identity.known_login()) else { return false };
        // Without a recorded deletion, the operator has created the same users in a new cluster.
        let Some(Row { after: Some(former), made: Some(current), .. }) = self.user_row(name) else { return false };
        match self.user_stamp(identity) {
            Some(created_at) => created_at < current.hlc,
            None => (former.hlc..current.hlc).contains(&epoch) && !self.is_in_password_file(name),
        }
    }
}
