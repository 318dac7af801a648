//! Converts a public key in PEM to a JSON Web Key Set (RFC 7517).

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_SIG_ED25519};
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;

/// The lengths of a modulus that brokerd accepts, in bytes.
const RSA_LENGTHS: std::ops::RangeInclusive<usize> = 256..=1024;

/// `None` unless the text is one public key or certificate of a kind that brokerd can use.
pub(super) fn key_set(pem: &str) -> Option<String> {
    let pem: String = pem.trim().lines().flat_map(|line| [line.trim(), "\n"]).collect();
    let (_, pem) = parse_x509_pem(pem.as_bytes()).ok().filter(|(rest, _)| rest.is_empty())?;
    let key = match &*pem.label {
        "PUBLIC KEY" => web_key(&SubjectPublicKeyInfo::from_der(&pem.contents).ok()?.1),
        "CERTIFICATE" => web_key(pem.parse_x509().ok()?.public_key()),
        _ => None,
    };
    Some(json!({ "keys": [key?] }).to_string())
}

fn web_key(info: &SubjectPublicKeyInfo<'_>) -> Option<Value> {
    let encode = |bytes: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(bytes);
    let bytes = &*info.subject_public_key.data;
    if info.algorithm.algorithm == OID_SIG_ED25519 {
        return (bytes.len() == 32).then(|| json!({ "kty": "OKP", "crv": "Ed25519", "x": encode(bytes) }));
    }
    match info.parsed().ok()? {
        PublicKey::RSA(key) => {
            let modulus = key.modulus.strip_prefix(&[0]).unwrap_or(key.modulus);
            let is_usable = RSA_LENGTHS.contains(&modulus.len());
            is_usable.then(|| json!({ "kty": "RSA", "n": encode(modulus), "e": encode(key.exponent) }))
        }
        PublicKey::EC(_) => {
            let curve = info.algorithm.parameters.as_ref()?.as_oid().ok()?;
            let curves = [(OID_EC_P256, "P-256", 32), (OID_NIST_EC_P384, "P-384", 48)];
            let (_, name, length) = curves.into_iter().find(|(id, ..)| *id == curve)?;
            // An uncompressed point is the byte 4 and both coordinates (SEC 1, 2.3.3).
            let (x, y) = bytes.strip_prefix(&[4]).filter(|it| it.len() == 2 * length)?.split_at(length);
            Some(json!({ "kty": "EC", "crv": name, "x": encode(x), "y": encode(y) }))
        }
        _ => None,
    }
}
