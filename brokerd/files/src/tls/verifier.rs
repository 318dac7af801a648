//! Verifies the certificate of a server. Unlike rustls, it accepts a server certificate that is itself in
//! `tls_ca`, because `openssl req -x509` marks self-signed certificates as CAs.

use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::pem::Facts;

#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts any certificate, as PostgreSQL's `sslmode=require` does.
    trusted: Option<TrustedCertificates>,
    algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Debug)]
struct TrustedCertificates {
    roots: RootCertStore,
    certificates: Vec<CertificateDer<'static>>,
}

impl TrustedCertificates {
    fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        // A system CA bundle may contain obsolete certificates that rustls cannot parse. They are skipped.
        roots.add_parsable_certificates(certificates.iter().cloned());
        if roots.is_empty() {
            return Err("contains no readable certificate: copy the original file again".into());
        }
        Ok(Self { roots, certificates })
    }
}

impl Verifier {
    pub(super) fn new(trusted: Option<Vec<CertificateDer<'static>>>) -> Result<Self, String> {
        let algorithms = crate::tls::provider().signature_verification_algorithms;
        Ok(Self { trusted: trusted.map(TrustedCertificates::new).transpose()?, algorithms })
    }
}

fn verify_pinned(certificate: &CertificateDer<'_>, name: &ServerName<'_>, time: UnixTime) -> Result<(), Error> {
    let facts = Facts::of(certificate).ok_or(CertificateError::BadEncoding)?;
    let unix = |seconds: &i64| UnixTime::since_unix_epoch(Duration::from_secs((*seconds).try_into().unwrap_or(0)));
    let (not_before, not_after) = (unix(facts.in_force.start()), unix(facts.in_force.end()));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }
    if facts.version == 1 {
        return Ok(()); // it has no extensions, and so no subjectAltName
    }
    match verify_server_name(&ParsedCertificate::try_from(certificate)?, name) {
        Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }))
            if presented.is_empty() =>
        {
            Ok(())
        }
        other => other,
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.trusted {
            None => {}
            Some(trusted) if trusted.certificates.iter().any(|known| known[..] == certificate[..]) => {
                verify_pinned(certificate, name, now)?;
            }
            Some(TrustedCertificates { roots, .. }) => {
                let parsed = ParsedCertificate::try_from(certificate)?;
                verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all)?;
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Facts::of(certificate).filter(|facts| facts.version == 1) {
            // rustls cannot parse version 1. Such a certificate gets here only if it is pinned or unverified.
            Some(Facts { public_key, .. }) => {
                crypto::verify_tls13_signature_with_raw_key(message, &public_key.into(), signature, &self.algorithms)
            }
            None => crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn self_signed(names: &[&str]) -> rcgen::Certificate {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = rcgen::CertificateParams::new(names).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(2020, 1, 1), rcgen::date_time_ymd(2030, 1, 1));
        params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap()
    }

    fn verify(trusted: &rcgen::Certificate, presented: &rcgen::Certificate, name: &str, year: u64) -> String {
        let verifier = Verifier::new(Some(vec![trusted.der().clone()])).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
        match verifier.verify_server_cert(presented.der(), &[], &name.try_into().unwrap(), &[], now) {
            Ok(_) => "accepted".to_owned(),
            Err(error) => crate::tls::Keys::TLS_CA.with_server_name().describe(&std::io::Error::other(error)),
        }
    }

    #[test]
    fn pinned_certificate_needs_valid_dates_and_names() {
        let (named, nameless) = (self_signed(&["hub", "::1"]), self_signed(&[]));
        for (trusted, presented, name, year, wanted) in [
            (&named, &named, "hub", 2025, "accepted"),
            (&named, &named, "::1", 2025, "accepted"),
            (&named, &named, "other", 2025, "not for other: set tls_server_name"),
            (&named, &named, "127.0.0.1", 2025, "is for hub, "),
            (&named, &named, "hub", 2035, "has expired"),
            (&named, &named, "hub", 2015, "not valid yet"),
            (&nameless, &nameless, "any", 2025, "accepted"),
            (&nameless, &nameless, "any", 2035, "has expired"),
            (&nameless, &named, "hub", 2025, "put the certificate itself into tls_ca"),
        ] {
            let verdict = verify(trusted, presented, name, year);
            assert!(verdict.contains(wanted), "{wanted}: {verdict}");
        }
    }
}
