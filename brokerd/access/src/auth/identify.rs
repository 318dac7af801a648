//! Tries the configured login sources in order. The first source that knows the client decides.

use std::net::Ipv4Addr;
use std::sync::Arc;

use brokerd_config::{Authenticator, Network};

use super::login_cache::CacheTag;
use super::throttle::ThrottleKey;
use super::verify::HashMemory;
use super::{Access, Applicant, Authenticated, Credentials, Denied, Policy, Principal, hash, users};
use crate::identities::secret_id;

/// The result of one source. `None` means that the source does not know the client, so the next one is tried. An error
/// ends the search: the credentials are wrong, or the source cannot check them.
pub(super) type LoginResult = Result<Option<Authenticated>, Denied>;

impl Access {
    /// Decides whether a CONNECT is accepted, and for which principal. Without an authenticator, user name and password
    /// are ignored. This may wait for the passwords of other clients, so set a deadline. An unknown user costs as much
    /// as a known one.
    pub async fn authenticate(&self, credentials: Credentials) -> Result<Principal, Denied> {
        self.identify(credentials).await.map(|proven| proven.principal)
    }

    pub(crate) async fn identify(&self, given: Credentials) -> Result<Authenticated, Denied> {
        self.identify_applicant(&Applicant::plain(self.rules(), &given), given).await
    }

    /// Like [`Self::identify`], after [`Self::begin_login`]. [`Applicant::admit`] must follow.
    pub async fn identify_applicant(&self, applicant: &Applicant, given: Credentials) -> Result<Authenticated, Denied> {
        if !applicant.policy.has_users() {
            return Ok(Principal::Anonymous.into());
        }
        let who = self.throttle_key(&given);
        let is_to_pause = self.0.throttle.would_pause(who); // read before parallel attempts are counted
        match self.try_sources(applicant, &given).await {
            Err(Denied::BadUserNameOrPassword) if is_to_pause => Err(Denied::Throttled),
            Err(Denied::BadUserNameOrPassword) => {
                self.0.throttle.record_refusal(who);
                Err(Denied::BadUserNameOrPassword)
            }
            Ok(proven) => {
                self.0.throttle.record_success(who);
                Ok(proven)
            }
            denied => denied,
        }
    }

    async fn try_sources(&self, applicant: &Applicant, given: &Credentials) -> Result<Authenticated, Denied> {
        let rules = &*applicant.policy;
        let asked = given.sources.as_ref().unwrap_or(&rules.logins.default_sources);
        let mut has_skipped = false;
        for one in asked.iter() {
            let answer = match one {
                Authenticator::File => self.try_password_file(rules, given).await,
                Authenticator::Identities => self.try_user_db(rules, given).await,
                Authenticator::Certificate => self.try_certificate(rules, given),
                Authenticator::Jwt => Box::pin(self.try_jwt(applicant, given)).await,
                Authenticator::Http | Authenticator::Postgres | Authenticator::Mysql | Authenticator::Redis => {
                    Box::pin(self.try_backend(applicant, *one, given, &mut has_skipped)).await
                }
            };
            if let Some(proven) = answer? {
                return Ok(proven);
            }
        }
        let is_hashed = |one: &Authenticator| matches!(one, Authenticator::File | Authenticator::Identities);
        let has_hashes = asked.iter().any(is_hashed);
        // The source that is down may know the client, so the client should retry.
        let refused = self.refuse_unknown_client(rules, has_hashes, given).await;
        refused.map_err(|denied| if has_skipped { Denied::Unavailable } else { denied })
    }

    async fn try_password_file(&self, rules: &Policy, given: &Credentials) -> LoginResult {
        if !given.tenant.is_empty() {
            return Ok(None); // the password file has only users without a tenant
        }
        let (Some(name), Some(users)) = (&given.username, &rules.users) else { return Ok(None) };
        let Some((name, hash)) = users.find(name) else { return Ok(None) };
        let password = given.password.as_ref().ok_or(Denied::BadUserNameOrPassword)?;
        if self.verify_password(given, password, hash).await? {
            Ok(Some(Authenticated { principal: Principal::User(name), login: users.login() }))
        } else {
            Err(Denied::BadUserNameOrPassword)
        }
    }

