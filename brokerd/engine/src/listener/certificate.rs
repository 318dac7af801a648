//! Builds the TLS configuration of a listener from PEM files: versions, certificates, authorities, and the scope of its
//! session tickets. Performs no handshakes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use files::pem::{self, Revocations};
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{RootCertStore, ServerConfig};

use super::expiry;
use super::resumption::WhileInForce;
use super::verifier::Explaining;
use crate::config::{self, Kind};
use crate::tickets::Tickets;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// For example `tls:default`.
    pub listener: String,
    pub file: PathBuf,
    /// Expiry in seconds since 1970, or 0 if unreadable.
    pub expires: i64,
    pub trouble: Option<String>,
}

#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) config: Arc<ServerConfig>,
    /// Expiry in seconds since 1970, or 0 if unreadable.
    pub(super) expires: i64,
    pub(super) revocations: Arc<Revocations>,
    chain: Vec<CertificateDer<'static>>,
    files: Vec<Stamp>,
}

/// The path of a file, with its modification time and size when it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Stamp(PathBuf, Option<(SystemTime, u64)>);

impl Stamp {
    fn of(path: &Path) -> Self {
        let metadata = std::fs::metadata(path).ok();
        Self(path.to_owned(), metadata.and_then(|metadata| Some((metadata.modified().ok()?, metadata.len()))))
    }
}

impl Loaded {
    pub(super) fn is_stale(&self) -> bool {
        self.files.iter().any(|stamp| Stamp::of(&stamp.0) != *stamp)
    }

    pub(super) fn trouble(&self) -> Option<String> {
        expiry::trouble(&self.chain, now())
    }

    pub(super) fn crl_trouble(&self) -> Option<String> {
        expiry::crl_trouble(&self.revocations, now())
    }
}

fn now() -> i64 {
    i64::try_from(crate::time::wall().as_secs()).unwrap_or(i64::MAX)
}

/// Reads the files of a listener.
///
/// # Errors
/// Returns the configuration key, the file, and the problem.
pub(super) fn load(
    kind: Kind,
    tls: &config::Tls,
    tickets: &Tickets,
) -> Result<Loaded, (&'static str, PathBuf, String)> {
    let named = |key, path: &Path| {
        let path = path.to_owned();
        move |why: String| (key, path, why)
    };
    let paths = [Some(&tls.certificate), Some(&tls.key), tls.client_ca.as_ref(), tls.crl.as_ref()];
    // Taken before reading, so that a concurrent change causes another reload.
    let files = paths.into_iter().flatten().map(|path| Stamp::of(path)).collect();
    let certificates = pem::certificates(&tls.certificate).map_err(named("certificate", &tls.certificate))?;
    let certified = pem::certified(certificates, &tls.key).map_err(named("key", &tls.key))?;
    let chain = certified.cert.clone();
    let expires = chain.first().and_then(|own| pem::Facts::of(own)).map_or(0, |own| *own.in_force.end());
    let provider = Arc::new(ring::default_provider());
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string());
    let builder = builder.map_err(named("certificate", &tls.certificate))?;
    // Tickets are valid only among listeners with the same rules for client certificates.
    let mut trust = vec![u8::from(tls.require_client_certificate)];
    // The lists are not part of `trust`, or each new list would cost every client a full handshake.
    let mut revocations = Arc::<Revocations>::default();
    let builder = match &tls.client_ca {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let mut roots = RootCertStore::empty();
            let mut authorities = pem::certificates(path).map_err(named("client_ca", path))?;
            // Nodes may list the authorities in different orders.
            authorities.sort_unstable_by(|a, b| a.as_ref().cmp(b.as_ref()));
            for authority in &authorities {
                trust.extend_from_slice(authority);
                roots.add(authority.clone()).map_err(|error| error.to_string()).map_err(named("client_ca", path))?;
            }
            if let Some(crl) = &tls.crl {
                let read = Revocations::read(crl, &authorities).map_err(|error| error.to_string());
                revocations = Arc::new(read.map_err(named("crl", crl))?);
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
            let verifier =
                if tls.require_client_certificate { verifier } else { verifier.allow_unauthenticated() }.build();
            let verifier = verifier.map_err(|error| error.to_string()).map_err(named("client_ca", path))?;
            let verifier = Explaining { inner: verifier, authorities, revocations: revocations.clone() };
            builder.with_client_cert_verifier(Arc::new(verifier))
        }
    };
    // Unlike `with_single_cert`, this also accepts certificates of version 1, as OpenSSL clients do.
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    let tickets = tickets.of_listener(&trust);
    config.ticketer = if tls.client_ca.is_some() {
        Arc::new(WhileInForce { tickets, revocations: revocations.clone() })
    } else {
        tickets
    };
    config.session_storage = Arc::new(NoServerSessionStorage {}); // session tickets need no server-side storage
    config.send_tls13_tickets = 1; // a device opens only one connection
    // A `tls` listener has no list, because rustls would then refuse clients that offer only other names.
    if kind == Kind::Wss {
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"mqtt".to_vec()];
    }
    Ok(Loaded { config: Arc::new(config), expires, revocations, chain, files })
}

/// Reads the files of a service other than MQTT. It has few clients, so it keeps TLS sessions in memory and issues no
/// tickets.
///
/// # Errors
/// See [`load`].
pub(super) fn of_service(
    certificate: &Path,
    key: &Path,
    protocols: &[&[u8]],
) -> Result<Loaded, (&'static str, PathBuf, String)> {
    let wrong = |name, path: &Path| {
        let path = path.to_owned();
        move |why: String| (name, path, why)
    };
    let files = [certificate, key].map(Stamp::of).to_vec();
    let chain = pem::certificates(certificate).map_err(wrong("certificate", certificate))?;
    let certified = pem::certified(chain, key).map_err(wrong("key", key))?;
    let chain = certified.cert.clone();
    let expires = chain.first().and_then(|own| pem::Facts::of(own)).map_or(0, |own| *own.in_force.end());
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string());
    let builder = builder.map_err(wrong("certificate", certificate))?.with_no_client_auth();
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(Loaded { config: Arc::new(config), expires, revocations: Arc::default(), chain, files })
}
