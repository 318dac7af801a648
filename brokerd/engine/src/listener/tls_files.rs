//! Reads the TLS files of a listener independently. An unusable file keeps its previous content and blocks no other.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use brokerd_config as config;
use files::pem::{self, CrlError, Facts, Revocations};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;

use super::client_cas::CaIdentity;

/// The configuration key, the file, and what is wrong with it.
pub(super) type FileError = (&'static str, PathBuf, String);

#[derive(Clone, Debug)]
pub(super) struct TlsFiles {
    pub(super) certified: Arc<CertifiedKey>,
    /// Sorted, because nodes may list them in different orders.
    pub(super) authorities: Vec<CertificateDer<'static>>,
    /// New CAs that are not trusted until the CRL file is usable.
    pub(super) waiting: Vec<CertificateDer<'static>>,
    pub(super) revocations: Arc<Revocations>,
    /// Errors that would prevent the node from starting.
    pub(super) unusable: Vec<FileError>,
    /// A valid CRL file that is older than the active CRLs.
    pub(super) outdated: Option<FileError>,
}

impl TlsFiles {
    /// Fails only without `former`.
    pub(super) fn read(tls: &config::Tls, former: Option<&Self>) -> Result<Self, FileError> {
        let mut unusable = Vec::new();
        let mut fall_back = |problem: FileError| {
            unusable.push(problem.clone());
            former.ok_or(problem)
        };
        let certified = read_certified_key(&tls.certificate, &tls.key)
            .or_else(|it| Ok::<_, FileError>(fall_back(it)?.certified.clone()))?;
        let mut authorities = match tls.client_ca.as_deref().map(read_client_cas).transpose() {
            Ok(read) => read.unwrap_or_default(),
            Err(problem) => fall_back(problem)?.authorities.clone(),
        };
        let Some(path) = &tls.crl else {
            return Ok(Self { authorities, unusable, ..Self::from_certificate(certified) });
        };
        let (file, error) = Revocations::read_usable(path, &authorities);
        let mut waiting = Vec::new();
        if let Some(error) = &error {
            // A new CA is trusted only once it has a CRL. Otherwise its revoked clients could connect.
            let known = &fall_back(file_error("crl", path)(error))?.authorities;
            let known: Vec<_> = known.iter().map(CaIdentity::of).collect();
            (authorities, waiting) = authorities.into_iter().partition(|ca| {
                known.contains(&CaIdentity::of(ca))
                    || matches!(error, CrlError::UnknownIssuer(_)) && file.has_list_of(ca)
            });
        }
        let (revocations, outdated) = match former {
            Some(former) => former.revocations.merged_with(&file, &authorities),
            None => (file, None),
        };
        let outdated = outdated.filter(|_| error.is_none()).map(file_error("crl", path));
        Ok(Self { certified, authorities, waiting, revocations: Arc::new(revocations), unusable, outdated })
    }

    pub(super) fn from_certificate(certified: Arc<CertifiedKey>) -> Self {
        Self {
            certified,
            authorities: Vec::new(),
            waiting: Vec::new(),
            revocations: Arc::default(),
            unusable: Vec::new(),
            outdated: None,
        }
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = &FileError> {
        self.unusable.iter().chain(&self.outdated)
    }
}

pub(super) fn file_error<E: ToString>(key: &'static str, path: &Path) -> impl Fn(E) -> FileError {
    move |why| (key, path.to_owned(), why.to_string())
}

pub(super) fn read_certified_key(certificate: &Path, key: &Path) -> Result<Arc<CertifiedKey>, FileError> {
    let chain = pem::certificates(certificate).map_err(file_error("certificate", certificate))?;
    pem::certified(chain, key).map(Arc::new).map_err(file_error("key", key))
}

fn read_client_cas(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let mut all = pem::certificates(path).map_err(file_error("client_ca", path))?;
    let is_unreadable =
        |ca: &CertificateDer<'_>| Facts::of(ca).is_none() || RootCertStore::empty().add(ca.clone()).is_err();
    if let Some(at) = all.iter().position(is_unreadable) {
        let why = format!("certificate {} cannot be read: copy the original file again", at + 1);
        return Err(file_error("client_ca", path)(why));
    }
    all.sort_unstable_by(|a, b| a.as_ref().cmp(b.as_ref()));
    Ok(all)
}
