//! Logins that an external source vouches for: a token issuer or a backend. Tracks when these logins expire.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::time::wall;
use brokerd_config::BackendKind;
use parking_lot::Mutex;

use super::claimed::Claimed;
use super::identify::Answer;
use super::table::{By, Proof};
use super::{Access, Credentials, Denied, Principal, Proven, Rules};
use crate::identities::{self, Key};

/// The maximum number of expiring logins on one node.
const LIMIT: usize = 1 << 21;
/// The interval between checks for expired logins.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The attributes that an external source returns for an accepted client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Statement {
    /// Groups of the built-in user database.
    pub(super) groups: Vec<String>,
    /// Seconds since 1970, by the wall clock, which the source uses too. The connection ends then.
    pub(super) until: Option<u64>,
    /// When the token was issued, in microseconds since 1970; `None` for a backend login.
    pub(super) issued: Option<u64>,
    /// The upper bound of the client's permissions.
    pub(super) rules: Option<Claimed>,
    /// Counts only with `authz.trust_login`.
    pub(super) is_superuser: bool,
    /// `None` for a token.
    pub(super) backend: Option<BackendKind>,
}

impl Statement {
    pub(super) fn holds(&self) -> bool {
        self.until.is_none_or(|until| wall().as_secs() < until)
    }
}

#[derive(Default)]
pub(super) struct Ends(Mutex<BTreeSet<(u64, Arc<str>)>>);

impl Ends {
    fn note(&self, until: u64, name: &Arc<str>) -> bool {
        let mut ends = self.0.lock();
        if ends.len() < LIMIT {
            ends.insert((until, name.clone()));
        }
        ends.len() < LIMIT
    }

    fn take(&self, now: u64) -> HashSet<Box<str>> {
        let mut ends = self.0.lock();
        let later = ends.split_off(&(now.saturating_add(1), "".into()));
        std::mem::replace(&mut *ends, later).into_iter().map(|(_, name)| (&*name).into()).collect()
    }
}

impl Rules {
    /// Whether the login used a token that was revoked by its issue time.
    pub(super) fn is_void(&self, name: &str, statement: &Statement) -> bool {
        let Some((issued, table)) = statement.issued.zip(self.table.as_ref()) else { return false };
        issued < table.rows.tokens_before(name)
    }
}

impl Access {
    /// A client without a `name` is anonymous, but has logged in.
    pub(super) fn admit_external(
        &self,
        rules: &Rules,
        given: &Credentials,
        name: Option<&str>,
        statement: Statement,
    ) -> Answer {
        if name.is_some_and(|name| Key::new(identities::Kind::Identity, name).is_err()) || !statement.holds() {
            return Err(Denied::BadUserNameOrPassword);
        }
        let user: Option<Arc<str>> = name.map(|name| (&*given.known_as(name)).into());
        let name = user.clone().unwrap_or_default();
        if rules.is_void(&name, &statement) {
            return Err(Denied::BadUserNameOrPassword);
        }
        if statement.until.is_some_and(|until| !self.0.ends.note(until, &name)) {
            return Err(Denied::Busy);
        }
        let rights = rules.table.as_ref().and_then(|table| table.rights_of(&given.known_as(""), &statement.groups));
        let proof = Arc::new(Proof {
            rights,
            statement: Some(statement),
            tenant: given.tenant.clone(),
            ..Proof::by(By::OTHERS)
        });
        Ok(Some(Proven { principal: user.map_or(Principal::Anonymous, Principal::User), proof }))
    }

    #[must_use]
    pub fn has_outsiders(&self) -> bool {
        self.rules().has_outsiders
    }

    /// Waits until external logins expire, and returns their user names, with an empty name for anonymous clients. The
    /// caller must then check the connections of these users.
    pub async fn ended(&self) -> HashSet<Box<str>> {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let ended = self.0.ends.take(wall().as_secs());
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
                jwt.look().await;
            }
            tokio::time::sleep(super::jwt::PERIOD).await;
        }
    }
}
