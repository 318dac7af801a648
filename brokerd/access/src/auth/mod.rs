//! Decides who may connect, publish and subscribe. It never touches a socket or a session, and never checks a password
//! on the caller's thread.
//!
//! Further sources of identity belong behind [`Access::authenticate`]. It returns a [`Principal`], and the rest of the
//! node does not know how that was determined.

mod acl;
mod applicant;
mod auth_files;
mod authorize;
mod backend;
mod bans;
mod cache_file;
mod certificate;
mod client_rules;
mod context;
mod credentials;
mod deleted_tenants;
mod digests;
mod dropped_attributes;
mod explain;
mod external_auth;
mod fair_queue;
mod file;
mod flapping;
pub mod fuzz;
mod hash;
mod identify;
mod jwt;
mod login;
mod login_acl;
mod login_cache;
mod login_remedy;
mod logins;
mod lru;
mod mechanism;
mod permissions;
mod pool;
mod probe;
mod recheck;
mod remedy;
mod scope;
mod scram;
mod source_error;
mod sparkplug_certificates;
mod stored_login;
mod throttle;
mod user_db;
mod user_permissions;
mod user_stamp;
mod users;
mod verify;

use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;

use acl::Acl;
use applicant::ScopeRules;
pub use applicant::{Applicant, OF_ITS_LISTENER};
use auth_files::AuthFiles;
pub use authorize::{Check, Verdict};
use brokerd_config as config;
pub use client_rules::check_client_id;
pub use context::CertChain;
pub use credentials::{Connection, Credentials};
pub use explain::{AuthzExplanation, DecidingRule};
use external_auth::LoginExpiries;
pub use file::AccessError;
use file::OnBadFile;
use flapping::Flapping;
use jwt::Jwt;
use login::LoginBackend;
use logins::LoginSources;
pub use logins::NewPolicy;
pub use mechanism::{Conversation, Mechanism, Step};
use mqtt::ReasonCode;
use parking_lot::{Mutex, RwLock};
use permissions::AuthzSources;
pub use permissions::{AuthzQuery, CacheView, DecisionCache, QueryResults};
pub use recheck::RecheckVerdict;
pub use remedy::{Remedy, command};
pub use scope::{split_client_id, tenant_client_id};
use scram::Scram;
pub use scram::{scram_salt, scram_verifier};
pub use source_error::FailingSource;
use throttle::Throttle;
pub use user_db::{Authenticated, LoginStatus};
use user_db::{LoginOrigin, LoginRecord, UserDb};
use users::Users;
use verify::Verifier;

use crate::identities::{self, Identities};

