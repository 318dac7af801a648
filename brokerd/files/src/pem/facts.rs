//! Reads fields of a certificate (RFC 5280, 4.1 and 4.2.1.12) without verifying anything.

use std::ops::RangeInclusive;

use super::der::{self, Element, INTEGER, OCTET_STRING, SEQUENCE};
use super::key;

const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];

/// Signature algorithms that rustls does not verify, although tools still use them.
const SIGNATURES: [(&[u8], &str); 11] = [
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x04], "MD5"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x05], "SHA-1"),
    (&[0x2b, 0x0e, 0x03, 0x02, 0x1d], "SHA-1"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x01], "SHA-1"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x38, 0x04, 0x03], "DSA and SHA-1"),
    (&[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x03, 0x02], "DSA"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0e], "SHA-224"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x01], "SHA-224"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x04], "ECDSA and SHA-512"),
    (&[0x2b, 0x65, 0x71], "Ed448"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x02], "MD2"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Server,
    Client,
}

/// Issuer, subject and public key are DER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts<'a> {
    /// Version 1 has no extensions, and so no names that clients check. TLS needs version 3.
    pub version: u8,
    /// The first and the last second of validity, since 1970.
    pub in_force: RangeInclusive<i64>,
    pub issuer: &'a [u8],
    pub subject: &'a [u8],
    /// The SubjectPublicKeyInfo.
    pub public_key: &'a [u8],
    pub(super) serial: &'a [u8],
    signature: &'a [u8],
    /// Consecutive DER elements.
    extensions: &'a [u8],
}

impl<'a> Facts<'a> {
    /// `None` if the bytes do not begin with a certificate.
    #[must_use]
    pub fn of(der: &'a [u8]) -> Option<Self> {
        let sequence = |element: Element<'a>| (element.tag == SEQUENCE).then_some(element);
        let certificate = sequence(der::element(der)?.0)?;
        let mut fields = der::elements(sequence(der::element(certificate.content)?.0)?.content).peekable();
        let version = match fields.next_if(|field| field.tag == 0xa0) {
            None => 1,
            Some(field) => der::element(field.content)?.0.content.first()?.checked_add(1)?,
        };
        let serial = fields.next().filter(|field| field.tag == INTEGER)?.content;
        let signature = der::element(sequence(fields.next()?)?.content)?.0.content;
        let issuer = sequence(fields.next()?)?.whole;
        let mut validity = der::elements(sequence(fields.next()?)?.content);
        let in_force = seconds(validity.next()?)?..=seconds(validity.next()?)?;
        let subject = sequence(fields.next()?)?.whole;
        let public_key = sequence(fields.next()?)?.whole;
        let extensions = fields.find(|field| field.tag == 0xa3).and_then(|field| der::element(field.content));
        let extensions = extensions.map_or(&[][..], |(list, _)| list.content);
        Some(Self { version, in_force, issuer, subject, public_key, serial, signature, extensions })
    }

    /// Describes the key if TLS does not accept it, for example `RSA with 1024 bits`.
    #[must_use]
    pub fn unfit_key(&self) -> Option<String> {
        key::unfit(self.public_key)
    }

    /// Names the signature algorithm if rustls does not verify it, for example `SHA-1`.
    #[must_use]
    pub fn unfit_signature(&self) -> Option<&'static str> {
        SIGNATURES.iter().find(|(known, _)| *known == self.signature).map(|(_, name)| *name)
    }

    /// Whether the certificate allows this purpose. A certificate that states no purposes allows all.
    #[must_use]
    pub fn is_for(&self, purpose: Purpose) -> bool {
        const OF_ALL: &[u8] = &[0x55, 0x1d, 0x25, 0x00];
        let wanted: &[u8] = match purpose {
            Purpose::Server => &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01],
            Purpose::Client => &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02],
        };
        let usage = der::elements(self.extensions).find_map(|extension| {
            let mut parts = der::elements(extension.content);
            parts.next().filter(|name| name.content == EXTENDED_KEY_USAGE)?;
            der::element(parts.find(|part| part.tag == OCTET_STRING)?.content)
        });
        usage.is_none_or(|(usage, _)| {
            der::elements(usage.content).any(|it| it.content == wanted || it.content == OF_ALL)
        })
    }

    /// The common name of the subject, safe to print. Empty if there is none.
    #[must_use]
    pub fn name(&self) -> String {
        common_name(self.subject)
    }
}

pub(super) fn common_name(name: &[u8]) -> String {
    super::subject::common_name(name).unwrap_or_default().chars().take(64).flat_map(char::escape_debug).collect()
}

pub(super) fn seconds(time: Element<'_>) -> Option<i64> {
    let text = std::str::from_utf8(time.content).ok()?.strip_suffix('Z')?;
    let (year, rest) = match time.tag {
        0x17 => {
            let (year, rest) = text.split_at_checked(2)?;
            let year: i64 = year.parse().ok()?;
            (if year < 50 { 2000 + year } else { 1900 + year }, rest)
        }
        0x18 => {
            let (year, rest) = text.split_at_checked(4)?;
            (year.parse().ok()?, rest)
        }
        _ => return None,
    };
    let mut fields = [0_i64; 5];
    for (at, field) in fields.iter_mut().enumerate() {
        *field = rest.get(at * 2..at * 2 + 2)?.parse().ok()?;
    }
    let [month, day, hour, minute, second] = fields;
    Some(days(year, month, day) * 86_400 + hour * 3_600 + minute * 60 + second)
}

/// Days since 1970-01-01. The year begins in March, so that the leap day is its last day.
const fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let (era, of_era) = (year.div_euclid(400), year.rem_euclid(400));
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_certificate_says_whose_it_is_and_when_it_is_in_force() {
        let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, "pump\u{1b}7");
        let key = rcgen::KeyPair::generate().unwrap();
        params.not_before = rcgen::date_time_ymd(1970, 1, 2);
        for ((year, month, day), seconds) in
            [((2031, 2, 28), 1_930_003_200), ((2000, 3, 1), 951_868_800), ((2072, 12, 31), 3_250_368_000)]
        {
            params.not_after = rcgen::date_time_ymd(year, month, day);
            let certificate = params.self_signed(&key).unwrap();
            let facts = Facts::of(certificate.der()).unwrap();
            assert_eq!((facts.version, facts.in_force.clone()), (3, 86_400..=seconds), "{year}-{month}-{day}");
            assert_eq!((facts.issuer, facts.name().as_str()), (facts.subject, "pump\\u{1b}7"));
            for cut in 0..certificate.der().len() {
                assert_eq!(Facts::of(&certificate.der()[..cut]), None);
            }
        }
    }
}
