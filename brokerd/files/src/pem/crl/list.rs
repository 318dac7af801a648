//! One verified revocation list, and its order among the lists of its CA.

use std::cmp::Ordering;
use std::collections::HashSet;

use x509_parser::asn1_rs::Tag;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::{OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT};
use x509_parser::revocation_list::RevokedCertificate;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Name;

use super::signed::SignedData;
use super::{Ca, CrlError};
use crate::pem::facts::common_name;
use crate::pem::subject::CanonicalName;
use crate::pem::{FIT_KEYS, der, key};

pub(super) struct RevocationList {
    pub(super) ca: Ca,
    /// The common name of the CA, safe to print.
    pub(super) name: String,
    pub(super) next_update: Option<i64>,
    pub(super) der: Vec<u8>,
    this_update: i64,
    number: Option<BigUint>,
    /// The issuing distribution point, if the CA splits its list into parts.
    scope: Option<Vec<u8>>,
    serials: HashSet<Box<[u8]>>,
}

/// The fields of a list (RFC 5280, 5.1). The entries are parsed one by one, because `CertificateRevocationList` would
/// hold all of them in memory, each with its extensions.
struct CrlFields<'a> {
    issuer: X509Name<'a>,
    this_update: ASN1Time,
    next_update: Option<ASN1Time>,
    entries: &'a [u8],
    extensions: &'a [u8],
}

impl<'a> CrlFields<'a> {
    fn parse(mut signed: &'a [u8]) -> Option<Self> {
        let rest = &mut der::take_tagged(&mut signed, Tag::Sequence)?;
        let _version = der::take_tagged(rest, Tag::Integer); // absent in version 1
        let _algorithm = der::take_tagged(rest, Tag::Sequence)?;
        let (issuer, this_update, next_update) = (der::take(rest)?, der::take(rest)?, der::take(rest));
        let entries = der::take_tagged(rest, Tag::Sequence).unwrap_or_default();
        let extensions = match der::take_tagged(rest, Tag(0)) {
            Some(mut inner) => der::take_tagged(&mut inner, Tag::Sequence)?,
            None => &[],
        };
        rest.is_empty().then_some(Self { issuer, this_update, next_update, entries, extensions })
    }
}

impl RevocationList {
    pub(super) fn parse(der: Vec<u8>, trusted: &[Ca]) -> Result<Self, CrlError> {
        let signed = SignedData::parse(&der).ok_or(CrlError::Damaged)?;
        let mut fields = CrlFields::parse(signed.data).ok_or(CrlError::Damaged)?;
        let ca = find_signer(&signed, fields.issuer.as_raw(), trusted)?.clone();
        let name = common_name(fields.issuer.as_raw());
        let (mut number, mut scope, mut serials) = (None, None, HashSet::new());
        while !fields.extensions.is_empty() {
            let extension: X509Extension<'_> = der::take(&mut fields.extensions).ok_or(CrlError::Damaged)?;
            if let ParsedExtension::CRLNumber(it) = extension.parsed_extension() {
                number = Some(it.clone());
            } else if extension.oid == OID_X509_EXT_ISSUER_DISTRIBUTION_POINT {
                scope = Some(extension.value.to_vec());
            } else if extension.critical || extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR {
                return Err(CrlError::CriticalExtension(name));
            }
        }
        while !fields.entries.is_empty() {
            let entry: RevokedCertificate<'_> = der::take(&mut fields.entries).ok_or(CrlError::Damaged)?;
            if entry.extensions().iter().any(|extension| extension.critical) {
                return Err(CrlError::CriticalExtension(name));
            }
            serials.insert(without_padding(entry.raw_serial()).into());
        }
        let (this_update, next_update) = (fields.this_update.timestamp(), fields.next_update.map(|at| at.timestamp()));
        Ok(Self { ca, name, next_update, der, this_update, number, scope, serials })
    }

    pub(super) fn has_serial(&self, serial: &[u8]) -> bool {
        self.serials.contains(without_padding(serial))
    }

    /// Whether this list makes `other` unnecessary. Only a newer list may withdraw a revocation.
    pub(super) fn replaces(&self, other: &Self) -> bool {
        // Number and date disagree after the restore of a CA, so a newer list needs both.
        let (is_higher, is_later) =
            (self.covers(other) && self.cmp_version(other).is_gt(), self.this_update >= other.this_update);
        let is_newer = is_higher && is_later;
        let loses_nothing = || (is_higher || is_later) && self.serials.is_superset(&other.serials);
        self.ca == other.ca && (is_newer || !self.is_outdated_by(other) && loses_nothing())
    }

    /// A later date with a lower number is not outdated: a CA that was restored from a backup still revokes.
    pub(super) fn is_outdated_by(&self, other: &Self) -> bool {
        other.covers(self) && self.cmp_version(other).is_lt() && self.this_update <= other.this_update
    }

    /// Whether the scope of this list includes the scope of `other`.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.ca == other.ca && (self.scope.is_none() || self.scope == other.scope)
    }

    fn cmp_version(&self, other: &Self) -> Ordering {
        let numbers = self.number.as_ref().zip(other.number.as_ref()).filter(|_| self.scope == other.scope);
        numbers.map_or(Ordering::Equal, |(own, other)| own.cmp(other)).then(self.this_update.cmp(&other.this_update))
    }

    /// The number and the date, for messages.
    pub(super) fn version(&self) -> String {
        let date = ASN1Time::from_timestamp(self.this_update).map(|date| date.to_string()).unwrap_or_default();
        self.number.as_ref().map(|number| format!("number {number}, ")).unwrap_or_default() + &date
    }
}

fn find_signer<'c>(signed: &SignedData<'_>, issuer: &[u8], trusted: &'c [Ca]) -> Result<&'c Ca, CrlError> {
    let (name, issuer) = (common_name(issuer), CanonicalName::new(issuer).ok_or(CrlError::Damaged)?);
    let named = || trusted.iter().filter(|ca| ca.name == issuer);
    named().find(|ca| signed.is_signed_by(&ca.key)).ok_or_else(|| {
        if named().next().is_none() {
            CrlError::UnknownIssuer(name)
        } else if let Some(key) = named().find_map(|ca| key::describe_unsupported(&ca.key)) {
            CrlError::Unreadable(format!("has a list of `{name}`, which has an unsupported key, {key}: {FIT_KEYS}"))
        } else if signed.algorithms().next().is_none() {
            CrlError::UnsupportedAlgorithm(name)
        } else {
            CrlError::BadSignature(name)
        }
    })
}

/// Some CAs pad a serial number differently in the certificate and in the list.
fn without_padding(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}
