//! Asks a backend whether a client may connect. A late or unreadable reply counts neither as allow nor as deny.

mod answer;
pub(super) mod probe;
mod stored;

use std::sync::Arc;

use brokerd_config::{self as config, AuthBody, AuthTarget, Authenticator, OnDown};
use tokio::time::Instant;

use self::answer::{Said, Verdict};
use self::stored::Stored;
use super::backend::{Backend, Failure, Request, Values};
use super::external_auth::Statement;
use super::file::AccessError;
use super::identify::Answer;
use super::recent::{Recent, Tag};
use super::{Access, Credentials, Denied, Rules};

const REFUSED: usize = 65_536;

pub(super) struct Login {
    pub(super) settings: config::AuthLogin,
    pub(super) backend: Arc<Backend>,
    /// Recently refused clients, so that retries do not cause a request each.
    refused: Arc<Recent<(Instant, Verdict)>>,
    /// Recently accepted clients, which may be accepted while the backend is down.
    accepted: Arc<Recent<Accepted>>,
}

/// Only a client's latest password counts, so that a replaced password is not accepted again.
#[derive(Clone)]
struct Accepted {
    at: Instant,
    proof: Tag,
    statement: Statement,
}

impl Login {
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
            let refused = Recent::new(if has_refused { REFUSED } else { 0 }).map(Arc::new);
            refused
                .zip(Recent::new(if has_accepted { cache_size } else { 0 }).map(Arc::new))
                .ok_or(AccessError::NoRandomness)?
        };
        Ok(Arc::new(Self { settings: settings.clone(), backend, refused, accepted }))
    }

    fn is_default_request(&self) -> bool {
        matches!(&self.settings.backend.target, AuthTarget::Http(it) if matches!(it.body, AuthBody::Fields(_)))
    }

    /// A custom request may identify a client by something other than a user name.
    fn is_for(&self, given: &Credentials) -> bool {
        let has_certificate = given.connection.as_ref().is_some_and(|it| it.certificate.is_some());
        let wants_login = !given.may_be_anonymous || given.password.is_some() || has_certificate;
        let has_name = given.username.as_ref().is_some_and(|name| !name.is_empty());
        has_name || wants_login && !self.is_default_request()
    }

    /// Identifies a client for the caches: without and with its password.
    fn tags(&self, given: &Credentials) -> (Tag, Tag) {
        let (values, uses) = (Values { client: given, topic: None }, |name| self.settings.backend.uses(name));
        // Devices change their address, and the default request has it whether the service needs it or not.
        let address = Some("peerhost").filter(|_| !self.is_default_request());
        let names = ["cert_subject", "cert_common_name", "listener"].into_iter().chain(address);
        let rest: Vec<_> = names.filter(|name| uses(name)).map(|name| values.bytes(name)).collect();
        let client_id = if given.has_made_up_id { "" } else { &*given.client_id };
        let who = format!("{:?}", (&given.tenant, &given.username, client_id, rest));
        (self.accepted.tag(&who, b"", ""), self.accepted.tag(&who, given.password.as_deref().unwrap_or_default(), ""))
    }
}

impl Access {
    /// Sets `has_skipped` if the next source is tried because of an outage.
    pub(super) async fn ask_backend(
        &self,
        rules: &Rules,
        source: Authenticator,
        given: &Credentials,
        has_skipped: &mut bool,
    ) -> Answer {
        let login = source.backend().and_then(|kind| rules.logins.backend(kind));
        let Some(login) = login.filter(|login| login.is_for(given)) else { return Ok(None) };
        let request = login.backend.request(&Values { client: given, topic: None });
        let request = request.ok_or(Denied::BadWord("its name, id or password cannot be sent to the login source"))?;
        // A name that the backend has not seen is unverified, and must not select rules or sessions.
        let name = given.username.as_deref().filter(|name| !name.is_empty() && login.settings.backend.uses("username"));
        let (client, proof) = login.tags(given);
        // The tag includes the address, because the backend may have refused only that.
        let refusal = login.refused.tag("", &proof, &format!("{:?}", given.ip));
        // An old `ignore` counts only if no source follows. Otherwise the next source could accept a client that this
        // backend denies by now.
        let is_last = given.sources.as_ref().unwrap_or(&rules.logins.asked).last() == Some(&source);
        let is_refused = |said: &Verdict| is_last || *said != Verdict::Ignore;
        let holds = |(at, said): &(Instant, Verdict)| at.elapsed() < login.settings.refused_for && is_refused(said);
        if let Some((_, said)) = login.refused.get(&refusal).filter(holds) {
            return said.refusal();
        }
        let guesser = self.guesser(given);
        self.0.guesses.may_try(guesser).await?;
        let accepted = || login.accepted.get(&client).filter(|it| it.proof == proof);
        let said = ask(rules, login, request, given).await;
        login.backend.note(said.as_ref().err());
        let (verdict, is_counted) = match said {
            Ok(Said::Verdict(verdict)) => {
                let is_no_guess = matches!(verdict, Verdict::Unenforceable(_));
                (verdict, is_no_guess)
            }
            Ok(Said::Password(stored, statement)) => {
                let is_counted = matches!(stored, Stored::Slow(_));
                let fits = self.fits_stored(given, stored).await?;
                (if fits { Verdict::Allow(statement) } else { Verdict::Deny }, is_counted)
            }
            Ok(Said::Unclear(why)) => {
                login.backend.note(Some(&Failure::Down(why)));
                if accepted().is_some() {
                    login.accepted.forget(&client);
                }
                return Err(Denied::Unavailable);
            }
            Err(failure) => {
                return match (failure, accepted().filter(|it| it.at.elapsed() < login.settings.cache_for)) {
                    (Failure::Busy, _) => Err(Denied::Busy),
                    (_, Some(cached)) => self.admit_external(rules, given, name, cached.statement),
                    (_, None) if login.settings.on_down == OnDown::Next => {
                        *has_skipped = true;
                        Ok(None)
                    }
                    (_, None) => Err(Denied::Unavailable),
                };
            }
        };
        if let Verdict::Allow(statement) = verdict {
            let statement = Statement { backend: source.backend(), ..statement };
            login.accepted.keep(client, Accepted { at: Instant::now(), proof, statement: statement.clone() });
            return self.admit_external(rules, given, name, statement);
        }
        if accepted().is_some() {
            login.accepted.forget(&client);
        }
        if is_refused(&verdict) {
            if !is_counted {
                self.0.guesses.note_new(guesser);
            }
            login.refused.keep(refusal, (Instant::now(), verdict.clone()));
        }
        verdict.refusal()
    }

    async fn fits_stored(&self, given: &Credentials, stored: Stored) -> Result<bool, Denied> {
        let Some(password) = given.password.as_deref() else { return Ok(false) };
        match stored {
            Stored::Quick(hash) => Ok(hash.fits(password)),
            Stored::Slow(text) => self.fits(given, password, text).await,
            Stored::Locked => Ok(false),
        }
    }
}

async fn ask(rules: &Rules, login: &Login, request: Request, given: &Credentials) -> Result<Said, Failure> {
    let reply = login.backend.ask(request).await?;
    match answer::read(&reply, &login.settings, given.username.as_deref()).map_err(Failure::Down)? {
        Said::Verdict(Verdict::Allow(statement)) if !statement.groups.is_empty() && rules.table.is_none() => {
            Ok(Said::Unclear(
                "its answer contains groups, which need the user database: set auth.identities = true".into(),
            ))
        }
        said => Ok(said),
    }
}
