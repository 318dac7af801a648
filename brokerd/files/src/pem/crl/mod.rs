//! Reads certificate revocation lists (RFC 5280, 5), and looks up certificates in them.
//!
//! The lists of webpki do not fit: it verifies the signature of the whole list in every handshake, refuses lists of
//! version 1, and uses only the first list of each CA.

mod list;
mod signed;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;

use self::list::RevocationList;
use self::signed::SignedData;
use super::blocks::{Kind, parse_blocks};
use super::facts::Facts;
use super::subject::CanonicalName;
use crate::{Others, read};

/// Enough for about a million entries.
const MAX_FILE_SIZE: u64 = 64 << 20;

/// Why a CRL file is unusable. The caller puts the file name before the message.
#[derive(Debug, thiserror::Error)]
pub enum CrlError {
    #[error("{0}")]
    Unreadable(String),
    #[error("contains no revocation list{0}: create one with `openssl ca -gencrl`, even if nothing is revoked yet")]
    NoList(&'static str),
    #[error("has an incomplete or damaged revocation list: copy the original file again. Several lists must be PEM")]
    Damaged,
    #[error("has a list of `{0}` with a critical extension, as in delta and indirect lists: use the CA's full list")]
    CriticalExtension(String),
    #[error(
        "has a list of `{0}`, which is not among the client CAs: add the certificate of that CA, or remove its list"
    )]
    UnknownIssuer(String),
    #[error(
        "has a list of `{0}` with an unsupported signature algorithm: have it signed with SHA-256, SHA-384 or \
         SHA-512, as with `openssl ca -gencrl -md sha256`"
    )]
    UnsupportedAlgorithm(String),
    #[error("has a list of `{0}` that was not signed with the key of that CA: get a new list from the CA")]
    BadSignature(String),
}

/// The successor of a CA often has the same name, so only the key tells them apart.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Ca {
    name: CanonicalName,
    key: Vec<u8>,
}

impl Ca {
    fn from_certificate(it: &Facts<'_>) -> Option<Self> {
        Some(Self { name: CanonicalName::new(it.subject)?, key: it.public_key.to_vec() })
    }

    fn parse_all(trusted: &[CertificateDer<'_>]) -> impl Iterator<Item = Self> {
        trusted.iter().filter_map(|ca| Self::from_certificate(&Facts::of(ca)?))
    }
}

/// The lists in force. The default revokes nothing.
#[derive(Default)]
pub struct Revocations {
    /// The lists by CA name. The list of a CA that is no longer trusted stays: the CA may be trusted again, or its
    /// clients may send it as an intermediate CA.
    lists: BTreeMap<CanonicalName, Vec<Arc<RevocationList>>>,
    trusted: BTreeSet<Ca>,
    /// The public keys of the trusted root CAs.
    roots: BTreeSet<Vec<u8>>,
    /// The trusted CAs that are revoked. Their clients need not send their certificates.
    revoked_cas: Vec<Ca>,
    /// The certificates of the intermediate CAs that have a list, trusted or not. They verify the saved lists.
    intermediates: BTreeMap<Ca, CertificateDer<'static>>,
}

impl fmt::Debug for Revocations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Revocations").field("next_update", &self.next_update()).finish_non_exhaustive()
    }
}

