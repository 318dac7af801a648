//! Reads certificate revocation lists (RFC 5280, 5), and looks up certificates in them.
//!
//! The lists of webpki do not fit: it verifies the signature of the whole list in every handshake, refuses lists of
//! version 1, and uses only the first list of each CA.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::path::Path;

use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};

use super::blocks::{Kind, blocks};
use super::der::{self, BIT_STRING, BOOLEAN, Element, INTEGER, SEQUENCE};
use super::facts::{Facts, common_name, seconds};
use crate::{Others, read};

/// Enough for about a million entries.
const MAX_FILE_SIZE: u64 = 64 << 20;
/// Marks a list as one part of a larger one. Its entries mean the same as in any other list.
const ISSUING_DISTRIBUTION_POINT: &[u8] = &[0x55, 0x1d, 0x1c];

/// Why a file of revocation lists is unusable. The message follows the file name in a sentence.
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
    #[error("has a list of `{0}` with an unsupported signature algorithm, such as SHA-1: have it signed with SHA-256")]
    UnsupportedAlgorithm(String),
    #[error("has a list of `{0}` that was not signed with the key of that CA: get a new list from the CA")]
    BadSignature(String),
}

/// The content of all lists in a file. The default revokes nothing.
#[derive(Default)]
pub struct Revocations {
    /// Revoked serial numbers by the name of their issuer. A CA that has changed its key may list the certificates of
    /// the old key, so the key does not matter.
    serials: HashMap<Vec<u8>, HashSet<Box<[u8]>>>,
    /// The public keys of the trusted root CAs.
    roots: HashSet<Vec<u8>>,
    /// Name and public key of each trusted CA that is revoked. Its clients need not send its certificate.
    revoked_cas: Vec<(Vec<u8>, Vec<u8>)>,
    next_update: Option<(i64, String)>,
}

impl fmt::Debug for Revocations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Revocations").field("next_update", &self.next_update).finish_non_exhaustive()
    }
}

impl Revocations {
    /// Reads a file with one or more lists. One of the `trusted` CAs must have signed each of them.
    ///
    /// # Errors
    /// The file has no list, or one of its lists is unusable.
    pub fn read(path: &Path, trusted: &[CertificateDer<'_>]) -> Result<Self, CrlError> {
        let blocks = read(path, MAX_FILE_SIZE, Others::ReadAndWrite).and_then(blocks).map_err(CrlError::Unreadable)?;
        if !blocks.iter().any(|block| block.kind == Kind::Other) {
            return Err(CrlError::NoList(super::instead(&blocks)));
        }
        let cas: Vec<_> = trusted.iter().filter_map(|ca| Some((ca, Facts::of(ca)?))).collect();
        let roots = cas.iter().filter(|(_, ca)| ca.issuer == ca.subject).map(|(_, ca)| ca.public_key.to_vec());
        let mut all = Self { roots: roots.collect(), ..Self::default() };
        // Some tools write the certificate of the CA beside its list. Any other block may be a damaged list.
        for block in blocks.iter().filter(|block| block.kind != Kind::Certificate) {
            let list = List::parse(&block.der).ok_or(CrlError::Damaged)?;
            list.verify(cas.iter().map(|(_, ca)| ca))?;
            all.add(&list)?;
        }
        // Each round finds the CAs below those of the round before.
        let mut valid = cas;
        loop {
            let revoked: Vec<_> = valid.extract_if(.., |(der, ca)| !all.is_root(ca) && all.has(der, ca)).collect();
            if revoked.is_empty() {
                return Ok(all);
            }
            all.revoked_cas.extend(revoked.iter().map(|(_, ca)| (ca.subject.to_vec(), ca.public_key.to_vec())));
        }
    }

    fn add(&mut self, list: &List<'_>) -> Result<(), CrlError> {
        let unsupported = || CrlError::CriticalExtension(common_name(list.issuer));
        if critical(list.extensions).any(|id| id != ISSUING_DISTRIBUTION_POINT) {
            return Err(unsupported());
        }
        let (serials, mut entries) = (self.serials.entry(list.issuer.to_vec()).or_default(), list.entries);
        while !entries.is_empty() {
            let (entry, rest) = der::element(entries).ok_or(CrlError::Damaged)?;
            let mut fields = der::elements(entry.content);
            let serial = fields.next().filter(|field| field.tag == INTEGER).ok_or(CrlError::Damaged)?;
            if fields.nth(1).is_some_and(|extensions| critical(extensions.content).next().is_some()) {
                return Err(unsupported());
            }
            serials.insert(without_padding(serial.content).into());
            entries = rest;
        }
        let next_update = list.next_update.map(|at| (at, common_name(list.issuer)));
        self.next_update = self.next_update.take().into_iter().chain(next_update).min();
        Ok(())
    }

    /// Whether a client's certificate, or a CA above it, is revoked. The chain begins with the client's certificate.
    #[must_use]
    pub fn revokes<'c>(&self, chain: impl IntoIterator<Item = &'c [u8]>) -> bool {
        if self.serials.is_empty() {
            return false;
        }
        let mut chain = chain.into_iter().filter_map(|der| Some((der, Facts::of(der)?))).enumerate();
        chain.any(|(at, (der, it))| (at == 0 || !self.is_root(&it)) && self.has(der, &it))
    }

