//! The configuration of outgoing TLS connections. All of them use one verifier and its error messages.

mod errors;
mod verifier;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};

pub use self::errors::Keys;
use self::verifier::Verifier;
use crate::pem;

/// The algorithms of all TLS connections, incoming ones too.
#[must_use]
pub fn provider() -> CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}

/// Trusts the certificates in the file `ca`. `own` are the files of a client certificate and its key.
///
/// # Errors
/// Names the unusable file and the reason.
pub fn client(ca: &Path, own: Option<(&Path, &Path)>) -> Result<ClientConfig, String> {
    with_client_cert(pem::certificates(ca).and_then(client_trusting).map_err(prefix_path(ca))?, own)
}

/// Which servers a client accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// The certificate must contain the server's name, and be issued by a CA in this PEM file.
    Authorities(PathBuf),
    /// See [`unverified_client`].
    AnyCertificate,
}

impl Trust {
    #[must_use]
    pub fn file(&self) -> Option<&PathBuf> {
        if let Self::Authorities(path) = self { Some(path) } else { None }
    }
}

impl<T: AsRef<Path>> From<T> for Trust {
    fn from(path: T) -> Self {
        Self::Authorities(path.as_ref().to_owned())
    }
}

/// Like [`client`], but accepts any server, as PostgreSQL's `sslmode=require` does.
///
/// # Errors
/// Names the unusable file and the reason.
pub fn unverified_client(own: Option<(&Path, &Path)>) -> Result<ClientConfig, String> {
    with_client_cert(build_config(Verifier::new(None)?)?, own)
}

/// Trusts servers that have one of these certificates, or one issued by them.
///
/// # Errors
/// A message to be prefixed with the file name.
pub fn client_trusting(certificates: Vec<CertificateDer<'static>>) -> Result<ClientConfig, String> {
    build_config(Verifier::new(Some(certificates))?)
}

/// For a library that needs a configuration even for plain connections.
///
/// # Errors
/// If the provider supports no version of TLS.
pub fn client_trusting_nobody() -> Result<ClientConfig, String> {
    Ok(builder()?.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, String> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()));
    builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())
}

fn build_config(verifier: Verifier) -> Result<ClientConfig, String> {
    Ok(builder()?.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

fn with_client_cert(mut config: ClientConfig, own: Option<(&Path, &Path)>) -> Result<ClientConfig, String> {
    if let Some((certificate, key)) = own {
        let chain = pem::certificates(certificate).map_err(prefix_path(certificate))?;
        let own = pem::certified(chain, key).map_err(prefix_path(key))?;
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(own));
    }
    Ok(config)
}

fn prefix_path(path: &Path) -> impl Fn(String) -> String {
    move |why| format!("{} {why}", path.display())
}
