//! Asks a backend whether a client may connect. A late or unreadable reply counts neither as allow nor as deny.

pub(super) mod probe;
mod response;
mod stored;

use std::sync::Arc;

use brokerd_config::{self as config, AuthBody, AuthTarget, Authenticator, OnDown};
use tokio::time::Instant;

pub(super) use self::response::Strictness;
use self::response::{LoginReply, Verdict};
use self::stored::StoredPassword;
use super::backend::{Backend, Failure, Placeholders, Request};
use super::external_auth::ExternalLogin;
use super::file::AccessError;
use super::identify::LoginResult;
use super::login_cache::{CacheTag, LoginCache};
use super::scope::Scope;
use super::{Access, Applicant, Credentials, Denied, Policy};

const REFUSAL_CACHE_SIZE: usize = 65_536;

pub(super) struct LoginBackend {
    pub(super) settings: config::AuthLogin,
    pub(super) backend: Arc<Backend>,
    /// Recently refused clients, so that retries do not cause a request each.
    refused: Arc<LoginCache<(Instant, Verdict)>>,
    /// Recently accepted clients, which may be accepted while the backend is down.
    accepted: Arc<LoginCache<AcceptedLogin>>,
}

/// Only a client's latest password counts, so that a replaced password is not accepted again.
#[derive(Clone)]
struct AcceptedLogin {
    at: Instant,
    /// The key of the client's latest login.
    owner: CacheTag,
    password_tag: CacheTag,
    login: ExternalLogin,
}

impl LoginBackend {
    /// Keeps the caches of `former` if its requests are the same, because the caches bridge an outage.
    pub(super) fn load(
        settings: &config::AuthLogin,
        cache_size: usize,
        former: Option<&Arc<Self>>,
    ) -> Result<Arc<Self>, AccessError> {
        let backend = Backend::load(&settings.backend, former.map(|former| &former.backend))?;
        let sizes =
            |it: &config::AuthLogin| (it.on_down == OnDown::Cached, !it.refused_for.is_zero(), it.password_hash);
        let is_same =
            |it: &&Arc<Self>| it.backend.generation() == backend.generation() && sizes(&it.settings) == sizes(settings);
        let (refused, accepted) = if let Some(former) = former.filter(is_same) {
            (former.refused.clone(), former.accepted.clone())
        } else {
            let (has_accepted, has_refused, _) = sizes(settings);
            let refused = LoginCache::new(if has_refused { REFUSAL_CACHE_SIZE } else { 0 }).map(Arc::new);
            refused
                .zip(LoginCache::new(if has_accepted { cache_size } else { 0 }).map(Arc::new))
                .ok_or(AccessError::NoRandomness)?
        };
        Ok(Arc::new(Self { settings: settings.clone(), backend, refused, accepted }))
    }

    /// `tenant` is present if only the answer has named it. Clients of several tenants can then have the same names, and
    /// only the password leads to the right one.
    fn remember_accepted(&self, client: CacheTag, password_tag: CacheTag, tenant: Option<&str>, login: &ExternalLogin) {
        let owner = tenant.map_or(client, |tenant| self.accepted.tag(tenant, &client, ""));
        let accepted = AcceptedLogin { at: Instant::now(), owner, password_tag, login: login.clone() };
        if tenant.is_some() {
            self.accepted.put(password_tag, accepted.clone());
        }
        self.accepted.put(owner, accepted);
    }

    fn find_accepted(&self, client: &CacheTag, password_tag: &CacheTag) -> Option<AcceptedLogin> {
        let owner = self.accepted.get(password_tag).map_or(*client, |it| it.owner);
        self.accepted.get(&owner).filter(|it| it.password_tag == *password_tag)
    }

    fn is_default_request(&self) -> bool {
        matches!(&self.settings.backend.target, AuthTarget::Http(it) if matches!(it.body, AuthBody::Fields(_)))
    }

    /// A custom request may identify a client by something other than a user name.
    fn applies_to(&self, given: &Credentials) -> bool {
        let has_certificate = given.connection.as_ref().is_some_and(|it| it.certificate.is_some());
        let wants_login = !given.may_be_anonymous || given.password.is_some() || has_certificate;
        let has_name = given.username.as_ref().is_some_and(|name| !name.is_empty());
        has_name || wants_login && !self.is_default_request()
    }

    /// Identifies a client for the caches: without and with its password.
    fn cache_tags(&self, given: &Credentials, scope: Option<&Scope>) -> (CacheTag, CacheTag) {
        let (values, uses) =
            (Placeholders { client: given, scope, topic: None }, |name| self.settings.backend.uses(name));
        // Devices change their address, and the default request has it whether the service needs it or not.
        let address = (!self.is_default_request()).then_some("peerhost");
        let names = ["cert_subject", "cert_common_name", "listener"].into_iter().chain(address);
        let rest: Vec<_> = names.filter(|name| uses(name)).map(|name| values.bytes(name)).collect();
        let client_id = if given.has_made_up_id { "" } else { &*given.client_id };
        let who = format!("{:?}", (&given.tenant, &given.username, client_id, rest, scope));
        (self.accepted.tag(&who, b"", ""), self.accepted.tag(&who, given.password.as_deref().unwrap_or_default(), ""))
    }
}

