//! Users of the dashboard, and the limit for their login attempts.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;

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

#[derive(Clone)]
pub(super) struct UserFile {
    access: Access,
    /// Hashes of the password entries by name, to detect changed passwords.
    digests: HashMap<String, Vec<u8>>,
}

pub(super) struct DashboardUsers {
    file: RwLock<Option<UserFile>>,
    roles: HashMap<String, Role>,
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
        Self {
            file: RwLock::default(),
            roles: HashMap::new(),
            failed_logins: Mutex::default(),
            hasher: RandomState::new(),
        }
    }

    pub(super) fn load(config: &config::Http) -> Result<Self, String> {
        let roles = config.roles.iter().filter_map(|(name, role)| Some((name.clone(), Role::parse(role)?)));
        let file = RwLock::new(Self::read(config)?);
        Ok(Self { file, roles: roles.collect(), failed_logins: Mutex::default(), hasher: RandomState::new() })
    }

    /// Replaces the users. Returns those whose password has changed or who are gone.
    pub(super) fn replace(&self, read: Option<UserFile>) -> Vec<String> {
        let former = std::mem::replace(&mut *self.file.write(), read.clone());
        let proofs = read.map(|read| read.digests).unwrap_or_default();
        let is_other = |(name, proof): &(String, Vec<u8>)| proofs.get(name) != Some(proof);
        former.into_iter().flat_map(|read| read.digests).filter(is_other).map(|(name, _)| name).collect()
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
            let digests = read_digests(file);
            let access = Access::load(&auth).map_err(|error| match error {
                AccessError::File { path, why, .. } => {
                    AccessError::File { key: "http.users_file", path, why }.to_string()
                }
                other => other.to_string(),
            })?;
            Ok::<_, String>(UserFile { access, digests })
        };
        config.people_file.as_ref().map(load).transpose()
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
        let is_in_file = read.as_ref().is_some_and(|read| read.digests.contains_key(name));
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
            (None, Some(UserFile { access, .. })) => self.check_in_file(&access, name, password).await,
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
        access: &Access,
        name: &str,
        password: &str,
    ) -> Result<Option<(String, Role)>, LoginQueueFull> {
        let password = Some(password.as_bytes().into());
        let given = Credentials { username: Some(name.into()), password, ..Default::default() };
        match access.authenticate(given).await {
            Ok(Principal::User(_)) => {
                Ok(Some((name.to_owned(), self.roles.get(name).copied().unwrap_or(Role::Administrator))))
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
fn read_digests(file: &std::path::Path) -> HashMap<String, Vec<u8>> {
    let text = files::read_text(file, MAX_FILE_SIZE, files::Others::ReadAndWrite).unwrap_or_default();
    let proof = |(_, line): (usize, &str)| {
        let (name, hash) = line.split_once(':')?;
        Some((name.trim().to_owned(), hash_secret(hash.trim())))
    };
    files::lines(&text).filter_map(proof).collect()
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
