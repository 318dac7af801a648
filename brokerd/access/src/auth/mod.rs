//! Decides who may connect, publish and subscribe. It never touches a socket or a session, and never checks a password
//! on the caller's thread.
//!
//! Further sources of identity belong behind [`Access::authenticate`]. It returns a [`Principal`], and the rest of the
//! node does not know how that was determined.

mod acl;
mod authorize;
mod backend;
mod bans;
mod certificate;
mod claimed;
mod clients;
mod context;
mod credentials;
mod deprecated;
mod explain;
mod external_auth;
mod file;
mod flapping;
#[doc(hidden)]
pub mod fuzz;
mod guesses;
mod hash;
mod identify;
mod jwt;
mod kept;
mod latest;
mod login;
mod login_remedy;
mod logins;
mod mechanism;
mod permissions;
mod pool;
mod probe;
mod recent;
mod recheck;
mod remedy;
mod rights;
mod scram;
mod sources;
mod stored_login;
mod table;
mod trouble;
mod turns;
mod users;
mod verify;

use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;

use acl::Acl;
pub use authorize::{Check, Verdict};
use brokerd_base::http_client;
use brokerd_config as config;
pub use clients::check_client_id;
pub use credentials::{Connection, Credentials};
pub use explain::{Deciding, Explained};
use external_auth::Ends;
pub use file::AccessError;
use file::BadFiles;
use flapping::Flapping;
use guesses::Guesses;
use jwt::Jwt;
use login::Login;
use logins::Logins;
pub use logins::NewRules;
pub use mechanism::{Conversation, Mechanism, Step};
use mqtt::ReasonCode;
use parking_lot::{Mutex, RwLock};
use permissions::Permissions;
pub use permissions::{Answers, Decisions, Known, Question};
pub use recheck::Recheck;
pub use remedy::{Remedy, command};
use rustls::ClientConfig;
use scram::Scram;
pub use scram::{scram_check, scram_salt};
use sources::Sources;
use table::{By, Proof, Table};
pub use table::{Proven, Standing};
pub use trouble::Silent;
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
const BRIDGE: &str = "\0bridge";

impl Principal {
    /// The bridges of this broker, which may do everything that their configuration says.
    #[must_use]
    pub fn bridge() -> Self {
        Self::User(BRIDGE.into())
    }

    #[must_use]
    pub fn is_bridge(&self) -> bool {
        self.full_name() == Some(BRIDGE)
    }

