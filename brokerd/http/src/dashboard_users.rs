//! Users of the dashboard, and the limit for their login attempts.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use brokerd_access::auth::{Access, AccessError, Credentials, Denied, Principal, verify_password_hash};
use brokerd_admin::grpc::{Asker, Role};
use brokerd_config as config;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;

use super::answer::ApiError;
use super::links::hash_secret;
use super::token::SEPARATOR;

/// Different wrong passwords for a name from one address before it must wait. A script that repeats an old password
/// locks nobody out.
const ATTEMPTS_BEFORE_DELAY: usize = 5;
/// The first wait in milliseconds. Each further one is twice as long.
const FIRST_LOCKOUT_MS: u64 = 60_000;
const MAX_LOCKOUT_MS: u64 = 3_600_000;
/// Limit for tracked pairs of name and address. The pair whose wait ends first is evicted.
const MAX_TRACKED_LOGINS: usize = 10_000;
/// Limit for the file, in bytes.
const MAX_FILE_SIZE: u64 = 16 << 20;
const MAX_QUEUED: usize = 16;

pub(super) struct UserFile {
    access: Access,
    users: HashMap<String, User>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct User {
    role: Role,
    /// Of the role and the password entry. The user's logins end when it changes.
    digest: String,
}

pub(super) struct DashboardUsers {
    file: RwLock<Option<Arc<UserFile>>>,
    failed_logins: Mutex<HashMap<(String, IpAddr), FailedLogins>>,
    hasher: RandomState,
}

#[derive(Clone, Debug, Default)]
struct FailedLogins {
    /// Hashes of the wrong passwords, with a random key.
    wrong: HashSet<u64>,
    /// Until then, no password is checked.
    until: u64,
}

impl DashboardUsers {
    #[cfg(test)]
    pub(super) fn none() -> Self {
        Self { file: RwLock::default(), failed_logins: Mutex::default(), hasher: RandomState::new() }
    }

    pub(super) fn load(config: &config::Http) -> Result<Self, String> {
        let file = RwLock::new(Self::read(config)?.map(Arc::new));
        Ok(Self { file, failed_logins: Mutex::default(), hasher: RandomState::new() })
    }

    /// Replaces the users. Returns those whose password or role has changed, or who are gone.
    pub(super) fn replace(&self, read: Option<UserFile>) -> Vec<String> {
        let former = std::mem::replace(&mut *self.file.write(), read.map(Arc::new));
        let changed =
            former.iter().flat_map(|file| &file.users).filter(|(name, it)| self.user(name).as_ref() != Some(it));
        changed.map(|(name, _)| name.clone()).collect()
    }

    fn user(&self, name: &str) -> Option<User> {
        self.file.read().as_ref()?.users.get(name).cloned()
    }

    /// `None` if the file lacks the name.
    pub(super) fn role(&self, name: &str) -> Option<Role> {
        self.user(name).map(|user| user.role)
    }

    pub(super) fn digests(&self) -> BTreeMap<String, String> {
        let file = self.file.read();
        file.iter().flat_map(|file| &file.users).map(|(name, user)| (name.clone(), user.digest.clone())).collect()
    }

    /// Reads `http.users_file`, which has the format of `auth.password_file`. Passwords are checked on a separate
    /// thread, because the clients' hashing threads may be busy when an operator needs to log in.
    pub(super) fn read(config: &config::Http) -> Result<Option<UserFile>, String> {
        let load = |file: &std::path::PathBuf| {
            let auth = config::Auth {
                password_file: Some(file.clone()),
                acl_file: None,
                identities: false,
                hash_threads: 1,
                hash_queue: MAX_QUEUED,
                cache_size: 0,
                ..Default::default()
            };
            let users = read_users(file, &config.roles);
            let access = Access::load(&auth).map_err(|error| match error {
                AccessError::File { path, why, .. } => {
                    AccessError::File { key: "http.users_file", path, why }.to_string()
                }
                other => other.to_string(),
            })?;
            Ok::<_, String>(UserFile { access, users })
        };
        config.users_file.as_ref().map(load).transpose()
    }

    /// Returns the name and the role. The file takes precedence. A name from the user database has its password's id.
    pub(super) async fn log_in(
        &self,
        name: &str,
        password: &str,
        from: IpAddr,
        now: u64,
        table: Option<&Asker>,
    ) -> Result<(String, Role), ApiError> {
        let read = self.file.read().clone();
        let is_in_file = read.as_ref().is_some_and(|read| read.users.contains_key(name));
        let table = table.filter(|table| table.has_logins() && !is_in_file);
        if table.is_none() && read.is_none() {
            let why = "no dashboard users are configured: set auth.identities = true and run `brokerctl admins add NAME \
                       --password`, or open a link of `brokerctl dashboard`";
            return Err(ApiError::unauthorized("BAD_USERNAME_OR_PWD", why));
        }
        let who = (name.to_owned(), from);
        if let Some(until) =
            self.failed_logins.lock().get(&who).map(|failed_logins| failed_logins.until).filter(|until| now < *until)
        {
            let wait = (until - now).div_ceil(1000);
            let why = format!("too many wrong passwords from this address: wait {wait} s");
            return Err(ApiError::unauthorized("LOGIN_LOCKED", why));
        }
        let found = match (table, read) {
            (Some(table), _) => check_in_db(table, name, password).await,
            (None, Some(file)) => self.check_in_file(&file, name, password).await,
            (None, None) => Ok(None),
        };
        match found {
            Ok(Some(found)) => {
                self.failed_logins.lock().remove(&who);
                Ok(found)
            }
            Err(LoginQueueFull) => Err(ApiError::unavailable("BUSY", "too many logins are in progress: try again")),
            Ok(None) => {
                record_failure(&mut self.failed_logins.lock(), who, self.hasher.hash_one(password), now);
                Err(ApiError::unauthorized("BAD_USERNAME_OR_PWD", "wrong name or password"))
            }
        }
    }

