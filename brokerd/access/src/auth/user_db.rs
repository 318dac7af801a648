//! Authenticates clients against the built-in user database, and decides whether connected clients may stay. It changes
//! rows only to record the use of a credential, and to replace a weak hash.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use argon2::password_hash::PasswordHasher;
use argon2::password_hash::phc::PasswordHash;

use super::external_auth::ExternalLogin;
use super::identify::LoginResult;
use super::scope::Scope;
use super::user_permissions::{PermissionCache, UserPermissions};
use super::{Access, Credentials, Denied, Identity, Policy, Principal};
use crate::identities::credential::Kind;
use crate::identities::{self, About, Credential, Identities, Row, full_name, is_disabled, is_valid_at, secret_id};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoginOrigin {
    /// When the identity was created. This distinguishes it from a later identity with the same name.
    pub(super) created_at: u64,
    pub(super) credential: [u8; 8],
}

impl LoginOrigin {
    /// The client logged in to another process or node, and has not connected here since.
    pub(super) const UNKNOWN: Self = Self { created_at: 0, credential: [0; 8] };
    /// The password file, a mechanism, or no authentication.
    pub(super) const LOCAL: Self = Self { created_at: u64::MAX, credential: [0; 8] };
    /// A token or a backend.
    pub(super) const EXTERNAL: Self = Self { created_at: u64::MAX, credential: [1; 8] };

    pub(super) fn new(row: &Row, credential: &[u8]) -> Self {
        Self { created_at: created_at(row), credential: credential.first_chunk().copied().unwrap_or_default() }
    }