impl Revocations {
    /// Reads a file with one or more lists. One of the `trusted` CAs must have signed each of them.
    ///
    /// # Errors
    /// The file has no list, or one of its lists is unusable.
    pub fn read(path: &Path, trusted: &[CertificateDer<'_>]) -> Result<Self, CrlError> {
        let (usable, error) = Self::read_usable(path, trusted);
        error.map_or(Ok(usable), Err)
    }

    /// Like [`Self::read`], but returns the usable lists beside the first error.
    #[must_use]
    pub fn read_usable(path: &Path, trusted: &[CertificateDer<'_>]) -> (Self, Option<CrlError>) {
        let (blocks, mut error) = match read(path, MAX_FILE_SIZE, Others::ReadAndWrite).and_then(parse_blocks) {
            Ok(blocks) if blocks.iter().any(|block| block.kind == Kind::Other) => (blocks, None),
            Ok(blocks) => (Vec::new(), Some(CrlError::NoList(super::describe_content(&blocks)))),
            Err(why) => (Vec::new(), Some(CrlError::Unreadable(why))),
        };
        let (cas, mut lists) = (Ca::parse_all(trusted).collect::<Vec<_>>(), Vec::new());
        // Some tools write the certificate of the CA beside its list. Any other block may be a damaged list.
        for block in blocks.into_iter().filter(|block| block.kind != Kind::Certificate) {
            match RevocationList::parse(block.der, &cas) {
                Ok(list) => lists.push(Arc::new(list)),
                Err(why) => error = error.or(Some(why)),
            }
        }
        (Self::new(lists, trusted), error)
    }

    /// Reads the result of [`Self::to_pem`]. Clients can still send an intermediate CA that is no longer `trusted`.
    #[must_use]
    pub fn read_saved(path: &Path, trusted: &[CertificateDer<'_>]) -> (Self, Option<CrlError>) {
        let all = read(path, MAX_FILE_SIZE, Others::ReadAndWrite).and_then(parse_blocks).unwrap_or_default();
        let saved = all.into_iter().filter(|block| block.kind == Kind::Certificate).map(|block| block.der.into());
        Self::read_usable(path, &trusted.iter().cloned().chain(saved).collect::<Vec<_>>())
    }

    /// Takes the lists of `file`, and keeps each old list that `file` does not replace. If an old list is kept, also
    /// returns a warning, to be prefixed with the file name.
    #[must_use]
    pub fn merged_with(&self, file: &Self, trusted: &[CertificateDer<'_>]) -> (Self, Option<String>) {
        let is_kept = |old: &&Arc<RevocationList>| !file.lists_by_name(&old.ca.name).any(|new| new.replaces(old));
        let kept: Vec<_> = self.all_lists().filter(is_kept).collect();
        let taken = file.all_lists().filter(|new| !kept.iter().any(|old| new.is_outdated_by(old)));
        let mut next = Self::new(taken.chain(kept.iter().copied()).cloned().collect(), trusted);
        next.intermediates.extend(self.intermediates.clone());
        let why = kept.iter().find(|old| next.trusted.contains(&old.ca)).map(|old| {
            let (name, version) = (&old.name, old.version());
            let fault = match file.lists_by_name(&old.ca.name).find(|new| new.covers(old)) {
                Some(new) => format!("has an older list of `{name}` ({})", new.version()),
                None => format!("has lost a list of `{name}`"),
            };
            format!("{fault}, so the former one ({version}) stays in force: put the CA's latest list into the file")
        });
        (next, why)
    }

    fn new(lists: Vec<Arc<RevocationList>>, trusted: &[CertificateDer<'_>]) -> Self {
        let mut valid: Vec<_> = trusted.iter().filter_map(|ca| Facts::of(ca)).collect();
        let roots = valid.iter().filter(|ca| ca.issuer == ca.subject).map(|ca| ca.public_key.to_vec()).collect();
        let mut all = Self { roots, trusted: Ca::parse_all(trusted).collect(), ..Self::default() };
        for list in lists {
            all.lists.entry(list.ca.name.clone()).or_default().push(list);
        }
        let intermediates = valid.iter().filter(|ca| ca.issuer != ca.subject && all.has_list_of(ca.der));
        all.intermediates =
            intermediates.filter_map(|ca| Some((Ca::from_certificate(ca)?, ca.der.to_vec().into()))).collect();
        // Each iteration finds the CAs issued by those that the previous iteration found revoked.
        loop {
            let revoked: Vec<_> = valid.extract_if(.., |ca| !all.is_root(ca) && all.is_revoked(ca)).collect();
            if revoked.is_empty() {
                return all;
            }
            all.revoked_cas.extend(revoked.iter().filter_map(Ca::from_certificate));
        }
    }

    /// Whether a client's certificate, or a CA above it, is revoked. The chain begins with the client's certificate. If
    /// there are lists, an unreadable certificate counts as revoked.
    #[must_use]
    pub fn revokes<'c>(&self, chain: impl IntoIterator<Item = &'c [u8]>) -> bool {
        let is_revoked =
            |(at, der)| Facts::of(der).is_none_or(|it| (at == 0 || !self.is_root(&it)) && self.is_revoked(&it));
        !self.lists.is_empty() && chain.into_iter().enumerate().any(is_revoked)
    }

    /// The earliest `nextUpdate` in seconds since 1970, and the name of the CA of that list.
    #[must_use]
    pub fn next_update(&self) -> Option<(i64, &str)> {
        self.trusted_lists().filter_map(|list| Some((list.next_update?, list.name.as_str()))).min()
    }

    /// Whether the CA of this certificate has a list.
    #[must_use]
    pub fn has_list_of(&self, der: &[u8]) -> bool {
        Facts::of(der)
            .and_then(|it| Ca::from_certificate(&it))
            .is_some_and(|ca| self.lists_by_name(&ca.name).any(|list| list.ca == ca))
    }

    /// The lists of trusted and of intermediate CAs, and the certificates of the latter.
    #[must_use]
    pub fn to_pem(&self) -> String {
        let lists = self
            .all_lists()
            .filter(|list| self.trusted.contains(&list.ca) || self.intermediates.contains_key(&list.ca));
        let certificates = self.intermediates.values().map(|der| super::write_block("CERTIFICATE", der));
        certificates.chain(lists.map(|list| super::write_block("X509 CRL", &list.der))).collect()
    }

    fn all_lists(&self) -> impl Iterator<Item = &Arc<RevocationList>> {
        self.lists.values().flatten()
    }

    fn trusted_lists(&self) -> impl Iterator<Item = &Arc<RevocationList>> {
        self.all_lists().filter(|list| self.trusted.contains(&list.ca))
    }

    fn lists_by_name(&self, name: &CanonicalName) -> std::slice::Iter<'_, Arc<RevocationList>> {
        self.lists.get(name).map(|lists| lists.iter()).unwrap_or_default()
    }

    /// A root is never revoked. Its serial number is often 1, like that of the first certificate that it has issued.
    fn is_root(&self, it: &Facts<'_>) -> bool {
        it.issuer == it.subject && self.roots.contains(it.public_key)
    }

    fn is_revoked(&self, it: &Facts<'_>) -> bool {
        let Some((issuer, signed)) = CanonicalName::new(it.issuer).zip(SignedData::parse(it.der)) else { return true };
        let is_own = |list: &Arc<RevocationList>| signed.is_signed_by(&list.ca.key);
        // A CA that has changed its key may list the certificates of both keys in one list.
        let applies =
            |list| is_own(list) || self.trusted.contains(&list.ca) && !self.lists_by_name(&issuer).any(is_own);
        self.lists_by_name(&issuer).filter(|list| list.has_serial(it.serial)).any(applies)
            || self.revoked_cas.iter().any(|ca| ca.name == issuer && signed.is_signed_by(&ca.key))
    }
}
