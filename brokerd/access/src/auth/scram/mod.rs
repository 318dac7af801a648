//! SCRAM-SHA-256 (RFC 5802, 7677) as an Authentication Method of MQTT 5.0. Client and node each prove that they know
//! the password, without sending it. Unknown users go through the same steps, and are refused at the same point.

pub(super) mod fuzz;
mod keys;
mod messages;
#[cfg(test)]
mod tests;

use std::pin::Pin;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use brokerd_config::Authenticator;
use keys::Keys;
use messages::ClientFirst;

use super::mechanism::{Conversation, Mechanism, Step};
use super::throttle::Throttle;
use super::user_db::UserDb;
use super::{Credentials, Denied};
use crate::identities::{Credential, Identities, Row, credential, is_disabled, is_valid_at};

/// How often the client hashes the password at each login. 15,000 rounds took a tenth of a second on a PC of 2015 (RFC
/// 7677, 4), and take less today. The number is the same for all names, so that it does not reveal which names exist.
const ROUNDS: u32 = 15_000;
const NONCE_LEN: usize = 18;

pub(super) struct Scram(pub(super) UserDb, pub(super) Throttle);

struct Exchange {
    table: UserDb,
    throttle: Throttle,
    client: Credentials,
    challenge: Option<Challenge>,
}

struct Challenge {
    first: ClientFirst,
    server_first: String,
    salt: Vec<u8>,
}

impl Mechanism for Scram {
    fn method(&self) -> &'static str {
        "SCRAM-SHA-256"
    }

    fn begin(&self) -> Box<dyn Conversation> {
        self.begin_with(Credentials::default())
    }

    fn begin_with(&self, client: Credentials) -> Box<dyn Conversation> {
        Box::new(Exchange { table: self.0.clone(), throttle: self.1.clone(), client, challenge: None })
    }

    fn is_of(&self, sources: &[Authenticator]) -> bool {
        sources.contains(&Authenticator::Identities)
    }
}

impl Conversation for Exchange {
    fn step<'a>(&'a mut self, data: Option<&'a [u8]>) -> Pin<Box<dyn Future<Output = Step> + Send + 'a>> {
        Box::pin(async move {
            let data = data.unwrap_or_default();
            match self.challenge.take() {
                None => self.handle_first(data).await,
                Some(asked) => self.handle_final(&asked, data),
            }
        })
    }

    fn claims(&self) -> Option<&str> {
        self.challenge.as_ref().map(|asked| &*asked.first.name)
    }
}

impl Exchange {
    async fn handle_first(&mut self, data: &[u8]) -> Step {
        let Some(first) = messages::parse_first(data) else { return Step::Failure };
        if let Err(denied) = self.throttle.wait_for_attempt(self.throttle.key(&self.client, &first.name)).await {
            return Step::Denied(denied);
        }
        let mut random = [0; NONCE_LEN];
        let name = self.client.full_name(&first.name).into_owned();
        // Computed even if another salt is used, so that it takes the same time
        let salt = self.table.rows.salt(&name).await;
        let (Some(salt), Ok(())) = (salt, SystemRandom::new().fill(&mut random)) else {
            return Step::Denied(Denied::Unavailable);
        };
        let row = self.table.rows.identity(&name);
        if row.is_none() && !self.table.rows.is_whole() {
            return Step::Denied(Denied::Unavailable);
        }
        let newest = valid_credentials(&self.table.rows, &row.unwrap_or_default()).pop().map(|(_, keys)| keys);
        let Keys { rounds, salt, .. } = newest.unwrap_or_else(|| Keys::decoy(ROUNDS, salt));
        let nonce = format!("{}{}", first.nonce, BASE64_URL_SAFE_NO_PAD.encode(random));
        let server_first = format!("r={nonce},s={},i={rounds}", BASE64_STANDARD.encode(&salt));
        self.challenge = Some(Challenge { first, server_first: server_first.clone(), salt });
        Step::Continue(server_first.into_bytes().into())
    }

    /// Reads the row again, because the credential may have been revoked since the first message.
    fn handle_final(&self, asked: &Challenge, data: &[u8]) -> Step {
        let Challenge { first, server_first, salt } = asked;
        let Some(last) = messages::parse_final(data) else { return Step::Failure };
        if last.header != first.header.as_bytes() || !server_first.starts_with(&format!("r={},", last.nonce)) {
            return Step::Failure;
        }
        let message = format!("{},{server_first},{}", first.bare, last.signed);
        let name = self.client.full_name(&first.name);
        let row = self.table.rows.identity(&name).unwrap_or_default();
        let mut known = valid_credentials(&self.table.rows, &row);
        known.retain(|(_, keys)| keys.salt == *salt); // two valid credentials both have the salt of their name
        let answers = known.iter().rev().map(|(one, keys)| (*one, keys.verify_proof(message.as_bytes(), &last.proof)));
        if let Some((one, Some(answer))) = answers.into_iter().find(|(_, answer)| answer.is_some()) {
            self.throttle.record_success(self.throttle.key(&self.client, &first.name));
            let data = format!("v={}", BASE64_STANDARD.encode(answer)).into_bytes();
            return Step::Proven { proven: self.table.admit(&name, &row, one), data: Some(data.into()) };
        }
        if known.is_empty() {
            let _ = Keys::decoy(ROUNDS, Vec::new()).verify_proof(message.as_bytes(), &last.proof); // takes the same time
        }
        self.throttle.record_new_failure(self.throttle.key(&self.client, &first.name));
        Step::Denied(Denied::BadUserNameOrPassword)
    }
}

/// The SCRAM credentials that are valid now, the newest last.
fn valid_credentials<'r>(rows: &Identities, row: &'r Row) -> Vec<(&'r Credential, Keys)> {
    let now = rows.now();
    let is_taken = |one: &&Credential| one.kind == credential::Kind::Scram as i32 && is_valid_at(row, one, now);
    let credentials = row.credentials.iter().filter(|_| !is_disabled(row)).filter(is_taken);
    credentials.filter_map(|one| Some((one, Keys::from_bytes(&one.check)?))).collect()
}

/// Converts the hash text from `brokerctl` to the stored form. `name` is the user name with its tenant. `None` if the
/// text is another kind of hash.
///
/// # Errors
/// The text is invalid, or its salt is not that of the name. Another salt would reveal that the name exists.
pub async fn scram_verifier(rows: &Identities, name: &str, text: &str) -> Option<Result<Vec<u8>, String>> {
    let keys = match Keys::parse(text)? {
        Ok(keys) => keys,
        Err(why) => return Some(Err(why)),
    };
    let salt = rows.salt(name).await.unwrap_or_default();
    let is_its = keys.rounds == ROUNDS && keys.salt == salt;
    Some(if is_its { Ok(keys.to_bytes()) } else { Err("it was created for another name: request a new salt".into()) })
}

/// The rounds and the salt for a password of `name`. `None` while other nodes may know the name, but have not answered.
pub async fn scram_salt(rows: &Identities, name: &str) -> Option<(u32, Vec<u8>)> {
    Some((ROUNDS, rows.salt(name).await?))
}
