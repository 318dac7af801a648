//! Reads certificates and private keys in all common forms: among other text, concatenated, in any order, in one file
//! or two, as PEM or DER.
//!
//! Errors describe an unusable file and name a command that converts it. They never contain a byte of a block, because
//! the block may be a key.

mod blocks;
mod crl;
mod der;
mod facts;
mod key;
mod subject;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SigningKey};

use self::blocks::{Block, Kind, parse_blocks};
pub use self::crl::{CrlError, Revocations};
pub use self::facts::{Facts, Purpose};
pub use self::key::FIT_KEYS;
pub use self::subject::{common_name, distinguished_name, subject_field};
use crate::{Others, read};

/// Enough for ten thousand CAs.
const MAX_FILE_SIZE: u64 = 16 << 20;

/// Returns the certificates in a file, in order.
///
/// # Errors
/// A message to be prefixed with the file name.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    certificates_in(read(path, MAX_FILE_SIZE, Others::ReadAndWrite)?)
}

/// Like [`certificates`], for a file that was already read.
///
/// # Errors
/// A message to be prefixed with the file name.
pub fn certificates_in(bytes: Vec<u8>) -> Result<Vec<CertificateDer<'static>>, String> {
    let blocks = parse_blocks(bytes)?;
    let certificates = blocks.iter().filter(|block| block.kind == Kind::Certificate);
    // openssl appends trust settings to a trusted certificate. Remove them.
    let alone = |block: &Block| der::split(&block.der).map_or(&block.der[..], |(it, _)| it).to_vec();
    let certificates: Vec<_> = certificates.map(|block| CertificateDer::from(alone(block))).collect();
    if certificates.is_empty() {
        Err(format!("contains no certificate{}", describe_content(&blocks)))
    } else {
        Ok(certificates)
    }
}

/// Loads the private key in `path` and builds its chain: the certificate of the key first, each followed by its issuer.
///
/// # Errors
/// A message to be prefixed with the name of the key file.
pub fn certified(certificates: Vec<CertificateDer<'static>>, path: &Path) -> Result<CertifiedKey, String> {
    let blocks = parse_blocks(read(path, MAX_FILE_SIZE, Others::ReadAndWrite)?)?;
    let keys = blocks.iter().filter(|block| block.kind == Kind::Key);
    let keys: Vec<_> = keys.map(|block| key::parse_signing_key(&block.der, &certificates)).collect();
    // Prefer the certificate that expires last, because people often append a new one to the old one.
    let of = |key: &Arc<dyn SigningKey>| {
        let public = key.public_key()?;
        let all = certificates.iter().enumerate().filter_map(|(at, it)| Some((at, Facts::of(it)?)));
        let own = all.filter(|(_, it)| it.public_key == public.as_ref());
        own.max_by_key(|(at, it)| (*it.in_force.end(), Reverse(*at))).map(|(at, _)| at)
    };
    if let Some((first, key)) = keys.iter().flatten().find_map(|key| Some((of(key)?, key.clone()))) {
        return Ok(CertifiedKey::new(order_chain(certificates, first), key));
    }
    match keys.into_iter().find_map(Result::err) {
        Some(why) => Err(why),
        None if blocks.iter().any(|block| block.kind == Kind::Key) => Err(key::KEY_MISMATCH.to_owned()),
        None => Err(format!("contains no private key{}", describe_content(&blocks))),
    }
}

/// Returns a certificate and the CAs above it. Compares only names, not signatures.
#[must_use]
pub fn path<'c>(own: &'c [u8], known: &[&'c [u8]]) -> Vec<Facts<'c>> {
    const MAX_LENGTH: usize = 8;
    let signer = |last: &Facts<'c>| {
        let known = known.iter().filter_map(|it| Facts::of(it)).filter(|_| last.issuer != last.subject);
        known.into_iter().find(|it| it.subject == last.issuer)
    };
    std::iter::successors(Facts::of(own), signer).take(MAX_LENGTH).collect()
}

/// Writes certificates as plain PEM, which every reader accepts.
#[must_use]
pub fn write(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|certificate| write_block("CERTIFICATE", certificate)).collect()
}

fn write_block(label: &str, der: &[u8]) -> String {
    let mut text = format!("-----BEGIN {label}-----\n");
    for line in der.chunks(48) {
        BASE64_STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    text + "-----END " + label + "-----\n"
}

/// Orders the chain as RFC 5246, 7.4.2 requires, because clients of TLS 1.2 may insist on that order.
fn order_chain(mut rest: Vec<CertificateDer<'static>>, first: usize) -> Vec<CertificateDer<'static>> {
    let own = rest.remove(first);
    let of_same_key = |it: &CertificateDer<'_>| {
        Facts::of(it).zip(Facts::of(&own)).is_some_and(|(it, own)| it.public_key == own.public_key)
    };
    rest.retain(|it| !of_same_key(it));
    let mut chain = vec![own];
    let signed = |last: &CertificateDer<'_>, by: &CertificateDer<'_>| {
        Facts::of(last).zip(Facts::of(by)).is_some_and(|(last, by)| last.issuer == by.subject)
    };
    while let Some(next) = chain.last().and_then(|last| rest.iter().position(|by| signed(last, by))) {
        chain.push(rest.remove(next));
    }
    chain.append(&mut rest); // perhaps from a second path to a root
    chain
}

fn describe_content(blocks: &[Block]) -> &'static str {
    // The most helpful description comes first: an encrypted key beside a certificate is probably the intended key.
    const KINDS: [(Kind, &str); 9] = [
        (
            Kind::EncryptedKey,
            ", but an encrypted private key, which the broker cannot open: decrypt it with `openssl pkey -in FILE -out \
             open.key`",
        ),
        (
            Kind::OpenSshKey,
            ", but a private key in OpenSSH format: convert a copy to PEM with `ssh-keygen -p -m PEM -N '' -f FILE`",
        ),
        (
            Kind::Pkcs12,
            ": it is PKCS#12. `openssl pkcs12 -in FILE -nodes -out all.pem` converts it to one PEM file with both key \
             and certificates",
        ),
        (
            Kind::KeyStore,
            ": it is a Java key store. `keytool -importkeystore -srckeystore FILE -destkeystore all.p12 -deststoretype \
             PKCS12` and `openssl pkcs12 -in all.p12 -nodes -out all.pem` convert it to one PEM file with both key and \
             certificates",
        ),
        (
            Kind::Pkcs7,
            ": it is PKCS#7. `openssl pkcs7 -in FILE -print_certs -out chain.pem` converts its certificates to PEM; \
             add `-inform DER` if the file is binary",
        ),
        (Kind::Request, ", but a certificate request: have a certificate authority sign it first"),
        (Kind::Key, ", but a private key"),
        (Kind::Certificate, ", but a certificate"),
        (Kind::PublicKey, ", but a public key"),
    ];
    let found = KINDS.iter().find(|(kind, _)| blocks.iter().any(|block| block.kind == *kind));
    found.map_or("", |(_, what)| what)
}
