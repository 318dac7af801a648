//! Loads private keys that rustls can sign with, and describes the others.

use std::sync::Arc;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SigningKey;
use x509_parser::asn1_rs::{Any, Class, Tag, ToDer};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::der;
use super::facts::Facts;

const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
/// Key types and curves that rustls cannot sign with.
const UNSUPPORTED: [(&[u8], &str); 9] = [
    (&[0x2b, 0x81, 0x04, 0x00, 0x21], "P-224"),
    (&[0x2b, 0x81, 0x04, 0x00, 0x0a], "secp256k1"),
    (&[0x2b, 0x65, 0x71], "Ed448"),
    (&[0x2b, 0x65, 0x6e], "X25519, which cannot sign"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x38, 0x04, 0x01], "DSA"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0a], "RSA restricted to PSS"),
    (&[0x2b, 0x24, 0x03, 0x03, 0x02, 0x08, 0x01, 0x01, 0x07], "brainpoolP256r1"),
    (&[0x2b, 0x24, 0x03, 0x03, 0x02, 0x08, 0x01, 0x01, 0x0b], "brainpoolP384r1"),
    (&[0x2b, 0x24, 0x03, 0x03, 0x02, 0x08, 0x01, 0x01, 0x0d], "brainpoolP512r1"),
];
/// P-256, P-384, P-521, and the key type that remains if a curve is given by its parameters instead of a name.
const CURVES: [&[u8]; 4] = [
    &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07],
    &[0x2b, 0x81, 0x04, 0x00, 0x22],
    &[0x2b, 0x81, 0x04, 0x00, 0x23],
    &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01],
];

pub const FIT_KEYS: &str = "use P-256, P-384, P-521, Ed25519, or RSA with 2048 to 8192 bits";

pub(super) const KEY_MISMATCH: &str = "does not match the certificate: `openssl pkey -in KEY -pubout` and `openssl x509 \
                                     -in CERTIFICATE -noout -pubkey` must print the same key";

/// Parses a private key. The error, to be prefixed with the file name, describes the key and names a command that
/// creates a usable key.
pub(super) fn parse_signing_key(
    der: &[u8],
    certificates: &[CertificateDer<'_>],
) -> Result<Arc<dyn SigningKey>, String> {
    let key = PrivateKeyDer::try_from(der).ok().and_then(|key| any_supported_type(&key).ok());
    let of_certificate = |it| {
        let completed = PrivateKeyDer::Sec1(complete_ec_key(der, Facts::of(it)?.public_key)?.into());
        any_supported_type(&completed).ok() // only if the two belong together
    };
    key.or_else(|| certificates.iter().find_map(|it| of_certificate(it))).ok_or_else(|| {
        let what = match key_type(der) {
            Some(KeyType::Rsa(bits)) => format!("RSA with {bits} bits"),
            Some(KeyType::Oid(kind)) if CURVES.contains(&kind) => return KEY_MISMATCH.to_owned(),
            Some(KeyType::Oid(kind)) => algorithm_name(kind).to_owned(),
            None => "an unknown kind".to_owned(),
        };
        format!(
            "has an unsupported key, {what}: {FIT_KEYS}. `openssl genpkey -algorithm EC -pkeyopt \
             ec_paramgen_curve:P-256 -out new.key` creates a key, which needs a new certificate"
        )
    })
}

/// Adds the curve name and the public key from the certificate to an elliptic curve key (RFC 5915). rustls needs both,
/// and Java omits the public key.
fn complete_ec_key(der: &[u8], public_key: &[u8]) -> Option<Vec<u8>> {
    let key = match &der::fields(der)[..] {
        [_, algorithm, inner, ..] if algorithm.tag() == Tag::Sequence => inner.data, // PKCS#8
        _ => der,
    };
    let private = der::fields(key).get(1).filter(|it| it.tag() == Tag::OctetString)?.to_der_vec().ok()?;
    let [algorithm, public] = &der::fields(public_key)[..] else { return None };
    let tagged =
        |tag, inner: &Any<'_>| der::encode_constructed(Class::ContextSpecific, Tag(tag), &inner.to_der_vec().ok()?);
    let fields = [1_u8.to_der_vec().ok()?, private, tagged(0, &last_oid(algorithm.data)?)?, tagged(1, public)?];
    der::encode_constructed(Class::Universal, Tag::Sequence, &fields.concat())
}

/// Describes the public key of a certificate (SubjectPublicKeyInfo) if TLS does not accept its type or size.
pub(super) fn describe_unsupported(mut public_key: &[u8]) -> Option<String> {
    let info: SubjectPublicKeyInfo<'_> = der::take(&mut public_key)?;
    let curve = info.algorithm.parameters.as_ref().filter(|it| it.tag() == Tag::Oid);
    match curve.map_or(info.algorithm.algorithm.as_bytes(), |curve| curve.data) {
        RSA => {
            let Ok(PublicKey::RSA(key)) = info.parsed() else { return None };
            let bits = bit_length(key.modulus);
            (!(2048..=8192).contains(&bits)).then(|| format!("RSA with {bits} bits"))
        }
        ED25519 => None,
        kind if CURVES[..3].contains(&kind) => None,
        kind if kind == CURVES[3] => Some("a curve without a name".to_owned()),
        kind => Some(algorithm_name(kind).to_owned()),
    }
}

fn algorithm_name(kind: &[u8]) -> &'static str {
    UNSUPPORTED.iter().find(|(known, _)| *known == kind).map_or("an unknown kind", |(_, name)| name)
}

fn bit_length(number: &[u8]) -> usize {
    let zeroes = number.iter().take_while(|byte| **byte == 0).count();
    let first = number.get(zeroes).copied().unwrap_or_default();
    ((number.len() - zeroes) * 8).saturating_sub(first.leading_zeros() as usize)
}

enum KeyType<'a> {
    Rsa(usize),
    Oid(&'a [u8]),
}

fn key_type(der: &[u8]) -> Option<KeyType<'_>> {
    const DSA: &[u8] = UNSUPPORTED[4].0;
    match &der::fields(der)[..] {
        // PKCS#8. An RSA key contains PKCS#1.
        [_, algorithm, key, ..] if algorithm.tag() == Tag::Sequence => match last_oid(algorithm.data)?.data {
            RSA => key_type(key.data),
            kind => Some(KeyType::Oid(kind)),
        },
        // PKCS#1. With fewer integers, it is a DSA key as openssl writes it.
        [_, modulus, _, _, _, _, _, ..] if modulus.tag() == Tag::Integer => {
            Some(KeyType::Rsa(bit_length(modulus.data)))
        }
        [_, number, ..] if number.tag() == Tag::Integer => Some(KeyType::Oid(DSA)),
        // SEC 1
        [_, _, curve, ..] => Some(KeyType::Oid(last_oid(curve.data)?.data)),
        _ => None,
    }
}

/// Returns the last object identifier, because the curve follows the key type.
fn last_oid(inside: &[u8]) -> Option<Any<'_>> {
    der::elements(inside).filter(|element| element.tag() == Tag::Oid).last()
}
