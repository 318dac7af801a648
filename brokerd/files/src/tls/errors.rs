//! Explains why TLS with a server has failed, and names the setting that corrects it.

use std::io;

use rustls::{AlertDescription as Alert, CertificateError, Error};

/// The keys or flags that configure a connection.
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    ca: &'static str,
    has_certificate: bool,
    has_server_name: bool,
}

impl Keys {
    pub const TLS_CA: Self = Self::new("tls_ca");

    /// `ca` is the key or flag for the trusted certificates.
    #[must_use]
    pub const fn new(ca: &'static str) -> Self {
        Self { ca, has_certificate: false, has_server_name: false }
    }

    /// Adds `tls_certificate` and `tls_key`.
    #[must_use]
    pub const fn with_certificate(self) -> Self {
        Self { has_certificate: true, ..self }
    }

    /// Adds `tls_server_name` and `tls_alpn`.
    #[must_use]
    pub const fn with_server_name(self) -> Self {
        Self { has_server_name: true, ..self }
    }

    /// The cause and the remedy. `None` if the error does not point to the configuration of either side.
    #[must_use]
    pub fn explain(self, error: &io::Error) -> Option<String> {
        match error.get_ref()?.downcast_ref()? {
            Error::InvalidCertificate(error) => Some(explain_certificate(error, self)),
            Error::InvalidMessage(_) => Some("the answer is not TLS: check the scheme and the port".to_owned()),
            _ => self.explain_alert(error),
        }
    }

    /// Like [`Self::explain`], with the error's own text as the fallback.
    #[must_use]
    pub fn describe(self, error: &io::Error) -> String {
        self.explain(error).unwrap_or_else(|| error.to_string())
    }

    /// Like [`Self::explain`], for a read. With TLS 1.3, a server refuses a client only after the handshake.
    #[must_use]
    pub fn explain_alert(self, error: &io::Error) -> Option<String> {
        let Error::AlertReceived(alert) = error.get_ref()?.downcast_ref()? else { return None };
        let own = |remedy| self.has_certificate.then_some(remedy);
        let named = |remedy| self.has_server_name.then_some(remedy);
        let (what, remedy) = match alert {
            Alert::CertificateRequired => ("requires a client certificate", own("set tls_certificate and tls_key")),
            Alert::CertificateExpired => ("says that the client certificate has expired", own("renew tls_certificate")),
            Alert::BadCertificate
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate => {
                ("refuses the client certificate", own("set tls_certificate and tls_key to one that it trusts"))
            }
            Alert::NoApplicationProtocol => ("accepts none of the offered ALPN protocols", named("check tls_alpn")),
            Alert::UnrecognisedName => {
                ("has no certificate for this name", named("check the host and tls_server_name"))
            }
            _ => return None,
        };
        Some(format!("the server {what}: {}", remedy.unwrap_or("compare the TLS settings of both sides")))
    }
}

fn explain_certificate(error: &CertificateError, Keys { ca, has_server_name, .. }: Keys) -> String {
    let why = match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
            "is from an unknown CA: set {ca} to a file with the certificate of its CA, or with the certificate itself"
        ),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "has expired: renew it, or correct the clock of this machine".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet: check the clock of this machine".to_owned()
        }
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            format!("has no subjectAltName: issue it with one, or put the certificate itself into {ca}")
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<_> = presented.iter().map(|name| bare_name(name)).collect();
            let remedy = if has_server_name { "set tls_server_name to" } else { "let the address have" };
            format!("is for {}, not for {}: {remedy} a name in it", sanitize(&names.join(", ")), expected.to_str())
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is not meant for servers: issue it with the extended key usage serverAuth".to_owned()
        }
        // rustls has no variants for these errors of webpki.
        CertificateError::Other(other) if format!("{other:?}").contains("CaUsedAsEndEntity") => {
            format!("is self-signed or belongs to a CA: put the certificate itself into {ca}")
        }
        CertificateError::Other(other) if format!("{other:?}").contains("UnsupportedCertVersion") => format!(
            "has version 1, and so no names: issue it with a subjectAltName, or put the certificate itself into {ca}"
        ),
        other => format!("cannot be verified ({}): issue a new one, or put it into {ca}", sanitize(&other.to_string())),
    };
    format!("the server's certificate {why}")
}

/// rustls gives names such as `DnsName("hub")`.
fn bare_name(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, rest)| rest.trim_matches(['"', ')']))
}

/// Truncates and escapes the text of a server.
fn sanitize(text: &str) -> String {
    text.chars().take(200).flat_map(char::escape_debug).collect()
}
