//! The login of a client, stored with a message that is published later, so that another process can authorize that
//! message in the same way. A node removes it from the message's [`Metadata`] before it publishes.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use mqtt::{Message, Metadata};
use prost::Message as _;
use tokio::time::Instant;

use super::context::{CertChain, LoginContext};
use super::external_auth::ExternalLogin;
use super::login_acl::LoginAcl;
use super::scope::Scope;
use super::user_db::{LoginOrigin, LoginRecord};
use super::{Action, Check, Connection, Identity, Policy};

/// Limits on bytes that a client controls, and that each of its delayed messages repeats: an unverified user name, and
/// the CA certificates of its chain.
const MAX_NAME: usize = 1024;
const MAX_CA_BYTES: usize = 4096;
/// In base64, as databases have it, this fills a field of 65,535 bytes.
const MAX_LOGIN_BYTES: usize = 49_149;

/// A stored format. It contains no secret.
#[derive(PartialEq, prost::Message)]
struct StoredLogin {
    /// The id of a credential in the user database.
    #[prost(bytes, tag = 1)]
    credential: Vec<u8>,
    #[prost(message, tag = 2)]
    external: Option<StoredExternalLogin>,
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
    unverified_name: Option<String>,
    /// Whether the password file or a mechanism authenticated the user.
    #[prost(bool, tag = 9)]
    is_local: bool,
    /// The client's attributes, as `name=value`.
    #[prost(string, repeated, tag = 10)]
    attributes: Vec<String>,
    /// See [`CertChain::trusted_cas`].
    #[prost(bytes, repeated, tag = 11)]
    trusted_cas: Vec<Vec<u8>>,
}

/// The attributes that a token or a backend provided.
#[derive(PartialEq, prost::Message)]
struct StoredExternalLogin {
    #[prost(string, repeated, tag = 1)]
    groups: Vec<String>,
    #[prost(uint64, optional, tag = 2)]
    issued: Option<u64>,
    #[prost(bool, tag = 3)]
    is_superuser: bool,
    /// Whether its `acl` allows the topic of this message.
    #[prost(bool, tag = 4)]
    allows_topic: bool,
    /// The same for the topic without its mountpoint, because `authz.include_mountpoint` may change.
    #[prost(bool, tag = 5)]
    allows_own_topic: bool,
}

fn truncate_chain(chain: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let (mut kept, mut bytes) = (Vec::from_iter(chain.first().cloned()), 0);
    for der in chain {
        if !kept.contains(der) && bytes + der.len() <= MAX_CA_BYTES {
            bytes += der.len();
            kept.push(der.clone());
        }
    }
    kept
}

fn topic_without_delay(message: &Message) -> &str {
    mqtt::topic::parse_delayed(message.topic()).map_or(message.topic(), |it| it.1)
}

impl StoredLogin {
    fn new(client_id: &str, identity: &Identity, message: &Message) -> Option<Self> {
        let proof = identity.known_login()?;
        let tenant = if identity.principal.name().is_none() { identity.tenant() } else { "" };
        let attributes = identity.attributes().map(|(name, value)| format!("{name}={value}")).collect();
        let mut login = Self { tenant: tenant.to_owned(), attributes, ..Self::default() };
        login.is_local = proof.origin == LoginOrigin::LOCAL && identity.principal.name().is_some();
        if proof.origin.is_user_db() {
            login.credential = proof.origin.credential.into();
        }
        let topic = topic_without_delay(message);
        let check = Check::new(client_id, identity, Action::Publish(topic));
        let check = Check { qos: message.qos as u8, retain: message.retain, ..check };
        let allows = |topic| identity.login_acl_allows(&check, Action::Publish(topic)) == Some(true);
        login.external = proof.external.as_ref().map(|it| StoredExternalLogin {
            groups: it.groups.clone(),
            issued: it.issued_at,
            is_superuser: it.is_superuser,
            allows_topic: allows(topic),
            allows_own_topic: identity.mountpoint().is_some() && allows(identity.own_topic(topic)),
        });
        let fits = |it: &&LoginContext| it.unverified_name.as_ref().is_none_or(|name| name.len() <= MAX_NAME);
        if let Some(LoginContext { connection, unverified_name, .. }) = identity.context().filter(fits) {
            (login.listener, login.port) = (connection.listener.clone(), Some(connection.port.into()));
            (login.is_mqtt_31, login.unverified_name) =
                (connection.is_mqtt_31, unverified_name.as_deref().map(Into::into));
            login.certificates.extend(connection.certificate.as_deref().map(Vec::from));
        }
        if let Some(chain) = &proof.chain {
            (login.listener, login.certificates) = (chain.listener.clone(), truncate_chain(&chain.certificates));
            login.trusted_cas.clone_from(&chain.trusted_cas);
        }
        (login != Self::default()).then_some(login)
    }

    fn from_message(message: &Message) -> Option<Self> {
        Self::decode(message.metadata().login?).ok()
    }

