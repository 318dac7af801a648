//! Asks an HTTP service whether a client may connect, in the way of EMQX. A late or unclear answer counts as no answer,
//! never as yes or no.

mod answer;

use std::sync::Arc;

use answer::Verdict;
use rustls::ClientConfig;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::external_auth::Statement;
use super::file::AccessError;
use super::identify::Answer;
use super::pool::Pool;
use super::recent::Recent;
use super::trouble::Trouble;
use super::{Access, Credentials, Denied, Rules};
use crate::config::{self, Authenticator, OnDown};
use crate::http_client::{self, Kept, Question};

const LARGEST: usize = 64 << 10;
const REFUSED: usize = 65_536;

pub(super) struct Http {
    settings: config::AuthHttp,
    tls: Option<Arc<ClientConfig>>,
    places: Pool,
    connections: Kept,
    /// Recently refused clients, so that retries do not cause a request each.
    refused: Recent<(Instant, Verdict)>,
    /// Recently accepted clients, which may be accepted while the service is down.
    right: Recent<Right>,
    pub(super) trouble: Trouble,
}

#[derive(Clone)]
struct Right {
    at: Instant,
    statement: Statement,
}

impl Http {
    pub(super) fn load(settings: &config::AuthHttp, most_waiting: usize, cached: usize) -> Result<Self, AccessError> {
        let cached = if settings.on_down == OnDown::Cached { cached } else { 0 };
        let refused = if settings.refused_for.is_zero() { 0 } else { REFUSED };
        Ok(Self {
            tls: super::trust(&settings.url, "auth.http.tls_ca", &settings.tls_ca)?,
            places: Pool::new(settings.connections, most_waiting),
            connections: Kept::new(settings.connections),
            refused: Recent::new(refused).ok_or(AccessError::NoRandomness)?,
            right: Recent::new(cached).ok_or(AccessError::NoRandomness)?,
            settings: settings.clone(),
            trouble: Trouble::default(),
        })
    }

    pub(super) const fn url(&self) -> &config::Url {
        &self.settings.url
    }

    async fn ask(&self, question: Value) -> Result<Verdict, String> {
        let url = &self.settings.url;
        let question = Question {
            base: &url.base,
            path: &url.path,
            body: Some(question),
            trust: self.tls.clone(),
            largest: LARGEST,
            is_guarded: true,
            kept: Some(&self.connections),
            ..Question::default()
        };
        let answer = tokio::time::timeout(self.settings.timeout, http_client::send(question)).await;
        let (status, body) = answer.map_err(|_| {
            self.connections.close();
            format!("no answer within {:?}", self.settings.timeout)
        })??;
        answer::read(status, &body)
    }
}

impl Access {
    pub(super) async fn ask_http(&self, rules: &Rules, given: &Credentials) -> Answer {
        let (Some(http), Some(name)) = (&rules.logins.http, &given.username) else { return Ok(None) };
        let password = given.password.as_deref().unwrap_or_default();
        // JSON cannot contain this password, so the service does not know it.
        let text = std::str::from_utf8(password).map_err(|_| Denied::BadUserNameOrPassword)?;
        let mut question = json!({ "username": name, "clientid": &*given.client_id, "password": text });
        if let Some(ip) = given.ip {
            question["peerhost"] = ip.to_canonical().to_string().into();
        }
        if !given.tenant.is_empty() {
            question["tenant"] = (*given.tenant).into();
        }
        let client_id = if given.has_made_up_id { "" } else { &*given.client_id };
        let tag = http.right.tag(&given.known_as(name), password, client_id);
        // The tag includes the address, because the service may have refused only that.
        let refusal = http.refused.tag(&given.known_as(name), &tag, &question["peerhost"].to_string());
        // An old `ignore` counts only if no source follows. Otherwise the next source could accept a client that this
        // service denies by now.
        let is_last = given.sources.as_ref().unwrap_or(&rules.logins.asked).last() == Some(&Authenticator::Http);
        let is_refused = |said: &Verdict| is_last || *said == Verdict::Deny;
        let holds = |(at, said): &(Instant, Verdict)| at.elapsed() < http.settings.refused_for && is_refused(said);
        if let Some((_, said)) = http.refused.get(&refusal).filter(holds) {
            return said.refusal();
        }
        let guesser = self.guesser(given);
        self.0.guesses.may_try(guesser).await?;
        let place = tokio::time::timeout(http.settings.timeout, http.places.permit()).await;
        let place = place.map_err(|_| Denied::Busy)??;
        let said = http.ask(question).await;
        drop(place);
        let needs_table = |said: &Verdict| {
            matches!(said, Verdict::Allow(statement) if !statement.groups.is_empty()) && rules.table.is_none()
        };
        let said = match said {
            Ok(said) if needs_table(&said) => Err("its answer contains groups, which need the user database: set \
                                                   auth.identities = true"
                .to_owned()),
            said => said,
        };
        http.trouble.note(said.as_ref().err());
        match said {
            Ok(Verdict::Allow(statement)) => {
                http.right.keep(tag, Right { at: Instant::now(), statement: statement.clone() });
                self.admit_external(rules, given, name, statement)
            }
            Ok(said) => {
                http.right.forget(&tag);
                if is_refused(&said) {
                    self.0.guesses.note_new(guesser);
                    http.refused.keep(refusal, (Instant::now(), said.clone()));
                }
                said.refusal()
            }
            Err(_) => {
                let is_young = |right: &Right| right.at.elapsed() < http.settings.cache_for;
                match (http.settings.on_down, http.right.get(&tag).filter(is_young)) {
                    (OnDown::Next, _) => Ok(None),
                    (OnDown::Cached, Some(right)) => self.admit_external(rules, given, name, right.statement),
                    _ => Err(Denied::Unavailable),
                }
            }
        }
    }
}
