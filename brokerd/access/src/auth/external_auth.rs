//! Logins that an external source vouches for: a token issuer or a backend. Tracks when these logins expire.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::time::wall;
use brokerd_config::BackendKind;
use parking_lot::Mutex;

use super::identify::LoginResult;
use super::login_acl::LoginAcl;
use super::scope::{Attributes, Scope};
use super::user_db::{LoginOrigin, LoginRecord};
use super::{Access, Applicant, Authenticated, Denied, Policy, Principal};
use crate::identities::{self, Key, full_name};

/// The maximum number of expiring logins on one node.
const MAX_EXPIRIES: usize = 1 << 21;
/// The interval between checks for expired logins.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) const CLIENTID_OVERRIDE: &str = "clientid_override";

/// The attributes that an external source returns for an accepted client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ExternalLogin {
    /// Groups of the built-in user database.
    pub(super) groups: Vec<String>,
    /// Seconds since 1970, by the wall clock, which the source uses too. The connection ends then.
    pub(super) expires_at: Option<u64>,
    /// When the token was issued, in microseconds since 1970; 0 without `iat`, and `None` for a backend login.
    pub(super) issued_at: Option<u64>,
    /// The upper bound of the client's permissions.
    pub(super) acl: Option<LoginAcl>,
    /// Counts only with `authz.trust_login`.
    pub(super) is_superuser: bool,
    /// `None` for a token.
    pub(super) backend: Option<BackendKind>,
    /// The `clientid_override`, with which EMQX replaces the client id.
    pub(super) client_id: Option<Box<str>>,
    /// They move into the client's scope.
    pub(super) attributes: Attributes,
}

impl ExternalLogin {
    pub(super) fn is_unexpired(&self) -> bool {
        self.expires_at.is_none_or(|until| wall().as_secs() < until)
    }
}

#[derive(Default)]
pub(super) struct LoginExpiries(Mutex<BTreeSet<(u64, Arc<str>)>>);

impl LoginExpiries {
    fn try_insert(&self, until: u64, name: &Arc<str>) -> bool {
        let mut ends = self.0.lock();
        if ends.len() < MAX_EXPIRIES {
            ends.insert((until, name.clone()));
        }
        ends.len() < MAX_EXPIRIES
    }

    fn take_expired(&self, now: u64) -> HashSet<Box<str>> {
        let mut ends = self.0.lock();
        let later = ends.split_off(&(now.saturating_add(1), "".into()));
        std::mem::replace(&mut *ends, later).into_iter().map(|(_, name)| (&*name).into()).collect()
    }
}

impl Policy {
    /// Whether the login used a token that was revoked by its issue time.
    pub(super) fn is_token_revoked(&self, name: &str, statement: &ExternalLogin) -> bool {
        let Some((issued, table)) = statement.issued_at.zip(self.user_db.as_ref()) else { return false };
        issued < table.rows.tokens_before(name)
    }
}

impl Access {
    /// A client without a `name` is anonymous, but has logged in.
    pub(super) fn admit_external(
        &self,
        applicant: &Applicant,
        name: Option<&str>,
        mut statement: ExternalLogin,
    ) -> LoginResult {
        let rules = &applicant.policy;
        let attributes = applicant.attributes(name, std::mem::take(&mut statement.attributes));
        let tenant = applicant.tenant(&attributes).unwrap_or_default(); // `Applicant::admit` explains an error
        if name.is_some_and(|name| Key::new(identities::Kind::Identity, name).is_err()) || !statement.is_unexpired() {
            return Err(Denied::BadUserNameOrPassword);
        }
        let user: Option<Arc<str>> = name.map(|name| (&*full_name(&tenant, name)).into());
        let name = user.clone().unwrap_or_default();
        if rules.is_token_revoked(&name, &statement) {
            return Err(Denied::BadUserNameOrPassword);
        }
        if self.0.deleted_tenants.has_outlived(&tenant, &statement) {
            return Err(Denied::BadWord("its token was issued before its tenant was deleted"));
        }
        if statement.expires_at.is_some_and(|until| !self.0.expiries.try_insert(until, &name)) {
            return Err(Denied::Busy);
        }
        let permissions = rules
            .user_db
            .as_ref()
            .and_then(|table| table.group_permissions(&full_name(&tenant, ""), &statement.groups));
        let scope = Scope { tenant, attributes, ..Scope::default() };
        let login = Arc::new(LoginRecord {
            permissions,
            external: Some(Box::new(statement)),
            scope: (scope != Scope::default()).then(|| Arc::new(scope)),
            ..LoginRecord::new(LoginOrigin::EXTERNAL)
        });
        Ok(Some(Authenticated { principal: user.map_or(Principal::Anonymous, Principal::User), login }))
    }

    /// Waits until external logins expire, and returns their user names, with an empty name for anonymous clients. The
    /// caller must then check the connections of these users.
    pub async fn ended(&self) -> HashSet<Box<str>> {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let ended = self.0.expiries.take_expired(wall().as_secs());
            if !ended.is_empty() {
                return ended;
            }
        }
    }

    /// Reloads the JWT keys periodically, until dropped.
    pub async fn keep_keys(&self) {
        loop {
            let jwt = self.rules().logins.jwt.clone(); // a reload may add or replace it
            if let Some(jwt) = jwt {
                jwt.refresh().await;
            }
            // A reload may shorten the interval.
            let refreshed_at = tokio::time::Instant::now();
            while refreshed_at.elapsed() < self.rules().auth().jwt_refresh_interval {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}