    fn context(&self) -> Option<LoginContext> {
        let connection = Connection {
            listener: self.listener.clone(),
            port: self.port?.try_into().ok()?,
            certificate: self.certificates.first().map(|der| der[..].into()),
            is_mqtt_31: self.is_mqtt_31,
        };
        let unverified_name = self.unverified_name.as_deref().map(Into::into);
        Some(LoginContext { connection, unverified_name, since: Instant::now(), generation: None })
    }
}

impl Identity {
    /// A copy of this client's will or delayed message, with its login, for a store or another node.
    #[must_use]
    pub fn attach_login(&self, client_id: &str, message: &Message) -> Message {
        let mut login = StoredLogin::new(client_id, self, message).map(|login| login.encode_to_vec());
        if login.take_if(|login| login.len() > MAX_LOGIN_BYTES).is_some() {
            Counter::LoginTooLarge.count_in_process(1);
        }
        message.with_metadata(Metadata { login: login.as_deref(), ..Metadata::default() })
    }
}

impl Policy {
    /// Undoes [`Identity::attach_login`]. The result is valid only for this message. A known login wins, because it may
    /// be newer.
    #[must_use]
    pub fn detach_login(&self, identity: &Identity, message: &mut Message) -> Identity {
        let mut identity = identity.clone();
        if message.has_metadata() {
            if identity.known_login().is_none()
                && let Some(login) = self.restore_login(&identity, message)
            {
                identity.login = Some(Arc::new(login));
            }
            *message = message.with_metadata(Metadata::default());
        }
        identity
    }

    fn restore_login(&self, identity: &Identity, message: &Message) -> Option<LoginRecord> {
        let login = StoredLogin::from_message(message)?;
        let context = login.context();
        let StoredLogin { credential, external, tenant, listener, certificates, attributes, trusted_cas, .. } = login;
        let topic = self.topic_for_rules(identity, topic_without_delay(message));
        let row = || self.user_row(identity.principal.full_name()?);
        let proof = match external {
            Some(_) if !self.has_external_logins => return None,
            Some(StoredExternalLogin { groups, issued: issued_at, is_superuser, allows_topic, allows_own_topic }) => {
                let is_allowed = if self.hidden_prefix(identity).is_some() { allows_own_topic } else { allows_topic };
                let acl = if is_allowed { Some(LoginAcl::publish_only(topic)?) } else { None };
                let statement = ExternalLogin { groups, issued_at, acl, is_superuser, ..ExternalLogin::default() };
                LoginRecord { external: Some(Box::new(statement)), ..LoginRecord::new(LoginOrigin::EXTERNAL) }
            }
            None if !credential.is_empty() => LoginRecord::new(LoginOrigin::new(&row()?, &credential)),
            // The user may have moved from the password file into the user database.
            None if row().is_some() => return None,
            None => LoginRecord::new(LoginOrigin::LOCAL),
        };
        let chain = (!certificates.is_empty()).then(|| Arc::new(CertChain { listener, certificates, trusted_cas }));
        let stored = identity.scope().map(|scope| Scope::clone(scope));
        let mut scope = stored.unwrap_or_else(|| Scope { tenant: tenant.into(), ..Scope::default() });
        attributes
            .iter()
            .filter_map(|it| it.split_once('='))
            .for_each(|(name, value)| scope.attributes.add(name, value));
        let scope = (scope != Scope::default()).then(|| Arc::new(scope));
        Some(LoginRecord { scope, context: context.map(Arc::new), chain, ..proof })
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
        Message::from_parts("t", Metadata { login: Some(login), ..Metadata::default() }, b"", b"x")
    }

    fn ann() -> Identity {
        Identity::new(Principal::User("ann".into()), [127, 0, 0, 1].into())
    }

    #[test]
    fn stored_bytes_keep_their_meaning() {
        let (rules, mut plain) = (Policy { has_external_logins: true, ..Policy::default() }, message(STORED));
        let identity = rules.detach_login(&ann(), &mut plain);
        assert_eq!(plain, Message::new("t", b"", b"x"));
        let statement = identity.external_login().unwrap();
        assert_eq!((statement.groups.concat(), statement.issued_at), ("g".into(), Some(7)));
        assert_eq!(
            ["t", "u"].map(|topic| identity
                .login_acl_allows(&Check::new("c", &identity, Action::Publish(topic)), Action::Publish(topic))),
            [Some(true), Some(false)]
        );
        assert_eq!(identity.attach_login("c", &plain), message(STORED));
    }

    #[test]
    fn padded_chain_keeps_the_clients_certificate() {
        let (own, ca) = (vec![0; 5000], vec![1; 1000]);
        assert_eq!(truncate_chain(&[own.clone(), vec![2; 50_000], ca.clone(), ca.clone()]), [own, ca]);
    }

    #[test]
    fn foreign_or_damaged_login_is_ignored() {
        assert!(!ann().attach_login("c", &message(STORED)).has_metadata());
        for (has_external_logins, login) in [(false, STORED), (true, &STORED[..5])] {
            let rules = Policy { has_external_logins, ..Policy::default() };
            assert_eq!(rules.detach_login(&ann(), &mut message(login)), ann());
        }
    }
}