impl Access {
    /// Sets `has_skipped` if the next source is tried because of an outage.
    pub(super) async fn try_backend(
        &self,
        applicant: &Applicant,
        source: Authenticator,
        given: &Credentials,
        has_skipped: &mut bool,
    ) -> LoginResult {
        let rules = &*applicant.policy;
        let login = source.backend().and_then(|kind| rules.logins.backend(kind));
        let Some(login) = login.filter(|login| login.applies_to(given)) else { return Ok(None) };
        let request = login.backend.build_request(&Placeholders {
            client: given,
            scope: applicant.claimed.as_ref(),
            topic: None,
        });
        let request = request.ok_or(Denied::BadWord("its name, id or password cannot be sent to the login source"))?;
        // A name that the backend has not seen is unverified, and must not select rules or sessions.
        let name = given.username.as_deref().filter(|name| !name.is_empty() && login.settings.backend.uses("username"));
        let (client, password_tag) = login.cache_tags(given, applicant.claimed.as_ref());
        // The tag includes the address, because the backend may have refused only that.
        let refusal = login.refused.tag("", &password_tag, &format!("{:?}", given.ip));
        // An old `ignore` counts only if no source follows. Otherwise the next source could accept a client that this
        // backend denies by now.
        let is_last = given.sources.as_ref().unwrap_or(&rules.logins.default_sources).last() == Some(&source);
        let is_refused = |said: &Verdict| is_last || *said != Verdict::Ignore;
        let holds = |(at, said): &(Instant, Verdict)| at.elapsed() < login.settings.refused_for && is_refused(said);
        if let Some((_, said)) = login.refused.get(&refusal).filter(holds) {
            return said.refusal();
        }
        let guesser = self.throttle_key(given);
        self.0.throttle.wait_for_attempt(guesser).await?;
        let accepted = || login.find_accepted(&client, &password_tag);
        let said = query_login(rules, login, request, given).await;
        login.backend.record_result(said.as_ref().err());
        let (verdict, is_counted) = match said {
            Ok(LoginReply::Verdict(verdict)) => {
                let is_no_guess = matches!(verdict, Verdict::Unenforceable(_));
                (verdict, is_no_guess)
            }
            Ok(LoginReply::Password(stored, statement)) => {
                let is_counted = matches!(stored, StoredPassword::Slow(_));
                let fits = self.verify_stored(given, stored).await?;
                (if fits { Verdict::Allow(statement) } else { Verdict::Deny }, is_counted)
            }
            Ok(LoginReply::Unclear(why)) => {
                login.backend.record_result(Some(&Failure::Down(why)));
                accepted().iter().for_each(|it| login.accepted.remove(&it.owner));
                return Err(Denied::Unavailable);
            }
            Err(failure) => {
                let is_valid = |it: &AcceptedLogin| {
                    let tenant = applicant.tenant(&applicant.attributes(name, it.login.attributes.clone()));
                    it.at.elapsed() < login.settings.cache_for
                        && !self.0.deleted_tenants.was_deleted_within(&tenant.unwrap_or_default(), it.at.elapsed())
                };
                return match (failure, accepted().filter(is_valid)) {
                    (Failure::Busy, _) => Err(Denied::Busy),
                    (_, Some(cached)) => self.admit_external(applicant, name, cached.login),
                    (_, None) if login.settings.on_down == OnDown::Next => {
                        *has_skipped = true;
                        Ok(None)
                    }
                    (_, None) => Err(Denied::Unavailable),
                };
            }
        };
        if let Verdict::Allow(statement) = verdict {
            let statement = ExternalLogin { backend: source.backend(), ..statement };
            let tenant = applicant.tenant(&applicant.attributes(name, statement.attributes.clone())).ok();
            login.remember_accepted(
                client,
                password_tag,
                tenant.filter(|it| *it != given.tenant).as_deref(),
                &statement,
            );
            return self.admit_external(applicant, name, statement);
        }
        accepted().iter().for_each(|it| login.accepted.remove(&it.owner));
        if is_refused(&verdict) {
            if !is_counted && self.is_new_guess(given) {
                self.0.throttle.record_new_failure(guesser);
            }
            login.refused.put(refusal, (Instant::now(), verdict.clone()));
        }
        verdict.refusal()
    }

    async fn verify_stored(&self, given: &Credentials, stored: StoredPassword) -> Result<bool, Denied> {
        let Some(password) = given.password.as_deref() else { return Ok(false) };
        match stored {
            StoredPassword::Fast(hash) => Ok(hash.verify(password)),
            StoredPassword::Slow(text) => self.verify_password(given, password, text).await,
            StoredPassword::Locked => Ok(false),
        }
    }
}

async fn query_login(
    rules: &Policy,
    login: &LoginBackend,
    request: Request,
    given: &Credentials,
) -> Result<LoginReply, Failure> {
    let reply = login.backend.query(request).await?;
    let strictness = Strictness::of(rules);
    match response::parse_reply(&reply, &login.settings, given, strictness).map_err(Failure::Down)? {
        LoginReply::Verdict(Verdict::Allow(statement)) if !statement.groups.is_empty() && rules.user_db.is_none() => {
            Ok(LoginReply::Unclear(
                "its answer contains groups, which need the user database: set auth.identities = true".into(),
            ))
        }
        said => Ok(said),
    }
}
