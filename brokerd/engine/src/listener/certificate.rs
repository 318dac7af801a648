//! Builds the TLS configuration of a listener from PEM files: versions, certificates, CAs, and the scope of its session
//! tickets. Performs no handshakes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use brokerd_base::tickets::Tickets;
use brokerd_config::{self as config, Kind};
use files::pem::Facts;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{RootCertStore, ServerConfig};

use super::client_cas::ClientCas;
use super::expiry;
use super::resumption::ValidatingTicketer;
use super::tls_files::{self, FileError, TlsFiles, file_error};
use super::verifier::ExplainingVerifier;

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
pub(super) struct LoadedTls {
    pub(super) config: Arc<ServerConfig>,
    /// Expiry in seconds since 1970, or 0 if unreadable.
    pub(super) expires: i64,
    pub(super) contents: TlsFiles,
    pub(super) client_cas: Arc<ClientCas>,
    files: Vec<FileStamp>,
}

/// The path of a file, with its modification time and size when it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FileStamp(PathBuf, Option<(SystemTime, u64)>);

impl FileStamp {
    fn read(path: &Path) -> Self {
        let metadata = std::fs::metadata(path).ok();
        Self(path.to_owned(), metadata.and_then(|metadata| Some((metadata.modified().ok()?, metadata.len()))))
    }
}

impl LoadedTls {
    fn new(config: ServerConfig, contents: TlsFiles, files: Vec<FileStamp>) -> Self {
        let own = contents.certified.cert.first().and_then(|own| Facts::of(own));
        Self {
            config: Arc::new(config),
            expires: own.map_or(0, |own| *own.in_force.end()),
            contents,
            client_cas: Arc::default(),
            files,
        }
    }

    /// Call this before these files replace `former`, whose clients are still connected.
    pub(super) fn follow(&mut self, former: &Self) {
        Arc::make_mut(&mut self.client_cas).follow(&former.client_cas);
    }

    /// An unusable file is tried again, because corrected permissions do not change its stamp.
    pub(super) fn is_stale(&self) -> bool {
        !self.contents.unusable.is_empty() || self.files.iter().any(|stamp| FileStamp::read(&stamp.0) != *stamp)
    }

    pub(super) fn cert_warning(&self) -> Option<String> {
        expiry::cert_warning(&self.contents.certified.cert, now())
    }

    pub(super) fn crl_warning(&self) -> Option<String> {
        expiry::crl_warning(&self.contents.revocations, now())
    }
}

fn now() -> i64 {
    i64::try_from(brokerd_base::time::wall().as_secs()).unwrap_or(i64::MAX)
}

/// Reads the files of a listener. With `former`, the result lists unusable files instead of failing.
pub(super) fn load(
    kind: Kind,
    tls: &config::Tls,
    tickets: &Tickets,
    former: Option<&TlsFiles>,
) -> Result<LoadedTls, FileError> {
    let paths = [Some(&tls.certificate), Some(&tls.key), tls.client_ca.as_ref(), tls.crl.as_ref()];
    // Taken before reading, so that a concurrent change causes another reload.
    let files = paths.into_iter().flatten().map(|path| FileStamp::read(path)).collect();
    let contents = TlsFiles::read(tls, former)?;
    let verifier = client_verifier(tls, &contents)?;
    let config = server_config(kind, tls, tickets, &contents, verifier.clone())?;
    let client_cas = Arc::new(ClientCas::new(&contents.authorities, verifier));
    Ok(LoadedTls { client_cas, ..LoadedTls::new(config, contents, files) })
}

/// `None` without `client_ca`.
fn client_verifier(tls: &config::Tls, contents: &TlsFiles) -> Result<Option<Arc<dyn ClientCertVerifier>>, FileError> {
    let Some(path) = &tls.client_ca else { return Ok(None) };
    let TlsFiles { authorities, waiting, revocations, .. } = contents.clone();
    // webpki needs a CA even if none is trusted yet. `ExplainingVerifier` then refuses every certificate.
    let anchors = if authorities.is_empty() { &waiting } else { &authorities };
    let mut roots = RootCertStore::empty();
    for anchor in anchors {
        roots.add(anchor.clone()).map_err(file_error("client_ca", path))?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::new(files::tls::provider()));
    let builder = if tls.require_client_certificate { builder } else { builder.allow_unauthenticated() };
    let inner = builder.build().map_err(file_error("client_ca", path))?;
    Ok(Some(Arc::new(ExplainingVerifier { inner, authorities, revocations })))
}

fn server_config(
    kind: Kind,
    tls: &config::Tls,
    tickets: &Tickets,
    contents: &TlsFiles,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<ServerConfig, FileError> {
    let TlsFiles { certified, authorities, revocations, .. } = contents.clone();
    let provider = Arc::new(files::tls::provider());
    let builder = ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().map_err(file_error("certificate", &tls.certificate))?;
    // Tickets are valid only among listeners with the same rules for client certificates.
    // CRLs are not part of `trust`, or each new CRL would cost every client a full handshake.
    let mut trust = vec![u8::from(tls.require_client_certificate)];
    authorities.iter().for_each(|authority| trust.extend_from_slice(authority));
    let builder = match verifier {
        None => builder.with_no_client_auth(),
        Some(verifier) => builder.with_client_cert_verifier(verifier),
    };
    // Unlike `with_single_cert`, this also accepts certificates of version 1, as OpenSSL clients do.
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    let tickets = tickets.of_listener(&trust);
    config.ticketer = if tls.client_ca.is_some() {
        Arc::new(ValidatingTicketer { tickets, revocations, needs_certificate: tls.require_client_certificate })
    } else {
        tickets
    };
    config.session_storage = Arc::new(NoServerSessionStorage {}); // session tickets need no server-side storage
    config.send_tls13_tickets = 1; // a device opens only one connection
    // A `tls` listener has no ALPN list, because rustls would then refuse clients that offer only other names.
    if kind == Kind::Wss {
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"mqtt".to_vec()];
    }
    Ok(config)
}

/// Reads the files of a service other than MQTT. It has few clients, so it keeps TLS sessions in memory and issues no
/// tickets.
pub(super) fn load_for_service(certificate: &Path, key: &Path, protocols: &[&[u8]]) -> Result<LoadedTls, FileError> {
    let files = [certificate, key].map(FileStamp::read).to_vec();
    let certified = tls_files::read_certified_key(certificate, key)?;
    let contents = TlsFiles::from_certificate(certified.clone());
    let builder = ServerConfig::builder_with_provider(Arc::new(files::tls::provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(file_error("certificate", certificate))?;
    let mut config = builder.with_no_client_auth().with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(LoadedTls::new(config, contents, files))
}