    /// The user name, without its tenant.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Anonymous => None,
            Self::User(name) => Some(identities::plain(name)),
        }
    }

    /// The user name with its tenant.
    fn full_name(&self) -> Option<&str> {
        if let Self::User(name) = self { Some(name) } else { None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub principal: Principal,
    /// Stored as IPv6, which saves one byte.
    ip: Ipv6Addr,
    /// How the client authenticated, on its last connection to this node.
    proof: Option<Arc<Proof>>,
}

impl Identity {
    #[must_use]
    pub const fn new(principal: Principal, ip: IpAddr) -> Self {
        let ip = match ip {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        Self { principal, ip, proof: None }
    }

    #[must_use]
    pub fn proven(proven: Proven, ip: IpAddr) -> Self {
        Self { proof: Some(proven.proof), ..Self::new(proven.principal, ip) }
    }

    /// Empty for a client without a tenant.
    #[must_use]
    pub fn tenant(&self) -> &str {
        match &self.principal {
            Principal::User(name) => name.split_once('\0').map_or("", |(tenant, _)| tenant),
            Principal::Anonymous => self.proof.as_ref().map_or("", |proof| &proof.tenant),
        }
    }

    /// Whether this node has accepted the client for a token or by a backend.
    #[must_use]
    pub fn is_external(&self) -> bool {
        self.statement().is_some()
    }

    fn statement(&self) -> Option<&external_auth::Statement> {
        self.proof.as_ref()?.statement.as_ref()
    }

    fn by(&self) -> By {
        self.proof.as_ref().map_or(By::UNKNOWN, |proof| proof.by)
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
pub struct Rules {
    /// `None` without a password file.
    users: Option<Arc<Users>>,
    /// `None` without an ACL file.
    acl: Option<Arc<Acl>>,
    /// Whether the ACL file is empty, probably by accident.
    has_lost_acl: bool,
    /// Users who are not in the password file; `None` without `auth.identities`.
    table: Option<Table>,
    /// Whether external sources can name users, so that a name unknown here may still exist.
    has_outsiders: bool,
    /// Whether only nodes publish below `$presence`.
    has_presence: bool,
    logins: Logins,
    permissions: Permissions,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loaded {
    pub users: usize,
    pub rules: usize,
}

impl Rules {
    fn loaded(&self) -> Loaded {
        Loaded { users: self.users.as_deref().map_or(0, Users::len), rules: self.acl.as_deref().map_or(0, Acl::len) }
    }

    fn is_in_file(&self, name: &str) -> bool {
        self.users.as_ref().is_some_and(|users| users.has(name))
    }

    fn is_here(&self, name: &str) -> bool {
        self.is_in_file(name) || self.table.as_ref().is_some_and(|table| table.rows.identity(name).is_some())
    }

    /// Gives a connected client its current permissions.
    pub fn renew(&self, identity: &mut Identity) {
        let (Some(table), Some(proof)) = (&self.table, &identity.proof) else { return };
        let rights = match &proof.statement {
            Some(statement) => table.rights_of(&identities::known_as(identity.tenant(), ""), &statement.groups),
            None if proof.by.is_of_table() => table.rights(identity.principal.full_name().unwrap_or_default()),
            None => return,
        };
        identity.proof = Some(Arc::new(Proof { rights, ..Proof::clone(proof) }));
    }

    #[must_use]
    pub const fn has_users(&self) -> bool {
        self.users.is_some() || self.table.is_some() || self.has_outsiders
    }

    /// Whether a client is anonymous, although its listener requires a login. Only a reload can cause that.
    #[must_use]
    pub fn needs_login(&self, identity: &Identity, allows_anonymous: bool) -> bool {
        identity.principal == Principal::Anonymous
            && identity.statement().is_none()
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
        match self.table.as_ref().and_then(|table| table.rows.identity(name)) {
            Some(row) => self.is_in_file(name) || !identities::is_disabled(&row),
            None => self.is_in_file(name) || self.has_outsiders || self.users.is_none() && self.table.is_none(),
        }
    }

    #[must_use]
    pub fn standing(&self, client_id: &str, identity: &Identity) -> Standing {
        if identity.principal.is_bridge() {
            return Standing::Stands;
        }
        match self.standing_of_user(client_id, identity) {
            Standing::Stands if self.is_banned(client_id, identity) => Standing::Closed,
            standing => standing,
        }
    }

    fn standing_of_user(&self, client_id: &str, identity: &Identity) -> Standing {
        if let Some(statement) = identity.statement() {
            let name = identity.principal.full_name().unwrap_or_default();
            // A user who is disabled in the user database is refused, whatever the token or service says.
            let row = self.table.as_ref().and_then(|table| table.rows.identity(name));
            let is_disabled = row.is_some_and(|row| identities::is_disabled(&row));
            let is_taken = statement.holds()
                && self.logins.has_source_of(statement)
                && !is_disabled
                && !self.is_void(name, statement);
            return if is_taken { Standing::Stands } else { Standing::Closed };
        }
        let Principal::User(name) = &identity.principal else { return Standing::Stands };
        if self.has_outsiders && !identity.by().is_of_table() && !self.is_here(name) {
            // An external source may know this user. A user removed from the password file can return through that
            // source, and resume its session.
            let is_of_mechanism = self.logins.has_mechanisms && self.users.is_none() && self.table.is_none();
            return if identity.proof.is_none() || is_of_mechanism { Standing::Stands } else { Standing::Closed };
        }
        match &self.table {
            _ if self.is_of_empty_file(identity) => Standing::Closed,
            Some(table) if identity.by().is_of_table() || !self.is_in_file(name) => {
                table.standing(client_id, name, identity.by())
            }
            _ if self.knows(&identity.principal) => Standing::Stands,
            _ => Standing::Gone,
        }
    }

    /// Whether a user may be unknown only because the password file is empty for a moment.
    fn is_of_empty_file(&self, identity: &Identity) -> bool {
        self.users.as_ref().is_some_and(|users| users.len() == 0)
            && (!self.has_outsiders || identity.by() == By::OTHERWISE)
            && !identity.by().is_of_table()
            && !identity.principal.is_bridge()
            && identity.principal.full_name().is_some_and(|name| !self.is_here(name))
    }

    /// Whether a session belongs to a deleted built-in user, even if a new user has the same name.
    #[must_use]
    pub fn is_of_former(&self, client_id: &str, identity: &Identity) -> bool {
        self.table.is_some() && self.standing(client_id, identity) == Standing::Gone
    }

    /// Whether [`Self::authorize`] can refuse any subscriber at all.
    #[must_use]
    pub const fn restricts_subscribers(&self) -> bool {
        self.acl.is_some() || self.table.is_some() || self.has_outsiders || self.permissions.restricts
    }
}

/// The node's authentication and rules. Cheap to clone.
#[derive(Clone)]
pub struct Access(Arc<Shared>);

struct Shared {
    rules: RwLock<Arc<Rules>>,
    verifier: Verifier,
    mechanisms: Vec<Arc<dyn Mechanism>>,
    guesses: Guesses,
    /// `None` if flapping clients are not banned.
    flapping: Option<Flapping>,
    ends: Ends,
    /// Allows one reload at a time, so that the files read last are in force.
    reloading: Mutex<()>,
}

impl Access {
    #[must_use]
    pub fn problems(config: &config::Auth) -> Vec<AccessError> {
        let jwt = config.jwt.as_ref().and_then(|jwt| Jwt::load(jwt).err());
        let logins = config.logins().filter_map(|login| Login::load(login, 0, None).err());
        let permissions = Permissions::default().read(config, &mut BadFiles::Fail).err();
        Sources::of(config, false).problems().into_iter().chain(jwt).chain(logins).chain(permissions).collect()
    }

    #[must_use]
    pub fn warnings(config: &config::Auth) -> Vec<String> {
        let sources = Sources::of(config, false);
        sources.load().map_or_else(|_| Vec::new(), |rules| sources.warnings(&rules))
    }

    #[must_use]
    pub fn warning(config: &config::Auth) -> Option<String> {
        Self::warnings(config).into_iter().next()
    }

    /// Reads the configured files. An error names the key, the file and the line.
    pub fn load(config: &config::Auth) -> Result<Self, AccessError> {
        Self::load_with(config, Vec::new())
    }

    pub fn load_with(config: &config::Auth, mechanisms: Vec<Arc<dyn Mechanism>>) -> Result<Self, AccessError> {
        Self::load_all(config, mechanisms, None, None)
    }

    /// Like [`Self::load_with`], with the built-in user database, which may still be empty, and the data directory.
    pub fn load_all(
        config: &config::Auth,
        mut mechanisms: Vec<Arc<dyn Mechanism>>,
        table: Option<Identities>,
        directory: Option<&Path>,
    ) -> Result<Self, AccessError> {
        let flapping = Flapping::new(&config.flapping_detect, table.as_ref());
        let table = table.map(Table::new);
        let rules = Rules { table: table.clone(), logins: Logins::none(!mechanisms.is_empty()), ..Rules::default() };
        let rules = rules.read(config, &mut BadFiles::Fail)?.finish();
        let guesses = Guesses::new(config.identities || config.throttle_failures);
        let scram = table.map(|table| Arc::new(Scram(table, guesses.clone())) as Arc<dyn Mechanism>);
        mechanisms.extend(scram);
        Ok(Self(Arc::new(Shared {
            rules: RwLock::new(rules),
            verifier: Verifier::new(config.hash_threads, config.hash_queue, config.cache_size, directory)
                .ok_or(AccessError::NoRandomness)?,
            mechanisms,
            guesses,
            flapping,
            ends: Ends::default(),
            reloading: Mutex::new(()),
        })))
    }

    /// Keeps the cache of correct passwords readable for the next process. Call this every minute.
    pub fn hold_on(&self) {
        self.0.verifier.hold_on();
    }

    /// The current policy. Workers keep a copy, so that no message takes the lock.
    #[must_use]
    pub fn rules(&self) -> Arc<Rules> {
        self.0.rules.read().clone()
    }

    #[must_use]
    pub fn mechanism(&self, method: &str) -> Option<&Arc<dyn Mechanism>> {
        self.0.mechanisms.iter().find(|mechanism| mechanism.method() == method)
    }
}

fn trust(url: &config::Url, key: &'static str, path: &Path) -> Result<Option<Arc<ClientConfig>>, AccessError> {
    let wrong = |why| AccessError::File { key, path: path.to_owned(), why };
    url.base.starts_with("https").then(|| http_client::trust(path, None).map_err(wrong)).transpose()
}

/// Checks the text of a hash, because nobody could log in with an invalid one. An error never contains the text.
pub fn check_hash(text: &str) -> Result<(), String> {
    hash::Hash::parse(text).map(drop)
}

/// Verifies a password, as slowly as for a client. Without a hash, it returns false after the same time.
#[must_use]
pub fn fits_hash(password: &[u8], hash: Option<&str>) -> bool {
    let (is_known, decoy) = (hash.is_some(), users::nobody());
    let fits = hash::Hash::parse(hash.unwrap_or(&decoy)).is_ok_and(|hash| hash.fits(password, &mut Vec::new()));
    fits && is_known
}

/// Checks that all lines are rules. An error has the number of the first invalid line.
pub fn check_rules(lines: &[String]) -> Result<(), String> {
    Acl::parse(&lines.join("\n")).map(drop).map_err(|wrong| format!("rule {}: {}", wrong.line, wrong.why))
}

/// The words of a rule without their quotes; empty if the line is not a rule.
#[must_use]
pub fn rule_words(line: &str) -> Vec<String> {
    acl::words(line)
}

#[must_use]
pub fn quoted_word(word: &str) -> String {
    acl::quoted(word)
}

#[cfg(test)]
mod tests;
