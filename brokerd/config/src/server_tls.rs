//! `[admin.tls]` and `[http.tls]`: the certificates of endpoints other than MQTT.

use std::path::PathBuf;

use super::reader::Reader;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnTls {
    /// The certificate chain, the server's own certificate first.
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
}

/// Requires both keys of a section, or neither.
pub(super) fn read(r: &mut Reader, section: &str) -> Option<OwnTls> {
    r.section(&format!("{section}.tls"));
    let [cert, key] = ["cert_file", "key_file"].map(|name| format!("{section}.tls.{name}"));
    match (r.path(&cert), r.path(&key)) {
        (Some(cert_file), Some(key_file)) => Some(OwnTls { cert_file, key_file }),
        (Some(_), None) => {
            r.refuse(&cert, format!("has no key: set {key} to the key file"));
            None
        }
        (None, Some(_)) => {
            r.refuse(&key, format!("has no certificate: set {cert} to the certificate file"));
            None
        }
        (None, None) => None,
    }
}
