//! Reads the password file and the ACL file together. Finds rules that have no effect without the other file, and files
//! with a wrong owner.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::acl::Acl;
use super::file::{self, AccessError, OnBadFile};
use super::users::Users;
use super::{FailingSource, Policy, config};

#[derive(Debug, Default)]
pub(super) struct AuthFiles {
    pub(super) passwords: Option<PathBuf>,
    acl: Option<PathBuf>,
    has_presence: bool,
    /// Whether anything other than a rule in a file or in the user database can allow access.
    pub(super) has_other_permissions: bool,
    /// Whether clients can have user names without a password file: from a mechanism, the user database or an external
    /// source.
    has_other_logins: bool,
}

impl AuthFiles {
    pub(super) fn new(config: &config::Auth, has_mechanisms: bool) -> Self {
        Self {
            passwords: config.password_file.clone(),
            acl: config.acl_file.clone(),
            has_presence: config.has_presence,
            has_other_permissions: !config.authz.backends.is_empty()
                || config.authz.trust_login
                || config.authz.no_match == config::NoMatch::Allow,
            has_other_logins: has_mechanisms
                || config.identities
                || config.jwt.is_some()
                || config.logins().next().is_some(),
        }
    }

    fn read_users(&self) -> Option<Result<Users, AccessError>> {
        self.passwords.as_deref().map(|path| file::read_passwords(path, Users::parse))
    }

    fn read_acl(&self) -> Option<Result<Acl, AccessError>> {
        self.acl.as_deref().map(|path| file::read_acl(path, Acl::parse))
    }

    pub(super) fn load(&self) -> Result<Policy, AccessError> {
        self.reload(&Policy::default(), &mut OnBadFile::Fail)
    }

    pub(super) fn reload(&self, former: &Policy, bad: &mut OnBadFile) -> Result<Policy, AccessError> {
        let (mut users, acl) = (self.read_users(), self.read_acl().map(|new| self.reject_emptied_acl(new?, former)));
        // The unusable ACL file may restrict a new user, while the old rules do not. So new users are left out.
        if let (Some(Ok(users)), Some(Err(_))) = (&mut users, &acl) {
            users.retain(|name| former.is_in_password_file(name));
        }
        let users = users.map(|new| new.map(|new| Arc::new(new.after(former.users.as_deref()))));
        let users = users.map(|new| bad.or_previous(new, former.users.clone())).transpose()?;
        let acl = acl.map(|new| bad.or_previous(new.map(Arc::new), former.acl.clone())).transpose()?;
        let rules = Policy { users, acl, has_presence: self.has_presence, ..Policy::default() };
        let deny_line = self.acl_without_users(&rules).and_then(|acl| acl.user_deny_line);
        let Some((path, line)) = self.acl.as_deref().zip(deny_line) else {
            return Ok(rules);
        };
        let why = "denies access to a user, but without auth.password_file no client has a user name: set \
                   auth.password_file, or deny access to `all`, a `client` or an `ip`";
        Err(file::rule_error(path, line, why))
    }

    /// Refuses an empty file if another source could then allow what the former file has denied.
    fn reject_emptied_acl(&self, new: Acl, former: &Policy) -> Result<Acl, AccessError> {
        let may_grant = new.is_blank
            && (self.has_other_permissions || former.user_db.is_some())
            && former.acl.as_ref().is_some_and(|acl| acl.has_deny_rule());
        let Some(path) = self.acl.clone().filter(|_| may_grant) else { return Ok(new) };
        let why = "the file is empty, which would end its `deny` rules: restore them, or write a comment into it";
        Err(AccessError::File { key: "auth.acl_file", path, why: why.into() })
    }

    pub(super) fn problems(&self) -> Vec<AccessError> {
        let of_each = self.read_users().and_then(Result::err).into_iter().chain(self.read_acl().and_then(Result::err));
        let found: Vec<_> = of_each.collect();
        if found.is_empty() { self.load().err().into_iter().collect() } else { found }
    }

