//! Reads fields of a certificate (RFC 5280, 4.1 and 4.2.1.12) without verifying anything.

use std::ops::RangeInclusive;

use x509_parser::certificate::X509CertificateParser;
use x509_parser::nom::Parser;

use super::key;

/// Signature algorithms that rustls does not verify, although tools still use them.
const UNSUPPORTED_SIGS: [(&[u8], &str); 10] = [
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x04], "MD5"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x05], "SHA-1"),
    (&[0x2b, 0x0e, 0x03, 0x02, 0x1d], "SHA-1"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x01], "SHA-1"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x38, 0x04, 0x03], "DSA and SHA-1"),
    (&[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x03, 0x02], "DSA"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0e], "SHA-224"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x01], "SHA-224"),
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
    /// The whole certificate.
    pub(super) der: &'a [u8],
    unsupported_signature: Option<&'static str>,
}

impl<'a> Facts<'a> {
    /// `None` if the bytes do not begin with a certificate.
    #[must_use]
    pub fn of(der: &'a [u8]) -> Option<Self> {
        let (rest, it) = X509CertificateParser::new().with_deep_parse_extensions(false).parse(der).ok()?;
        let it = it.tbs_certificate;
        let unfit = UNSUPPORTED_SIGS.iter().find(|(known, _)| *known == it.signature.algorithm.as_bytes());
        Some(Self {
            version: u8::try_from(it.version.0).ok()?.checked_add(1)?,
            in_force: it.validity.not_before.timestamp()..=it.validity.not_after.timestamp(),
            issuer: it.issuer.as_raw(),
            subject: it.subject.as_raw(),
            public_key: it.subject_pki.raw,
            serial: it.raw_serial(),
            der: &der[..der.len() - rest.len()],
            unsupported_signature: unfit.map(|(_, name)| *name),
        })
    }

    /// Describes the key if TLS does not accept it, for example `RSA with 1024 bits`.
    #[must_use]
    pub fn unfit_key(&self) -> Option<String> {
        key::describe_unsupported(self.public_key)
    }

    /// Names the signature algorithm if rustls does not verify it, for example `SHA-1`.
    #[must_use]
    pub fn unfit_signature(&self) -> Option<&'static str> {
        self.unsupported_signature
    }

    /// Whether the certificate allows this purpose. A certificate that states no purposes allows all.
    #[must_use]
    pub fn is_for(&self, purpose: Purpose) -> bool {
        let Ok((_, it)) = x509_parser::parse_x509_certificate(self.der) else { return false };
        match (it.extended_key_usage(), purpose) {
            (Ok(None), _) => true,
            (Ok(Some(usage)), Purpose::Server) => usage.value.any || usage.value.server_auth,
            (Ok(Some(usage)), Purpose::Client) => usage.value.any || usage.value.client_auth,
            (Err(_), _) => false,
        }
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn subject_and_validity_are_parsed() {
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