    /// The earliest `nextUpdate` in seconds since 1970, and the name of the CA of that list.
    #[must_use]
    pub fn next_update(&self) -> Option<(i64, &str)> {
        self.next_update.as_ref().map(|(at, name)| (*at, name.as_str()))
    }

    /// A root is never revoked. Its serial number is often 1, like that of the first certificate that it has issued.
    fn is_root(&self, it: &Facts<'_>) -> bool {
        it.issuer == it.subject && self.roots.contains(it.public_key)
    }

    fn has(&self, der: &[u8], it: &Facts<'_>) -> bool {
        // The successor of a revoked CA often has the same name, so only the signature tells them apart.
        let is_issuer = |(name, key): &(Vec<u8>, Vec<u8>)| {
            name == it.issuer && Signed::parse(der).is_none_or(|signed| signed.is_by(key))
        };
        self.serials.get(it.issuer).is_some_and(|serials| serials.contains(without_padding(it.serial)))
            || self.revoked_cas.iter().any(is_issuer)
    }
}

struct List<'a> {
    signed: Signed<'a>,
    issuer: &'a [u8],
    next_update: Option<i64>,
    /// Consecutive DER elements.
    entries: &'a [u8],
    /// Consecutive DER elements.
    extensions: &'a [u8],
}

impl<'a> List<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        // Further bytes could be a second list, which must not be ignored.
        der::element(der).filter(|(_, rest)| rest.trim_ascii().is_empty())?;
        let signed = Signed::parse(der)?;
        let mut fields = der::elements(signed.data.content).peekable();
        let _version = fields.next_if(|field| field.tag == INTEGER); // absent in version 1
        let _algorithm = fields.next()?;
        let issuer = fields.next()?.whole;
        let _this_update = seconds(fields.next()?)?;
        let next_update = fields.next_if(|field| seconds(*field).is_some()).and_then(seconds);
        let entries = fields.next_if(|field| field.tag == SEQUENCE).map_or(&[][..], |field| field.content);
        let extensions = match fields.next_if(|field| field.tag == 0xa0) {
            Some(field) => der::element(field.content)?.0.content,
            None => &[],
        };
        fields.next().is_none().then_some(Self { signed, issuer, next_update, entries, extensions })
    }

    fn verify<'c>(&self, cas: impl Iterator<Item = &'c Facts<'c>>) -> Result<(), CrlError> {
        let mut issuers = cas.filter(|ca| ca.subject == self.issuer).peekable();
        let name = common_name(self.issuer);
        if issuers.peek().is_none() {
            Err(CrlError::UnknownIssuer(name))
        } else if self.signed.algorithms().next().is_none() {
            Err(CrlError::UnsupportedAlgorithm(name))
        } else if issuers.any(|ca| self.signed.is_by(ca.public_key)) {
            Ok(())
        } else {
            Err(CrlError::BadSignature(name))
        }
    }
}

/// The outer structure of a list or a certificate.
struct Signed<'a> {
    data: Element<'a>,
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        let mut parts = der::elements(der::element(der)?.0.content);
        Some(Self { data: parts.next()?, algorithm: parts.next()?.content, signature: bits(parts.next()?)? })
    }

    /// The implementations of its signature algorithm, one for each kind of key.
    fn algorithms(&self) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
        let all = ring::default_provider().signature_verification_algorithms.all;
        all.iter().copied().filter(|it| it.signature_alg_id().as_ref() == self.algorithm)
    }

    /// `public_key` is a SubjectPublicKeyInfo.
    fn is_by(&self, public_key: &[u8]) -> bool {
        let mut parts = der::elements(public_key).flat_map(|info| der::elements(info.content));
        let (Some(kind), Some(key)) = (parts.next(), parts.next().and_then(bits)) else { return false };
        let mut fitting = self.algorithms().filter(|it| it.public_key_alg_id().as_ref() == kind.content);
        fitting.any(|it| it.verify_signature(key, self.data.whole, self.signature).is_ok())
    }
}

fn bits(element: Element<'_>) -> Option<&[u8]> {
    element.content.strip_prefix(&[0]).filter(|_| element.tag == BIT_STRING)
}

/// The ids of the critical extensions.
fn critical(extensions: &[u8]) -> impl Iterator<Item = &[u8]> {
    der::elements(extensions).filter_map(|extension| {
        let mut parts = der::elements(extension.content);
        let (id, flag) = (parts.next()?, parts.next()?);
        (flag.tag == BOOLEAN && flag.content != [0]).then_some(id.content)
    })
}

/// Some CAs pad a serial number differently in the certificate and in the list.
fn without_padding(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}
