//! The login sources that a reload can change. They are part of the [`Policy`], so that one login sees one
//! configuration.

use std::sync::{Arc, OnceLock};

use brokerd_config::{self as config, Authenticator, BackendKind};

use super::applicant::ScopeRules;
use super::auth_files::AuthFiles;
use super::context::RevocationCheck;
use super::external_auth::ExternalLogin;
use super::file::OnBadFile;
use super::jwt::{Jwt, KeyFiles};
use super::login::LoginBackend;
use super::{Access, AccessError, Loaded, Policy};

#[derive(Default)]
pub(super) struct LoginSources {
    pub(super) config: config::Auth,
    pub(super) files: AuthFiles,
    /// The sources to try if a listener names none.
    pub(super) default_sources: Arc<[Authenticator]>,
    pub(super) jwt: Option<Arc<Jwt>>,
    pub(super) backends: Vec<Arc<LoginBackend>>,
    /// Whether the program has added mechanisms, which know their users themselves.
    pub(super) has_mechanisms: bool,
    pub(super) is_revoked: Arc<OnceLock<RevocationCheck>>,
}

impl std::fmt::Debug for LoginSources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Logins").field("asked", &self.default_sources).finish_non_exhaustive()
    }
}

impl LoginSources {
    pub(super) fn none(has_mechanisms: bool) -> Self {
        Self { has_mechanisms, ..Self::default() }
    }

    pub(super) fn backend(&self, kind: BackendKind) -> Option<&Arc<LoginBackend>> {
        self.backends.iter().find(|login| login.settings.backend.kind == kind)
    }

    /// Whether the kind of source that accepted this login is still configured.
    pub(super) fn has_source_of(&self, statement: &ExternalLogin) -> bool {
        statement.backend.map_or(self.jwt.is_some(), |kind| self.backend(kind).is_some())
    }
}

impl Policy {
    /// Reads all files of `config`. An unchanged source keeps its connections and caches, which bridge an outage.
    pub(super) fn read(&self, config: &config::Auth, bad: &mut OnBadFile) -> Result<NewPolicy, AccessError> {
        self.read_sources(config, bad, |files, bad| files.reload(self, bad))
    }

    /// `read_files` returns the users and the ACL file.
    fn read_sources(
        &self,
        config: &config::Auth,
        bad: &mut OnBadFile,
        read_files: impl FnOnce(&AuthFiles, &mut OnBadFile) -> Result<Self, AccessError>,
    ) -> Result<NewPolicy, AccessError> {
        let former = &self.logins;
        let (jwt, keys) = match (&former.jwt, &config.jwt) {
            (Some(jwt), _) if config.jwt == former.config.jwt => {
                (Some(jwt.clone()), bad.or_previous(jwt.read_files(), Some(KeyFiles::default()))?)
            }
            (_, new) => (new.as_ref().map(Jwt::load).transpose()?.map(Arc::new), KeyFiles::default()),
        };
        let backends = config.logins().map(|it| {
            let former = former.backend(it.backend.kind);
            bad.or_previous(LoginBackend::load(it, config.cache_size, former), former.cloned())
        });
        let backends = backends.collect::<Result<Vec<_>, _>>()?;
        let permissions = self.permissions.read(config, bad)?;
        let (has_mechanisms, has_external_logins) = (former.has_mechanisms, jwt.is_some() || !backends.is_empty());
        let files = AuthFiles::new(config, has_mechanisms);
        let mut of_files = read_files(&files, bad)?;
        // With other sources configured, the ACL file may always have been empty.
        let is_only_source = self.user_db.is_none() && !files.has_other_permissions;
        let is_missed = is_only_source || self.has_lost_acl || self.loaded_counts().rules > 0;
        of_files.has_lost_acl = is_missed && of_files.acl.as_ref().is_some_and(|acl| acl.is_blank);
        let logins = LoginSources {
            config: config.clone(),
            files,
            default_sources: config.asked(),
            jwt,
            backends,
            has_mechanisms,
            is_revoked: former.is_revoked.clone(),
        };
        let (user_db, scopes) = (self.user_db.clone(), self.scopes.clone());
        Ok(NewPolicy { policy: Self { user_db, has_external_logins, logins, permissions, scopes, ..of_files }, keys })
    }

    /// Whether a login can need [`super::Credentials::connection`].
    #[must_use]
    pub const fn has_login_backends(&self) -> bool {
        !self.logins.backends.is_empty()
    }

    pub(super) fn accepts_tokens_without_user(&self) -> bool {
        self.logins.jwt.is_some() && self.auth().jwt_claims.optional.contains(&"sub")
    }
}

/// Users, rules and login sources that are loaded, but not in force yet.
pub struct NewPolicy {
    policy: Policy,
    keys: KeyFiles,
}

impl NewPolicy {
    pub(super) fn with_scopes(mut self, scopes: Arc<ScopeRules>) -> Self {
        self.policy.scopes = scopes;
        self
    }

    pub(super) fn finish(self) -> Arc<Policy> {
        let Self { policy, keys } = self;
        if let Some(jwt) = &policy.logins.jwt {
            jwt.install(keys);
        }
        policy.logins.files.warnings(&policy).iter().for_each(|warning| tracing::warn!("{warning}"));
        Arc::new(policy)
    }
}

impl Access {
    /// Loads the sources and files of a changed configuration, and changes nothing. Blocks on the disk.
    pub fn prepare(&self, config: &config::Config) -> Result<NewPolicy, AccessError> {
        Ok(self.rules().read(&config.auth, &mut OnBadFile::Fail)?.with_scopes(ScopeRules::new(config)))
    }

    /// Puts the rules in force. Afterwards the workers must take them and check their clients: `Workers::review` does
    /// this. The caller must not let another reload run between [`Self::prepare`] and this.
    pub fn commit(&self, new: NewPolicy) -> Loaded {
        let rules = new.finish();
        let loaded = rules.loaded_counts();
        let former = std::mem::replace(&mut *self.0.policy.write(), rules);
        drop(former); // after the lock is released, because freeing many users takes a while
        loaded
    }

    /// Clears the cached permissions. Reads the files again, and applies the usable ones even if it returns an error.
    /// Blocks on the disk. Afterwards the workers must take the new rules and check their clients: `Workers::review` does this.
    pub fn reload(&self) -> Result<Loaded, AccessError> {
        let _one_at_a_time = self.0.reloading.lock();
        self.rules().permissions.backends().for_each(|backend| backend.invalidate());
        let (former, mut bad) = (self.rules(), OnBadFile::Skip(None));
        let loaded = self.commit(former.read(&former.logins.config, &mut bad)?);
        if let OnBadFile::Skip(Some(error)) = bad { Err(error) } else { Ok(loaded) }
    }

    /// Like [`Self::reload`], but only for the files of backends and tokens. Users and rules may be half edited.
    pub fn reload_secrets(&self) -> Result<(), AccessError> {
        let _one_at_a_time = self.0.reloading.lock();
        let (former, mut bad) = (self.rules(), OnBadFile::Skip(None));
        let (users, acl, has_presence) = (former.users.clone(), former.acl.clone(), former.has_presence);
        let unchanged = Policy { users, acl, has_presence, ..Policy::default() };
        self.commit(former.read_sources(&former.logins.config, &mut bad, |_, _| Ok(unchanged))?);
        if let OnBadFile::Skip(Some(error)) = bad { Err(error) } else { Ok(()) }
    }
}