/// Placeholders for a client's own values in a topic: as EMQX writes them, and as our rules write them.
pub const PLACEHOLDERS: [(&str, &str); 2] = [("${clientid}", "%c"), ("${username}", "%u")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action<'a> {
    /// Publish to this topic: immediately, as a will, or delayed.
    Publish(&'a str),
    Subscribe(&'a str),
    /// Receive messages that match this filter. A subscription requires this too.
    Receive(&'a str),
}

/// The authenticated identity of a client. A session belongs to the principal that created it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Principal {
    /// There is no authenticator, or the listener accepts anonymous clients.
    Anonymous,
    /// A user of the password file, of the built-in user database, or of another source.
    User(Arc<str>),
}

/// No client can have this name, because a user name contains no NUL, and a tenant's name is not empty.
const BRIDGE_USER: &str = "\0bridge";

impl Principal {
    /// The bridges of this broker, which may do everything that their configuration says.
    #[must_use]
    pub fn bridge() -> Self {
        Self::User(BRIDGE_USER.into())
    }

    #[must_use]
    pub fn is_bridge(&self) -> bool {
        self.full_name() == Some(BRIDGE_USER)
    }

    /// The user name, without its tenant.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Anonymous => None,
            Self::User(name) => Some(identities::plain_name(name)),
        }
    }

    /// The user name with its tenant.
    #[must_use]
    pub fn full_name(&self) -> Option<&str> {
        if let Self::User(name) = self { Some(name) } else { None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub principal: Principal,
    /// Stored as IPv6, which saves one byte.
    ip: Ipv6Addr,
    /// How the client authenticated, on its last connection to this node. A restored session has at most its scope here.
    login: Option<Arc<LoginRecord>>,
}

impl Identity {
    #[must_use]
    pub const fn new(principal: Principal, ip: IpAddr) -> Self {
        let ip = match ip {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        Self { principal, ip, login: None }
    }

    #[must_use]
    pub fn proven(proven: Authenticated, ip: IpAddr) -> Self {
        Self { login: Some(proven.login), ..Self::new(proven.principal, ip) }
    }

    /// Empty for a client without a tenant.
    #[must_use]
    pub fn tenant(&self) -> &str {
        match &self.principal {
            Principal::User(name) => identities::split_tenant(name).0,
            Principal::Anonymous => self.scope().map_or("", |scope| &scope.tenant),
        }
    }

    /// Whether this node has accepted the client for a token or by a backend.
    #[must_use]
    pub fn is_external(&self) -> bool {
        self.external_login().is_some()
    }

    /// `None` if the client logged in to another process or node, and has not connected here since.
    fn known_login(&self) -> Option<&LoginRecord> {
        self.login.as_deref().filter(|login| login.origin != LoginOrigin::UNKNOWN)
    }

    fn external_login(&self) -> Option<&external_auth::ExternalLogin> {
        self.login.as_ref()?.external.as_deref()
    }

    fn origin(&self) -> LoginOrigin {
        self.login.as_ref().map_or(LoginOrigin::UNKNOWN, |proof| proof.origin)
    }

    /// The address of the current or last connection. An IPv4 address is returned as such, even if it arrived as IPv6.
    #[must_use]
    pub const fn ip(&self) -> IpAddr {
        self.ip.to_canonical()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    /// The user is unknown, or the password is wrong. The client is not told which.
    BadUserNameOrPassword,
    /// A token or an HTTP service does not allow the client here. The reason is only for the log.
    BadWord(&'static str),
    /// The listener requires a user name.
    NotAuthorized,
    /// The client sent too many wrong passwords lately, and must pause.
    Throttled,
    /// More passwords are waiting to be checked than `auth.hash_queue` allows.
    Busy,
    /// This node cannot check the client now: its user database may be incomplete, or an external source does not
    /// answer.
    Unavailable,
}

impl Denied {
    #[must_use]
    pub const fn reason(self) -> ReasonCode {
        match self {
            Self::BadUserNameOrPassword | Self::BadWord(_) => ReasonCode::BadUserNameOrPassword,
            Self::NotAuthorized => ReasonCode::NotAuthorized,
            Self::Throttled => ReasonCode::ConnectionRateExceeded,
            Self::Busy => ReasonCode::ServerBusy,
            Self::Unavailable => ReasonCode::ServerUnavailable,
        }
    }

    #[must_use]
    pub const fn cause(self) -> Option<&'static str> {
        if let Self::BadWord(why) = self { Some(why) } else { None }
    }
}

/// The users and rules, replaced as a whole at each reload.
#[derive(Debug, Default)]
pub struct Policy {
    /// `None` without a password file.
    users: Option<Arc<Users>>,
    /// `None` without an ACL file.
    acl: Option<Arc<Acl>>,
    /// Whether the ACL file is empty, probably by accident.
    has_lost_acl: bool,
    /// Users who are not in the password file; `None` without `auth.identities`.
    user_db: Option<UserDb>,
    /// Whether external sources can name users, so that a name unknown here may still exist.
    has_external_logins: bool,
    /// Whether only nodes publish below `$presence`.
    has_presence: bool,
    logins: LoginSources,
    permissions: AuthzSources,
    scopes: Arc<ScopeRules>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loaded {
    pub users: usize,
    pub rules: usize,
}

impl Policy {
    fn loaded_counts(&self) -> Loaded {
        Loaded { users: self.users.as_deref().map_or(0, Users::len), rules: self.acl.as_deref().map_or(0, Acl::len) }
    }

    fn is_in_password_file(&self, name: &str) -> bool {
        self.users.as_ref().is_some_and(|users| users.contains(name))
    }

    fn is_local_user(&self, name: &str) -> bool {
        self.is_in_password_file(name) || self.user_row(name).is_some()
    }

    /// The row of this full name in the built-in user database.
    fn user_row(&self, name: &str) -> Option<identities::Row> {
        self.user_db.as_ref()?.rows.identity(name)
    }

    /// Gives a connected client its current permissions.
    pub fn renew(&self, identity: &mut Identity) {
        let (Some(table), Some(proof)) = (&self.user_db, &identity.login) else { return };
        let permissions = match &proof.external {
            Some(statement) => {
                table.group_permissions(&identities::full_name(identity.tenant(), ""), &statement.groups)
            }
            None if proof.origin.is_user_db() => {
                table.user_permissions(identity.principal.full_name().unwrap_or_default())
            }
            None => return,
        };
        identity.login = Some(Arc::new(LoginRecord { permissions, ..LoginRecord::clone(proof) }));
    }

    #[must_use]
    pub const fn has_users(&self) -> bool {
        self.users.is_some() || self.user_db.is_some() || self.has_external_logins
    }

    /// Whether a client is anonymous, although its listener requires a login. Only a reload can cause that.
    #[must_use]
    pub fn needs_login(&self, identity: &Identity, allows_anonymous: bool) -> bool {
        identity.principal == Principal::Anonymous
            && identity.external_login().is_none()
            && !allows_anonymous
            && self.has_users()
    }

    /// Whether a principal still exists and is enabled. Without any source here, users belong to a mechanism, which
    /// knows them itself.
    #[must_use]
    pub fn knows(&self, principal: &Principal) -> bool {
        let Principal::User(name) = principal else { return true };
        if principal.is_bridge() {
            return true;
        }
        match self.user_row(name) {
            Some(row) => self.is_in_password_file(name) || !identities::is_disabled(&row),
            None => {
                self.is_in_password_file(name)
                    || self.has_external_logins
                    || self.users.is_none() && self.user_db.is_none()
            }
        }
    }

    #[must_use]
    pub fn standing(&self, client_id: &str, identity: &Identity) -> LoginStatus {
        if identity.principal.is_bridge() {
            return LoginStatus::Stands;
        }
        match self.user_status(client_id, identity) {
            LoginStatus::Stands if self.is_banned(client_id, identity) => LoginStatus::Closed,
            LoginStatus::Gone if self.may_lack_changes(identity) => LoginStatus::Closed,
            standing => standing,
        }
    }

    fn user_status(&self, client_id: &str, identity: &Identity) -> LoginStatus {
        if let Some(statement) = identity.external_login() {
            let name = identity.principal.full_name().unwrap_or_default();
            // A user who is disabled in the user database is refused, whatever the token or service says.
            let is_disabled = self.user_row(name).is_some_and(|row| identities::is_disabled(&row));
            let is_taken = statement.is_unexpired()
                && self.logins.has_source_of(statement)
                && !is_disabled
                && !self.is_token_revoked(name, statement);
            return if is_taken { LoginStatus::Stands } else { LoginStatus::Closed };
        }
        let Principal::User(name) = &identity.principal else { return LoginStatus::Stands };
        if self.has_external_logins && !identity.origin().is_user_db() && !self.is_local_user(name) {
            // An external source may know this user. A user removed from the password file can return through that
            // source, and resume its session.
            let is_of_mechanism = self.logins.has_mechanisms && self.users.is_none() && self.user_db.is_none();
            return if identity.known_login().is_none() || is_of_mechanism {
                LoginStatus::Stands
            } else {
                LoginStatus::Closed
            };
        }
        match &self.user_db {
            _ if self.may_be_in_emptied_file(identity) || self.has_new_password(name, identity) => LoginStatus::Closed,
            Some(table) if identity.origin().is_user_db() || !self.is_in_password_file(name) => {
                table.login_status(identity.own_client_id(client_id), name, identity.origin())
            }
            _ if self.knows(&identity.principal) => LoginStatus::Stands,
            _ => LoginStatus::Gone,
        }
    }

    fn has_new_password(&self, name: &str, identity: &Identity) -> bool {
        self.users
            .as_ref()
            .zip(identity.known_login())
            .is_some_and(|(users, login)| users.has_new_password(name, login))
    }

    /// Whether a user may be unknown only because the password file is empty for a moment.
    fn may_be_in_emptied_file(&self, identity: &Identity) -> bool {
        self.users.as_ref().is_some_and(|users| users.len() == 0)
            && (!self.has_external_logins || identity.origin() == LoginOrigin::LOCAL)
            && !identity.origin().is_user_db()
            && !identity.principal.is_bridge()
            && identity.principal.full_name().is_some_and(|name| !self.is_local_user(name))
    }

    /// Whether a session belongs to a deleted built-in user, even if a new user has the same name.
    #[must_use]
    pub fn is_of_former(&self, client_id: &str, identity: &Identity) -> bool {
        self.user_db.is_some() && self.standing(client_id, identity) == LoginStatus::Gone
    }

    /// Whether [`Self::authorize`] can refuse any subscriber at all.
    #[must_use]
    pub const fn restricts_subscribers(&self) -> bool {
        self.acl.is_some() || self.user_db.is_some() || self.has_external_logins || self.permissions.restricts
    }
}

/// The node's authentication and rules. Cheap to clone.
#[derive(Clone)]
pub struct Access(Arc<AccessInner>);

struct AccessInner {
    policy: RwLock<Arc<Policy>>,
    verifier: Arc<Verifier>,
    mechanisms: Vec<Arc<dyn Mechanism>>,
    throttle: Throttle,
    /// `None` if flapping clients are not banned.
    flapping: Option<Flapping>,
    expiries: LoginExpiries,
    deleted_tenants: deleted_tenants::DeletedTenants,
    /// Allows one reload at a time, so that the files read last are in force.
    reloading: Mutex<()>,
}

impl Access {
    #[must_use]
    pub fn problems(config: &config::Auth) -> Vec<AccessError> {
        let jwt = config.jwt.as_ref().and_then(|jwt| Jwt::load(jwt).err());
        let logins = config.logins().filter_map(|login| LoginBackend::load(login, 0, None).err());
        let permissions = AuthzSources::default().read(config, &mut OnBadFile::Fail).err();
        AuthFiles::new(config, false).problems().into_iter().chain(jwt).chain(logins).chain(permissions).collect()
    }

    #[must_use]
    pub fn warnings(config: &config::Auth) -> Vec<String> {
        let sources = AuthFiles::new(config, false);
        sources.load().map_or_else(|_| Vec::new(), |rules| sources.warnings(&rules))
    }

    #[must_use]
    pub fn warning(config: &config::Auth) -> Option<String> {
        Self::warnings(config).into_iter().next()
    }

    /// Reads the configured files. An error names the key, the file and the line. `table` is the built-in user database,
    /// which may still be empty.
    pub fn start(
        config: &config::Config,
        mechanisms: Vec<Arc<dyn Mechanism>>,
        table: Option<Identities>,
        data_dir: Option<&Path>,
    ) -> Result<Self, AccessError> {
        Self::new(&config.auth, ScopeRules::new(config), mechanisms, table, data_dir)
    }

    /// Like [`Self::start`], for logins that come through no listener.
    pub fn load(config: &config::Auth) -> Result<Self, AccessError> {
        Self::new(config, Arc::default(), Vec::new(), None, None)
    }

    fn new(
        config: &config::Auth,
        scopes: Arc<ScopeRules>,
        mut mechanisms: Vec<Arc<dyn Mechanism>>,
        table: Option<Identities>,
        directory: Option<&Path>,
    ) -> Result<Self, AccessError> {
        let flapping = Flapping::new(&config.flapping_detect, table.as_ref());
        let user_db = table.map(UserDb::new);
        let rules = Policy {
            user_db: user_db.clone(),
            logins: LoginSources::none(!mechanisms.is_empty()),
            ..Policy::default()
        };
        let rules = rules.read(config, &mut OnBadFile::Fail)?.with_scopes(scopes).finish();
        let throttle = Throttle::new(config.identities || config.throttle_failures);
        let scram = user_db.map(|table| Arc::new(Scram(table, throttle.clone())) as Arc<dyn Mechanism>);
        mechanisms.extend(scram);
        Ok(Self(Arc::new(AccessInner {
            policy: RwLock::new(rules),
            verifier: Verifier::new(config.hash_threads, config.hash_queue, config.cache_size, directory)
                .ok_or(AccessError::NoRandomness)?,
            mechanisms,
            throttle,
            flapping,
            expiries: LoginExpiries::default(),
            deleted_tenants: <_>::default(),
            reloading: Mutex::new(()),
        })))
    }

    /// Keeps the cache of correct passwords readable for the next process. Call this every minute.
    pub fn hold_on(&self) {
        self.0.verifier.renew_key();
    }

    /// The current policy. Workers keep a copy, so that no message takes the lock.
    #[must_use]
    pub fn rules(&self) -> Arc<Policy> {
        self.0.policy.read().clone()
    }

    #[must_use]
    pub fn mechanism(&self, method: &str) -> Option<&Arc<dyn Mechanism>> {
        self.0.mechanisms.iter().find(|mechanism| mechanism.method() == method)
    }
}

/// Checks the text of a hash, because nobody could log in with an invalid one. An error never contains the text.
pub fn check_hash(text: &str) -> Result<(), String> {
    hash::Hash::parse(text).map(drop)
}

/// Verifies a password, as slowly as for a client. Without a hash, it returns false after the same time.
#[must_use]
pub fn verify_password_hash(password: &[u8], hash: Option<&str>) -> bool {
    hash::verify(hash.unwrap_or(users::DECOY_HASH), password, &mut Vec::new()) && hash.is_some()
}

/// Checks that all lines are rules. An error has the number of the first invalid line.
pub fn check_rules(lines: &[String]) -> Result<(), String> {
    Acl::parse_stored(&lines.join("\n")).map(drop).map_err(|wrong| format!("rule {}: {}", wrong.line, wrong.why))
}

/// The words of a rule without their quotes; empty if the line is not a rule.
#[must_use]
pub fn rule_words(line: &str) -> Vec<String> {
    acl::split_words(line).unwrap_or_default()
}

#[must_use]
pub fn quoted_word(word: &str) -> String {
    acl::quoted(word)
}

#[cfg(test)]
mod tests;