    async fn check_in_file(
        &self,
        file: &UserFile,
        name: &str,
        password: &str,
    ) -> Result<Option<(String, Role)>, LoginQueueFull> {
        let password = Some(password.as_bytes().into());
        let given = Credentials { username: Some(name.into()), password, ..Default::default() };
        match file.access.authenticate(given).await {
            Ok(Principal::User(_)) => {
                // A reload during the check has revoked only the logins that existed then.
                let user = self.user(name).filter(|user| file.users.get(name) == Some(user));
                Ok(user.map(|user| (name.to_owned(), user.role)))
            }
            Err(Denied::Busy) => Err(LoginQueueFull),
            Ok(Principal::Anonymous) | Err(_) => Ok(None),
        }
    }
}

struct LoginQueueFull;

/// Logins that wait for their check, and the one being checked. A check takes 19 MiB and about 25 ms.
static LOGIN_QUEUE_PERMITS: Semaphore = Semaphore::const_new(MAX_QUEUED);
static PASSWORD_CHECK_PERMIT: Semaphore = Semaphore::const_new(1);

/// Administrators with a password, from `brokerctl admins`.
async fn check_in_db(table: &Asker, name: &str, password: &str) -> Result<Option<(String, Role)>, LoginQueueFull> {
    let _place = LOGIN_QUEUE_PERMITS.try_acquire().map_err(|_| LoginQueueFull)?;
    let _turn = PASSWORD_CHECK_PERMIT.acquire().await.map_err(|_| LoginQueueFull)?;
    let (found, password) = (table.login(name), password.to_owned());
    let hash = found.as_ref().map(|(login, _)| login.hash.clone());
    let check = brokerd_base::blocking(move || verify_password_hash(password.as_bytes(), hash.as_deref()));
    let is_right = check.await.unwrap_or(false); // a panic there is already in the log
    Ok(found.filter(|_| is_right).map(|(login, role)| (format!("{name}{SEPARATOR}{}", login.id), role)))
}

/// Ignores errors, because `Access::load` reports them.
fn read_users(file: &std::path::Path, roles: &[(String, String)]) -> HashMap<String, User> {
    let text = files::read_text(file, MAX_FILE_SIZE, files::Others::ReadAndWrite).unwrap_or_default();
    // A forgotten or misspelled name must not become an administrator.
    let unlisted = if roles.is_empty() { Role::Administrator } else { Role::Viewer };
    let roles: HashMap<&str, Role> =
        roles.iter().filter_map(|(name, role)| Some((name.as_str(), Role::parse(role)?))).collect();
    let user = |(_, line): (usize, &str)| {
        let (name, hash) = line.split_once(':')?;
        let role = roles.get(name.trim()).copied().unwrap_or(unlisted);
        let digest = URL_SAFE_NO_PAD.encode(hash_secret(&format!("{}:{}", role.name(), hash.trim())));
        Some((name.trim().to_owned(), User { role, digest }))
    };
    files::lines(&text).filter_map(user).collect()
}

fn record_failure(
    failed_logins: &mut HashMap<(String, IpAddr), FailedLogins>,
    who: (String, IpAddr),
    password: u64,
    now: u64,
) {
    if failed_logins.len() >= MAX_TRACKED_LOGINS && !failed_logins.contains_key(&who) {
        failed_logins.retain(|_, failed_logins| now < failed_logins.until);
        let first =
            failed_logins.iter().min_by_key(|(_, failed_logins)| failed_logins.until).map(|(who, _)| who.clone());
        if let Some(first) = first.filter(|_| failed_logins.len() >= MAX_TRACKED_LOGINS) {
            failed_logins.remove(&first);
        }
    }
    let failed_logins = failed_logins.entry(who).or_default();
    if !failed_logins.wrong.insert(password) {
        return;
    }
    if let Some(more) = failed_logins.wrong.len().checked_sub(ATTEMPTS_BEFORE_DELAY) {
        failed_logins.until = now + (FIRST_LOCKOUT_MS << more.min(6)).min(MAX_LOCKOUT_MS);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn five_wrong_passwords_lock_the_name() {
        let mut failed_logins = HashMap::new();
        let who = |name: &str| (name.to_owned(), IpAddr::from([10, 0, 0, 1]));
        (0..9).for_each(|_| record_failure(&mut failed_logins, who("ann"), 0, 1000));
        let waits: Vec<u64> = (0..13)
            .map(|password| {
                record_failure(&mut failed_logins, who("ann"), password, 1000);
                failed_logins[&who("ann")].until.saturating_sub(1000) / 1000
            })
            .collect();
        assert_eq!(waits, [0, 0, 0, 0, 60, 120, 240, 480, 960, 1920, 3600, 3600, 3600]);
        assert!(!failed_logins.contains_key(&who("bob")));
    }

    #[test]
    fn failed_login_table_is_bounded() {
        let mut failed_logins = HashMap::new();
        for number in 0..MAX_TRACKED_LOGINS + 10 {
            record_failure(&mut failed_logins, (number.to_string(), IpAddr::from([10, 0, 0, 1])), 1, 1000);
        }
        assert!(failed_logins.len() <= MAX_TRACKED_LOGINS);
    }
}