    pub(super) fn is_user_db(&self) -> bool {
        ![Self::UNKNOWN, Self::LOCAL, Self::EXTERNAL].contains(self)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticated {
    pub principal: Principal,
    pub(super) login: Arc<LoginRecord>,
}

/// How a client authenticated, and its permissions. Separate from the session, because most sessions have none of this.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LoginRecord {
    pub(super) origin: LoginOrigin,
    pub(super) permissions: Option<UserPermissions>,
    /// Present if an external source accepted the client.
    pub(super) external: Option<Box<ExternalLogin>>,
    /// `None` for most clients.
    pub(super) scope: Option<Arc<Scope>>,
    /// `None` without external authorization sources.
    pub(super) context: Option<Arc<super::context::LoginContext>>,
    /// Only for a client with a certificate that leaves a will or a delayed message behind.
    pub(super) chain: Option<Arc<super::context::CertChain>>,
    /// Only for a stored session, whose origin is unknown. See [`Policy::user_stamp`].
    pub(super) user_stamp: Option<u64>,
    /// The version of the password file that has accepted the client.
    pub(super) password_file: Option<u32>,
}

impl LoginRecord {
    pub(super) const fn new(origin: LoginOrigin) -> Self {
        Self {
            origin,
            permissions: None,
            external: None,
            scope: None,
            context: None,
            chain: None,
            user_stamp: None,
            password_file: None,
        }
    }
}

/// Shared by anonymous clients, and by the users of mechanisms.
static LOCAL_LOGIN: LazyLock<Arc<LoginRecord>> = LazyLock::new(|| Arc::new(LoginRecord::new(LoginOrigin::LOCAL)));

impl Authenticated {
    /// An anonymous client of a tenant.
    pub(super) fn anonymous(tenant: &Arc<str>) -> Self {
        if tenant.is_empty() {
            return Principal::Anonymous.into();
        }
        let login = Arc::new(LoginRecord { scope: Scope::of_tenant(tenant), ..LoginRecord::new(LoginOrigin::LOCAL) });
        Self { principal: Principal::Anonymous, login }
    }
}

impl From<Principal> for Authenticated {
    fn from(principal: Principal) -> Self {
        Self { principal, login: LOCAL_LOGIN.clone() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginStatus {
    Stands,
    /// Close the connection. The session waits for its client to return with a valid credential.
    Closed,
    /// End the connection and the session, because the user no longer exists.
    Gone,
}

fn created_at(row: &Row) -> u64 {
    row.made.map_or(0, |made| made.hlc)
}

#[derive(Clone, Debug)]
pub(super) struct UserDb {
    pub(super) rows: Identities,
    groups: Arc<PermissionCache>,
}

impl UserDb {
    pub(super) fn new(rows: Identities) -> Self {
        Self { rows, groups: Arc::default() }
    }

    /// `None` if the database has neither rules nor rates for the user.
    pub(super) fn user_permissions(&self, name: &str) -> Option<UserPermissions> {
        self.compile(name, &self.rows.identity(name)?.about?)
    }

    /// The permissions of a client whose groups come from an external source. Only the tenant of `name` counts.
    pub(super) fn group_permissions(&self, name: &str, groups: &[String]) -> Option<UserPermissions> {
        self.compile(name, &About { groups: groups.to_vec(), ..About::default() })
    }

    /// `is_here` tells whether the client's user can be in the database.
    pub(super) fn client_permissions(
        &self,
        client_id: &str,
        identity: &Identity,
        is_here: bool,
    ) -> Option<UserPermissions> {
        let rights = identity
            .principal
            .full_name()
            .filter(|_| is_here)
            .and_then(|name| self.rows.identity(name).map(|row| (name, row.about.unwrap_or_default())));
        let rights = rights.map_or_else(|| self.group_permissions("", &[]), |(name, about)| self.compile(name, &about));
        UserPermissions::with_client_rules(&self.rows, client_id, identity, rights)
    }

    /// The groups belong to the tenant of the name.
    fn compile(&self, name: &str, about: &About) -> Option<UserPermissions> {
        let Some((tenant, _)) = name.split_once('\0') else { return self.groups.for_user(&self.rows, about) };
        let groups = about.groups.iter().map(|group| full_name(tenant, group).into_owned()).collect();
        self.groups.for_user(&self.rows, &About { groups, ..about.clone() })
    }

    /// Finds an identity by client id, if that is the only client id that it may use. Some brokers identify devices in
    /// this way.
    fn by_client_id<'g>(&self, given: &'g Credentials) -> Option<(Row, Cow<'g, str>)> {
        given.password.as_ref()?;
        let name = given.full_name(&given.client_id);
        let row = self.rows.identity(&name)?;
        let is_its_own = row.about.as_ref().is_some_and(|about| *about.client_ids == [&*given.client_id]);
        is_its_own.then_some((row, name))
    }

    pub(super) fn admit(&self, name: &str, row: &Row, one: &Credential) -> Authenticated {
        if one.adopted == 0 {
            self.rows.was_used(name, &one.id);
        }
        let permissions = row.about.as_ref().and_then(|about| self.compile(name, about));
        let login = Arc::new(LoginRecord { permissions, ..LoginRecord::new(LoginOrigin::new(row, one.id.as_bytes())) });
        Authenticated { principal: Principal::User(name.into()), login }
    }

    pub(super) fn login_status(&self, client_id: &str, name: &str, by: LoginOrigin) -> LoginStatus {
        let row = self.rows.identity(name);
        if row.is_none() && !self.rows.is_whole() {
            return LoginStatus::Stands; // checked again once the database is synced
        }
        if by == LoginOrigin::LOCAL && row.is_some() {
            return LoginStatus::Closed; // the user has moved here from the password file, with its session
        }
        let is_known = by != LoginOrigin::UNKNOWN;
        let Some(row) = row.filter(|row| !is_known || by.created_at == created_at(row)) else {
            return LoginStatus::Gone;
        };
        let now = self.rows.now();
        let is_its = |one: &&Credential| one.id.as_bytes() == by.credential;
        let is_taken = !is_known || row.credentials.iter().find(is_its).is_some_and(|one| is_valid_at(&row, one, now));
        let is_its_id = row.about.as_ref().is_none_or(|about| allows_client_id(about, client_id));
        if is_taken && is_its_id && !is_disabled(&row) { LoginStatus::Stands } else { LoginStatus::Closed }
    }

    /// Whether an operator has revoked the credential of this login. An expired one does not count.
    pub(super) fn is_revoked(&self, name: &str, by: LoginOrigin) -> bool {
        let is_revoked = |one: &Credential| {
            one.id.as_bytes() == by.credential && one.fate == identities::credential::Fate::Revoked as i32
        };
        by.is_user_db() && self.rows.identity(name).is_some_and(|row| row.credentials.iter().any(is_revoked))
    }
}

fn allows_client_id(about: &About, client_id: &str) -> bool {
    about.client_ids.is_empty() || about.client_ids.iter().any(|id| id == client_id)
}

impl Access {
    /// A generated secret costs one digest. A password costs a slot in the pool, even for an unknown user.
    pub(super) async fn try_user_db(&self, rules: &Policy, given: &Credentials) -> LoginResult {
        let Some(table) = &rules.user_db else { return Ok(None) };
        let by_name = given.username.as_ref().map(|name| given.full_name(name));
        let by_name = by_name.and_then(|name| Some((table.rows.identity(&name)?, name)));
        // A device that is known by its client id may send any user name, also that of another such device.
        let is_for_other_ids = |row: &Row| row.about.as_ref().is_some_and(|it| !allows_client_id(it, &given.client_id));
        let found = match by_name {
            Some((ref row, _))
                if is_for_other_ids(row)
                    && let Some(own) = table.by_client_id(given) =>
            {
                Some(own)
            }
            by_name => by_name.or_else(|| table.by_client_id(given)),
        };
        let Some((row, name)) = found else {
            return if table.rows.is_whole() || given.username.is_none() { Ok(None) } else { Err(Denied::Unavailable) };
        };
        let name = &*name;
        let password = given.password.as_ref().ok_or(Denied::BadUserNameOrPassword)?;
        let row = if is_disabled(&row) { Row::default() } else { row };
        let now = table.rows.now();
        if secret_id(password).is_some() {
            let found = identities::match_secret(&row, password, now).ok_or(Denied::BadUserNameOrPassword)?;
            return Ok(Some(table.admit(name, &row, found)));
        }
        let is_password = |one: &&Credential| one.kind == Kind::Password as i32 && is_valid_at(&row, one, now);
        let mut has_password = false;
        // After a network partition, an identity can have more passwords than allowed. Each check is slow, so only the
        // newest count.
        for one in row.credentials.iter().rev().filter(is_password).take(identities::orders::MAX_PASSWORDS) {
            has_password = true;
            let check = if one.rehashed.is_empty() { &one.check } else { &one.rehashed };
            let Ok(hash) = std::str::from_utf8(check) else { continue };
            if self.verify_password(given, password, hash.into()).await? {
                if !hash.starts_with("$argon2id$") {
                    self.upgrade_hash(table, name, &one.id, password);
                }
                return Ok(Some(table.admit(name, &row, one)));
            }
        }
        if !has_password {
            self.check_against_decoy(rules, given, name, password).await?;
        }
        Err(Denied::BadUserNameOrPassword)
    }
    /// Replaces the hash of another broker, which may be weak, with an argon2id hash.
    fn upgrade_hash(&self, table: &UserDb, name: &str, credential: &str, password: &[u8]) {
        let (verifier, rows) = (self.0.verifier.clone(), table.rows.clone());
        let (name, credential, password) = (name.to_owned(), credential.to_owned(), Box::<[u8]>::from(password));
        self.0.verifier.run_if_idle(move || {
            let hash: Result<PasswordHash, _> = argon2::Argon2::default().hash_password(&password);
            let Ok(hash) = hash.map(|hash| hash.to_string()) else { return };
            verifier.correct.add(verifier.correct.tag("", &password, &hash)); // it was correct a moment ago
            rows.was_hashed(&name, &credential, hash.into_bytes());
        });
    }
}
