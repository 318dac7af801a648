//! Explains failed handshakes in terms for operators, because the messages of rustls address programmers. Never shows
//! data from the client.

use std::io::ErrorKind;

use rustls::{AlertDescription, CertificateError, Error};

/// Errors of webpki that rustls passes on unchanged.
const WEBPKI_ERRORS: [(&str, &str); 8] = [
    (
        "CaUsedAsEndEntity",
        "is a CA certificate, the default of `openssl req -x509`: create a client certificate with `-addext \
         basicConstraints=CA:false`",
    ),
    ("NameConstraintViolation", "has a name that its CA may not certify (nameConstraints)"),
    ("PathLenConstraintViolated", "has more intermediate CAs than one of them allows (pathlen in basicConstraints)"),
    ("EndEntityUsedAsCa", "is signed by a certificate that is not a CA certificate (basicConstraints lacks CA:true)"),
    ("EmptyEkuExtension", "has no permitted purpose (extendedKeyUsage is empty)"),
    ("UnsupportedCriticalExtension", "has a critical extension that is not supported"),
    ("SignatureAlgorithmMismatch", "names two different signature algorithms: it was modified after it was signed"),
    ("InvalidSerialNumber", "has a serial number that is negative or too long (RFC 5280, 4.1.2.2)"),
];

/// Explains an error name of webpki, as a continuation of `its certificate`.
pub(crate) fn explain_webpki(word: &str) -> Option<&'static str> {
    WEBPKI_ERRORS.iter().find(|(known, _)| *known == word).map(|(_, what)| *what)
}

/// Distinguishes clients with a refused certificate from those that do not speak valid TLS.
pub(super) const fn error_kind(error: &Error) -> ErrorKind {
    match error {
        Error::NoCertificatesPresented | Error::InvalidCertificate(_) => ErrorKind::PermissionDenied,
        _ => ErrorKind::InvalidData,
    }
}

pub(super) fn message(error: &Error) -> String {
    match error {
        Error::NoCertificatesPresented => "it sent no certificate, which the listener requires".into(),
        Error::InvalidCertificate(error) => format!("its certificate {}", explain_certificate(error)),
        Error::AlertReceived(alert) => explain_alert(*alert),
        Error::InvalidMessage(_) | Error::InappropriateMessage { .. } => {
            format!("it does not speak valid TLS ({error})")
        }
        Error::PeerIncompatible(_) => {
            format!("it supports neither TLS 1.2 nor 1.3 with the offered algorithms ({error})")
        }
        _ => error.to_string(),
    }
}

fn explain_certificate(error: &CertificateError) -> String {
    match error {
        // `listener` uses this error for certificates of version 1.
        CertificateError::InvalidPurpose => {
            "has version 1, which TLS does not accept: create one of version 3 with `openssl x509 -req -extfile FILE`, \
             where FILE has a line such as `basicConstraints=CA:false`"
                .into()
        }
        CertificateError::InvalidPurposeContext { .. } => "is not a client certificate (extendedKeyUsage lacks \
                                                           clientAuth)"
            .into(),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired".into(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet: check the clocks of this machine and of the one that created it".into()
        }
        CertificateError::UnknownIssuer => "is from a CA that is not in client_ca".into(),
        CertificateError::BadSignature => "was presented without its private key".into(),
        CertificateError::Revoked => "or its CA was revoked".into(),
        // Either an explanation from `listener`, or an error name of webpki.
        CertificateError::Other(other) => {
            let said = other.to_string();
            match explain_webpki(&said) {
                Some(what) => what.into(),
                None if said.contains(' ') => said,
                None => format!("cannot be used: {said}"),
            }
        }
        other => format!("cannot be used: {other}"),
    }
}

fn explain_alert(alert: AlertDescription) -> String {
    let what = match alert {
        AlertDescription::UnknownCA => "it does not know the CA of the listener's certificate",
        AlertDescription::CertificateExpired => "it considers the listener's certificate expired",
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::CertificateRevoked => "it rejects the listener's certificate, perhaps because of its name",
        _ => "it ended the handshake",
    };
    format!("{what} (alert {alert:?})")
}