    /// Refuses an unknown client like one with a wrong password, and no sooner.
    async fn refuse_unknown_client(
        &self,
        rules: &Policy,
        has_hashes: bool,
        given: &Credentials,
    ) -> Result<Authenticated, Denied> {
        let Some(name) = &given.username else {
            if given.certificate.is_some() {
                return Err(Denied::BadUserNameOrPassword); // a revoked certificate does not make its client anonymous
            }
            return if given.may_be_anonymous {
                Ok(Authenticated::anonymous(&given.tenant))
            } else {
                Err(Denied::NotAuthorized)
            };
        };
        let password = given.password.as_ref().ok_or(Denied::BadUserNameOrPassword)?;
        // Generated secrets are cheap to check for existing users too.
        if has_hashes && (rules.user_db.is_none() || secret_id(password).is_none()) {
            self.check_against_decoy(rules, given, name, password).await?;
        }
        Err(Denied::BadUserNameOrPassword)
    }

    /// Checks a password against its hash. The client may have to wait, unless the result is cached.
    pub(super) async fn verify_password(
        &self,
        given: &Credentials,
        password: &[u8],
        hash: Arc<str>,
    ) -> Result<bool, Denied> {
        let tag = self.0.verifier.correct.tag("", password, &hash);
        let password: Arc<[u8]> = password.into();
        self.verify_throttled(given, tag, move |memory| hash::verify(&hash, &password, memory)).await
    }

    /// Takes as long as checking a wrong password against a real hash. The result is cached and counted in the same
    /// way, even if the password matches the hash of the decoy user.
    pub(super) async fn check_against_decoy(
        &self,
        rules: &Policy,
        given: &Credentials,
        name: &str,
        password: &[u8],
    ) -> Result<(), Denied> {
        let number = self.0.verifier.correct.keyed_hash(name);
        let hash = rules.users.as_ref().map_or_else(|| users::DECOY_HASH.into(), |users| users.decoy(number));
        let tag = self.0.verifier.correct.tag(&format!("nobody {name}"), password, &hash);
        let password: Arc<[u8]> = password.into();
        let look = move |memory: &mut HashMemory| {
            let _ = std::hint::black_box(hash::verify(&hash, &password, memory));
            false
        };
        self.verify_throttled(given, tag, look).await.map(drop)
    }

    async fn verify_throttled(
        &self,
        given: &Credentials,
        tag: CacheTag,
        look: impl Fn(&mut HashMemory) -> bool + Clone + Send + 'static,
    ) -> Result<bool, Denied> {
        let (verifier, guesses, who) = (&self.0.verifier, &self.0.throttle, self.throttle_key(given));
        if verifier.wrong.contains(&tag) {
            return Ok(false); // a repeated wrong password reveals nothing
        }
        let from = Network::around(given.ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), 24);
        loop {
            let has_turn = guesses.wait_for_attempt(who).await?;
            if verifier.correct.contains(&tag) {
                return Ok(true);
            }
            let (guesses, look) = (guesses.clone(), look.clone());
            let work = move |memory: &mut HashMemory| {
                let found = (!guesses.should_skip(who, has_turn)).then(|| look(memory));
                if found == Some(false) {
                    guesses.record_new_failure(who);
                }
                found
            };
            if let Some(found) = verifier.check(tag, from, Box::new(work)).await? {
                return Ok(found);
            }
        }
    }

    /// Whether this name has not been refused with this password lately. A device that repeats an old password is no
    /// guesser, even if it takes a new client id each time.
    pub(super) fn is_new_guess(&self, given: &Credentials) -> bool {
        let (wrong, name) = (&self.0.verifier.wrong, given.username.as_deref().unwrap_or(&given.client_id));
        let tag = wrong.tag(&given.full_name(name), given.password.as_deref().unwrap_or_default(), "");
        let is_new = !wrong.contains(&tag);
        wrong.add(tag);
        is_new
    }

    pub(super) fn throttle_key(&self, given: &Credentials) -> ThrottleKey {
        self.0.throttle.key(given, given.username.as_deref().unwrap_or(&given.client_id))
    }

    /// Whether refusals of wrong passwords are delayed, so that timing does not reveal which names exist.
    #[must_use]
    pub fn slows_guesses(&self) -> bool {
        self.0.throttle.is_enabled()
    }
}