    pub(super) fn warnings(&self, rules: &Policy) -> Vec<String> {
        let why = "auth.acl_file: rules for users have no effect, because without auth.password_file no client has a \
                   user name: set auth.password_file";
        let in_vain = self.acl_without_users(rules).filter(|acl| acl.has_user_rules()).map(|_| why.to_owned());
        let whose = |key: &str, path: &Option<PathBuf>| {
            let path: &Path = path.as_deref()?;
            files::owner_warning(path)
                .map(|why| format!("`{key}` = `{}`: {why}", config::printable(&path.to_string_lossy())))
        };
        let whose = [whose("auth.password_file", &self.passwords), whose("auth.acl_file", &self.acl)];
        let empty = [
            self.no_users_warning(rules),
            (rules.has_lost_acl && (self.has_other_permissions || rules.user_db.is_some())).then(|| {
                "auth.acl_file is empty, so deliveries wait for the clients that needed it: restore its rules, or write a \
                 comment into it to end their subscriptions"
                    .to_owned()
            }),
            rules.acl.as_deref().filter(|acl| acl.len() > 0 || !self.has_other_permissions).and_then(ineffective_rules),
        ];
        whose.into_iter().chain([in_vain, self.unknown_users(rules)]).chain(empty).flatten().collect()
    }

    /// The files that lock clients out by being empty. A program may have emptied them while nobody watches the log.
    pub(super) fn empty_files(&self, rules: &Policy) -> impl Iterator<Item = FailingSource> {
        let has_nobody = !self.has_other_logins && self.no_users_warning(rules).is_some();
        let files = [
            ("auth.password_file", &self.passwords, has_nobody, "the file has no users"),
            ("auth.acl_file", &self.acl, rules.has_lost_acl, "the file is empty"),
        ];
        files.into_iter().filter_map(|(key, path, is_empty, why)| {
            let place = config::printable(&path.as_ref().filter(|_| is_empty)?.to_string_lossy());
            Some(FailingSource { key, place, why: why.into() })
        })
    }

    fn no_users_warning(&self, rules: &Policy) -> Option<String> {
        let path = self.passwords.as_deref().filter(|_| rules.users.as_ref().is_some_and(|users| users.len() == 0))?;
        let path = config::printable(&path.to_string_lossy());
        Some(format!(
            "auth.password_file has no users, so nobody can log in: add one with `brokerctl passwd {path} NAME`"
        ))
    }

    /// Finds users in rules who cannot log in. After a typo in a name, a rule against that user has no effect.
    fn unknown_users(&self, rules: &Policy) -> Option<String> {
        const MAX_LISTED: usize = 3;
        let (users, acl) = rules.users.as_ref().filter(|_| !self.has_other_logins).zip(rules.acl.as_ref())?;
        let mut unknown: Vec<&str> = acl.users().filter(|name| !users.contains(name)).collect();
        unknown.sort_unstable();
        let shown: Vec<_> =
            unknown.iter().take(MAX_LISTED).map(|name| format!("`{}`", config::printable(name))).collect();
        let more = if unknown.len() > MAX_LISTED {
            format!(" and {} more", unknown.len() - MAX_LISTED)
        } else {
            String::new()
        };
        let why = "auth.acl_file: rules have no effect for users who are not in auth.password_file:";
        (!unknown.is_empty()).then(|| format!("{why} {}{more}", shown.join(", ")))
    }

    /// The ACL, if no client can have a user name.
    fn acl_without_users<'r>(&self, rules: &'r Policy) -> Option<&'r Acl> {
        rules.acl.as_deref().filter(|_| rules.users.is_none() && !self.has_other_logins)
    }
}

/// Warns about an ACL file without rules, or with a shadowed rule.
fn ineffective_rules(acl: &Acl) -> Option<String> {
    if acl.len() == 0 {
        return Some("auth.acl_file has no rules, so all access is denied".into());
    }
    let (line, before) = acl.shadowed_deny?;
    let why = "because the first matching rule decides";
    Some(format!(
        "auth.acl_file: line {line} has no effect, because line {before} already allows the same, {why}: move it above \
         that line"
    ))
}
