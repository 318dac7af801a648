//! Finds the clients whose CA a reload has removed from `client_ca`.

use std::sync::Arc;
use std::time::Duration;

use files::pem::Facts;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;

/// A renewed CA certificate has the same name and key, and so the same clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CaIdentity {
    name: Vec<u8>,
    key: Vec<u8>,
}

impl CaIdentity {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        Facts::of(certificate).map(|it| Self { name: it.subject.to_vec(), key: it.public_key.to_vec() })
    }
}

/// The CAs that a listener has trusted since the node started, and does not trust now.
#[derive(Clone, Debug, Default)]
pub(super) struct RemovedCas {
    removed: Arc<[CaIdentity]>,
    /// Has the remaining CAs. `None` without `client_ca`.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
}

impl RemovedCas {
    pub(super) fn new(verifier: Option<Arc<dyn ClientCertVerifier>>) -> Self {
        Self { removed: Arc::default(), verifier }
    }

    /// Continues `former` after a reload, which has changed the CAs from `before` to `now`.
    pub(super) fn follow(&mut self, former: &Self, before: &[CertificateDer<'_>], now: &[CertificateDer<'_>]) {
        let trusted: Vec<_> = now.iter().filter_map(CaIdentity::of).collect();
        let earlier = former.removed.iter().cloned().chain(before.iter().filter_map(CaIdentity::of));
        self.removed = earlier.filter(|ca| !trusted.contains(ca)).collect();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.removed.is_empty()
    }

    /// Whether a chain names a removed CA, and leads to no remaining one. Other chains cost no signature check.
    pub(super) fn distrusts(&self, chain: &[impl AsRef<[u8]>]) -> bool {
        let is_removed = |issuer: &[u8]| self.removed.iter().any(|ca| ca.name == issuer);
        let mut issuers = chain.iter().filter_map(|der| Some(Facts::of(der.as_ref())?.issuer));
        !self.is_empty() && issuers.any(is_removed) && !self.verifies(chain)
    }

    fn verifies(&self, chain: &[impl AsRef<[u8]>]) -> bool {
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(der.as_ref())).collect();
        let (Some(verifier), Some((own, others))) = (&self.verifier, chain.split_first()) else { return false };
        // A connection outlives the expiry of its certificate.
        let expiry = Facts::of(own).and_then(|it| u64::try_from(*it.in_force.end()).ok()).unwrap_or_default();
        let at = brokerd_base::time::wall().min(Duration::from_secs(expiry));
        verifier.verify_client_cert(own, others, UnixTime::since_unix_epoch(at)).is_ok()
    }
}
