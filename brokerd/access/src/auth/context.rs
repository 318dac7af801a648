//! The connection details that an identity keeps, so that the permissions of an offline client can be checked.

use std::sync::Arc;

use tokio::time::Instant;

use super::user_db::LoginRecord;
use super::{Access, Connection, Identity, Policy, Principal};

/// The placeholders whose values a stored session lacks.
const CONNECTION_PLACEHOLDERS: [&str; 6] =
    ["listener", "peerport", "peername", "cert_subject", "cert_common_name", "proto_name"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LoginContext {
    pub(super) connection: Connection,
    /// The user name in the CONNECT of an anonymous client.
    pub(super) unverified_name: Option<Box<str>>,
    pub(super) since: Instant,
    /// The cache generation in which the sources last allowed the client's will, or would have been queried about one.
    pub(super) generation: Option<u64>,
}

/// A client's certificate chain in DER, leaf first, and the listener that verified it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertChain {
    pub listener: String,
    pub certificates: Vec<Vec<u8>>,
    /// Digests of the listener's CAs that the chain names. They let any later process notice that a CA was removed.
    pub trusted_cas: Vec<Vec<u8>>,
}

impl CertChain {
    #[must_use]
    pub const fn new(listener: String, certificates: Vec<Vec<u8>>, trusted_cas: Vec<Vec<u8>>) -> Self {
        Self { listener, certificates, trusted_cas }
    }
}

pub(super) type RevocationCheck = Box<dyn Fn(&CertChain) -> bool + Send + Sync>;

impl Access {
    /// Sets the function that checks a client's chain against the revocation lists. Only the first
    /// call counts.
    pub fn check_chains_with(&self, is_revoked: impl Fn(&CertChain) -> bool + Send + Sync + 'static) {
        self.rules().logins.is_revoked.get_or_init(|| Box::new(is_revoked));
    }
}

impl Identity {
    /// Makes later publications depend on the client's certificates.
    pub fn note_chain(&mut self, chain: impl FnOnce() -> Option<CertChain>) {
        if let Some(proof) = self.login.as_mut().filter(|proof| proof.chain.is_none())
            && let Some(chain) = chain()
        {
            Arc::make_mut(proof).chain = Some(Arc::new(chain));
        }
    }

    pub(super) fn context(&self) -> Option<&LoginContext> {
        self.login.as_ref()?.context.as_deref()
    }

    fn set_context(&mut self, context: LoginContext) {
        if let Some(proof) = &mut self.login {
            Arc::<LoginRecord>::make_mut(proof).context = Some(Arc::new(context));
        }
    }
}

impl Policy {
    pub(super) fn has_revoked_certificate(&self, identity: &Identity) -> bool {
        let chain = identity.login.as_ref().and_then(|proof| proof.chain.as_ref());
        chain.zip(self.logins.is_revoked.get()).is_some_and(|(chain, is_revoked)| is_revoked(chain))
    }

    /// Records the connection in the identity, if external sources need it. `claimed` is the user name in the CONNECT.
    pub fn attach_connection(
        &self,
        identity: &mut Identity,
        claimed: Option<&str>,
        describe: impl FnOnce() -> Box<Connection>,
    ) {
        if self.has_authorizers() && identity.context().is_none() {
            let unverified_name = claimed.filter(|_| identity.principal == Principal::Anonymous).map(Into::into);
            identity.set_context(LoginContext {
                connection: *describe(),
                unverified_name,
                since: Instant::now(),
                generation: None,
            });
        }
    }

    /// Records that the client has no will from before the caches were last cleared, or that the sources still allow
    /// it.
    pub fn confirm_will_allowed(&self, identity: &mut Identity) {
        if let Some(context) = identity.context() {
            identity.set_context(LoginContext { generation: self.generation(), ..context.clone() });
        }
    }

    /// Whether the caches and sources are unchanged since [`Self::confirm_will_allowed`].
    #[must_use]
    pub fn is_will_confirmed(&self, identity: &Identity) -> bool {
        identity.context().and_then(|context| context.generation) == self.generation()
    }

    fn generation(&self) -> Option<u64> {
        self.permissions.backends().map(|backend| backend.generation()).max()
    }

    /// Whether all placeholder values for this client are known. After a restart or a failover, some may be missing.
    pub(super) fn has_all_placeholders(&self, identity: &Identity) -> bool {
        let uses = |name: &str| self.permissions.backends().any(|backend| backend.settings.uses(name));
        let lacks_name = identity.principal == Principal::Anonymous && self.permissions.config.trust_username;
        let is_attribute = |name: &str| brokerd_config::attribute_name(name).is_some();
        let lacks_attributes = || {
            identity.known_login().is_none() && self.permissions.backends().any(|it| it.settings.uses_any(is_attribute))
        };
        identity.context().is_some()
            || !lacks_name && !lacks_attributes() && !CONNECTION_PLACEHOLDERS.into_iter().any(uses)
    }
}
