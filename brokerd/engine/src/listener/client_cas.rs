//! Finds the clients whose CA was removed from `client_ca`.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use files::pem::Facts;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;

/// Stored logins repeat the digest of their CA, so it is short.
const DIGEST_BYTES: usize = 16;

/// A renewed CA certificate has the same name and key, and so the same clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CaIdentity {
    name: Vec<u8>,
    /// Covers the name and the key.
    digest: Vec<u8>,
}

impl CaIdentity {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let facts = Facts::of(certificate)?;
        let digest = digest(&SHA256, &[facts.subject, facts.public_key].concat());
        Some(Self { name: facts.subject.to_vec(), digest: digest.as_ref()[..DIGEST_BYTES].to_vec() })
    }
}

/// The CAs that a listener trusts now, and those that it has lost since the node started.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientCas {
    trusted: Vec<CaIdentity>,
    removed: Vec<CaIdentity>,
    /// Has the trusted CAs. `None` without `client_ca`.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
}

fn issuers(chain: &[impl AsRef<[u8]>]) -> impl Iterator<Item = &[u8]> {
    chain.iter().filter_map(|der| Some(Facts::of(der.as_ref())?.issuer))
}

impl ClientCas {
    pub(super) fn new(authorities: &[CertificateDer<'_>], verifier: Option<Arc<dyn ClientCertVerifier>>) -> Self {
        Self { trusted: authorities.iter().filter_map(CaIdentity::of).collect(), removed: Vec::new(), verifier }
    }

    /// Continues `former` after a reload.
    pub(super) fn follow(&mut self, former: &Self) {
        let earlier = former.removed.iter().chain(&former.trusted);
        self.removed = earlier.filter(|ca| !self.trusted.contains(ca)).cloned().collect();
    }

    pub(super) const fn has_removed(&self) -> bool {
        !self.removed.is_empty()
    }

    /// Whether a chain names a removed CA, and leads to no remaining one. Other chains cost no signature check.
    pub(super) fn distrusts(&self, chain: &[impl AsRef<[u8]>]) -> bool {
        let is_removed = |issuer: &[u8]| self.removed.iter().any(|ca| ca.name == issuer);
        self.has_removed() && issuers(chain).any(is_removed) && !self.verifies(chain)
    }

    /// The digests of the trusted CAs that a chain names. An accepted chain leads to one of them.
    pub(super) fn named_by(&self, chain: &[Vec<u8>]) -> Vec<Vec<u8>> {
        let issuers: Vec<&[u8]> = issuers(chain).collect();
        self.trusted.iter().filter(|ca| issuers.contains(&&ca.name[..])).map(|ca| ca.digest.clone()).collect()
    }

    pub(super) fn has_all(&self, digests: &[Vec<u8>]) -> bool {
        digests.iter().all(|digest| self.trusted.iter().any(|ca| ca.digest == *digest))
    }

    pub(super) fn verifies(&self, chain: &[impl AsRef<[u8]>]) -> bool {
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(der.as_ref())).collect();
        let (Some(verifier), Some((own, others))) = (&self.verifier, chain.split_first()) else { return false };
        // A connection outlives the expiry of its certificate.
        let expiry = Facts::of(own).and_then(|it| u64::try_from(*it.in_force.end()).ok()).unwrap_or_default();
        let at = brokerd_base::time::wall().min(Duration::from_secs(expiry));
        verifier.verify_client_cert(own, others, UnixTime::since_unix_epoch(at)).is_ok()
    }
}
