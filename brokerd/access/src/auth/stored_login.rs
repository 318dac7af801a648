//! The login of a client, stored with a message that is published later, so that another process can authorize that
//! message in the same way. The login replaces the message's [`Publisher`], which a node removes before it publishes.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use mqtt::Message;
use mqtt::publisher::Publisher;
use prost::Message as _;
use tokio::time::Instant;

use super::claimed::Claimed;
use super::context::{Chain, Context};
use super::external_auth::Statement;
use super::table::{By, Proof};
use super::{Action, Connection, Identity, Rules};

/// Limits on bytes that a client controls, and that each of its delayed messages repeats: an unverified user name, and
/// the CA certificates of its chain.
const MAX_NAME: usize = 1024;
const MAX_AUTHORITIES: usize = 4096;

/// A stored format. It contains no secret.
#[derive(PartialEq, prost::Message)]
struct Login {
    /// The id of a credential in the user database.
    #[prost(bytes, tag = 1)]
    credential: Vec<u8>,
    #[prost(message, tag = 2)]
    external: Option<External>,
    #[prost(string, tag = 3)]
    tenant: String,
    #[prost(string, tag = 4)]
    listener: String,
    #[prost(bytes, repeated, tag = 5)]
    certificates: Vec<Vec<u8>>,
    /// Present if external authorization sources may need this field and the next two.
    #[prost(uint32, optional, tag = 6)]
    port: Option<u32>,
    #[prost(bool, tag = 7)]
    is_mqtt_31: bool,
    #[prost(string, optional, tag = 8)]
    claimed: Option<String>,
    /// Whether the password file or a mechanism authenticated the user.
    #[prost(bool, tag = 9)]
    is_local: bool,
}

/// The attributes that a token or a backend provided.
#[derive(PartialEq, prost::Message)]
struct External {
    #[prost(string, repeated, tag = 1)]
    groups: Vec<String>,
    #[prost(uint64, optional, tag = 2)]
    issued: Option<u64>,
    #[prost(bool, tag = 3)]
    is_superuser: bool,
    /// Whether its `acl` allows the topic of this message.
    #[prost(bool, tag = 4)]
    allows_topic: bool,
}

fn shortened(chain: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let (mut kept, mut bytes) = (Vec::from_iter(chain.first().cloned()), 0);
    for der in chain {
        if !kept.contains(der) && bytes + der.len() <= MAX_AUTHORITIES {
            bytes += der.len();
            kept.push(der.clone());
        }
    }
    kept
}

fn final_topic(message: &Message) -> &str {
    mqtt::topic::parse_delayed(message.topic()).map_or(message.topic(), |it| it.1)
}

impl Login {
    fn new(client_id: &str, identity: &Identity, topic: &str) -> Option<Self> {
        let proof = identity.proof.as_ref()?;
        let mut login = Self { tenant: proof.tenant.to_string(), ..Self::default() };
        login.is_local = proof.by == By::OTHERWISE && identity.principal.name().is_some();
        if proof.by.is_of_table() {
            login.credential = proof.by.credential.into();
        }
        login.external = proof.statement.as_ref().map(|it| External {
            groups: it.groups.clone(),
            issued: it.issued,
            is_superuser: it.is_superuser,
            allows_topic: identity.claim(client_id, Action::Publish(topic)) == Some(true),
        });
        let fits = |it: &&Context| it.claimed.as_ref().is_none_or(|name| name.len() <= MAX_NAME);
        if let Some(Context { connection, claimed, .. }) = identity.context().filter(fits) {
            (login.listener, login.port) = (connection.listener.clone(), Some(connection.port.into()));
            (login.is_mqtt_31, login.claimed) = (connection.is_mqtt_31, claimed.as_deref().map(Into::into));
            login.certificates.extend(connection.certificate.as_deref().map(Vec::from));
        }
        if let Some(chain) = &proof.chain {
            (login.listener, login.certificates) = (chain.listener.clone(), shortened(&chain.certificates));
        }
        (login != Self::default()).then_some(login)
    }

    fn of(message: &Message) -> Option<Self> {
        let publisher = Publisher::split(message.properties()).0.filter(|it| it.client_id.is_empty())?;
        Self::decode(&BASE64_STANDARD_NO_PAD.decode(publisher.username?).ok()?[..]).ok()
    }

    fn context(&self) -> Option<Context> {
        let connection = Connection {
            listener: self.listener.clone(),
            port: self.port?.try_into().ok()?,
            certificate: self.certificates.first().map(|der| der[..].into()),
            is_mqtt_31: self.is_mqtt_31,
        };
        let claimed = self.claimed.as_deref().map(Into::into);
        Some(Context { connection, claimed, since: Instant::now(), generation: None })
    }
}

impl Identity {
    /// A copy of this client's will or delayed message, with its login, for a store or another node. A login that the
    /// client forged is removed.
    #[must_use]
    pub fn attach_login(&self, client_id: &str, message: &Message) -> Message {
        let login = Login::new(client_id, self, final_topic(message));
        let text = login.map(|login| BASE64_STANDARD_NO_PAD.encode(login.encode_to_vec()));
        message.with_publisher(text.as_deref().map(|text| Publisher { client_id: "", username: Some(text) }))
    }
}

impl Rules {
    /// Undoes [`Identity::attach_login`]. The result is valid only for this message. A known login wins, because it may
    /// be newer.
    #[must_use]
    pub fn detach_login(&self, identity: &Identity, message: &mut Message) -> Identity {
        let mut identity = identity.clone();
        if message.has_publisher() {
            if identity.proof.is_none() {
                identity.proof = self.stored_proof(&identity, message).map(Arc::new);
            }
            *message = message.with_publisher(None);
        }
        identity
    }

    fn stored_proof(&self, identity: &Identity, message: &Message) -> Option<Proof> {
        let login = Login::of(message)?;
        let (context, Login { credential, external, tenant, listener, certificates, .. }) = (login.context(), login);
        let row = || self.table.as_ref()?.rows.identity(identity.principal.full_name()?);
        let proof = match external {
            Some(_) if !self.has_outsiders => return None,
            Some(External { groups, issued, is_superuser, allows_topic }) => {
                let rules = if allows_topic { Some(Claimed::allowing(final_topic(message))?) } else { None };
                let statement = Statement { groups, issued, rules, is_superuser, ..Statement::default() };
                Proof { statement: Some(statement), ..Proof::by(By::OTHERS) }
            }
            None if !credential.is_empty() => Proof::by(By::of(&row()?, &credential)),
            // The user may have moved from the password file into the user database.
            None if row().is_some() => return None,
            None => Proof::by(By::OTHERWISE),
        };
        let chain = (!certificates.is_empty()).then(|| Arc::new(Chain { listener, certificates }));
        Some(Proof { tenant: tenant.into(), context: context.map(Arc::new), chain, ..proof })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::auth::Principal;

    /// The group `g`, issued at 7, with an `acl` that allows the topic; the listener `tls:a`, and the certificate `c`.
    const STORED: &[u8] = b"\x12\x07\x0a\x01g\x10\x07\x20\x01\x22\x05tls:a\x2a\x01c";

    fn message(login: &[u8]) -> Message {
        let text = BASE64_STANDARD_NO_PAD.encode(login);
        Message::new("t", b"", b"x").with_publisher(Some(Publisher { client_id: "", username: Some(&text) }))
    }

    fn ann() -> Identity {
        Identity::new(Principal::User("ann".into()), [127, 0, 0, 1].into())
    }

    #[test]
    fn stored_bytes_keep_their_meaning() {
        let (rules, mut plain) = (Rules { has_outsiders: true, ..Rules::default() }, message(STORED));
        let identity = rules.detach_login(&ann(), &mut plain);
        assert_eq!(plain, Message::new("t", b"", b"x"));
        let statement = identity.statement().unwrap();
        assert_eq!((statement.groups.concat(), statement.issued), ("g".into(), Some(7)));
        assert_eq!(["t", "u"].map(|topic| identity.claim("c", Action::Publish(topic))), [Some(true), Some(false)]);
        assert_eq!(identity.attach_login("c", &plain), message(STORED));
    }

    #[test]
    fn padded_chain_keeps_the_clients_certificate() {
        let (own, ca) = (vec![0; 5000], vec![1; 1000]);
        assert_eq!(shortened(&[own.clone(), vec![2; 50_000], ca.clone(), ca.clone()]), [own, ca]);
    }

    #[test]
    fn forged_or_damaged_login_is_ignored() {
        assert!(!ann().attach_login("c", &message(STORED)).has_publisher());
        for (has_outsiders, login) in [(false, STORED), (true, &STORED[..5])] {
            let rules = Rules { has_outsiders, ..Rules::default() };
            assert_eq!(rules.detach_login(&ann(), &mut message(login)), ann());
        }
    }
}
