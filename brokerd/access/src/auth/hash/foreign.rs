//! Password hashes of other brokers, so that their users keep their passwords:
//!
//! | format | origin |
//! |---|---|
//! | `$7$ROUNDS$SALT$HASH` | mosquitto 2.0: PBKDF2 with SHA-512, in base64 |
//! | `$6$SALT$HASH` | mosquitto 1: SHA-512 of password and salt, in base64 |
//! | `$2a$`, `$2b$`, `$2y$` | bcrypt, from EMQX, HiveMQ, `htpasswd -B` |
//! | `$sha256:prefix$SALT$HASH`, `$sha512:suffix$...` | EMQX: the hash in hexadecimal, the salt as text |
//! | `$sha256:prefix:hex$SALT$HASH`, ... | EMQX 4, with binary salts: both in hexadecimal |
//! | `$pbkdf2:sha256:ROUNDS$SALT$HASH` | EMQX, with either kind of salt |
//! | `PBKDF2$sha512$ROUNDS$SALT$HASH`, `PBKDF2$sha256$...` | mosquitto-go-auth: the salt in base64 or as text |
//! | `pbkdf2_sha256$ROUNDS$SALT$HASH`, `pbkdf2_sha1$...` | Django: the hash in base64, the salt as text |

use std::num::NonZeroU32;

use argon2::password_hash::phc::Output;
use aws_lc_rs::{digest, pbkdf2};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::{MIN_HASH_LEN, TRUNCATED_ERROR, decode};

/// For PBKDF2: about one second on one core.
const MAX_ROUNDS: u32 = 1_000_000;
/// Django raises its default, which is above a million, with each release. Its digests are faster than SHA-512.
const MAX_DJANGO_ROUNDS: u32 = 3_000_000;
/// In bytes. PBKDF2 repeats all rounds for each block of a longer hash.
const MAX_GO_AUTH_HASH_LEN: usize = 64;
/// The highest cost of bcrypt, which computes 2^cost rounds: also about one second.
const MAX_COST: u32 = 14;
const BCRYPT_LEN: usize = 60;

pub(in crate::auth) enum ForeignHash {
    Bcrypt(Box<str>),
    Digest {
        algorithm: &'static digest::Algorithm,
        salt: Vec<u8>,
        is_salt_first: bool,
        hash: Output,
    },
    Pbkdf2 {
        algorithm: pbkdf2::Algorithm,
        rounds: NonZeroU32,
        salt: Vec<u8>,
        hash: Vec<u8>,
    },
    /// The readings of a hash that does not name the encoding of its salt. Each of them needs the right password.
    Either(Box<[Self; 2]>),
}

impl ForeignHash {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text.split_once('$') {
            Some(("PBKDF2", rest)) => return parse_go_auth(rest),
            Some(("pbkdf2_sha1", rest)) => return parse_django(pbkdf2::PBKDF2_HMAC_SHA1, 20, rest),
            Some(("pbkdf2_sha256", rest)) => return parse_django(pbkdf2::PBKDF2_HMAC_SHA256, 32, rest),
            _ => {}
        }
        let Some((name, rest)) = text.strip_prefix('$').and_then(|text| text.split_once('$')) else {
            return Err(not_a_hash_error(text));
        };
        let parts: Vec<&str> = rest.split('$').collect();
        match (name, parts.as_slice()) {
            ("2a" | "2b" | "2y", _) => parse_bcrypt(text),
            ("7", [count, salt, hash]) => {
                let (rounds, (salt, hash)) = (parse_rounds(count)?, decode(salt, hash)?);
                Ok(Self::Pbkdf2 { algorithm: pbkdf2::PBKDF2_HMAC_SHA512, rounds, salt, hash })
            }
            // mosquitto pads the hash. Hashes of Unix `crypt` also begin with `$6$`, but have no padding.
            ("6", [salt, hash]) if hash.ends_with('=') => {
                let (salt, hash) = decode(salt, hash)?;
                salted_digest(&digest::SHA512, salt, false, &hash)
            }
            ("7", _) => Err(TRUNCATED_ERROR.into()),
            _ if name.contains(':') => parse_emqx(name, rest),
            _ => Err(unsupported_error(name)),
        }
    }

    pub(super) fn verify(&self, password: &[u8]) -> bool {
        match self {
            Self::Bcrypt(text) => bcrypt::verify(password, text).unwrap_or(false),
            Self::Digest { algorithm, salt, is_salt_first, hash } => {
                let (first, second) = if *is_salt_first { (&salt[..], password) } else { (password, &salt[..]) };
                let mut context = digest::Context::new(algorithm);
                context.update(first);
                context.update(second);
                Output::new(context.finish().as_ref()).is_ok_and(|computed| computed == *hash)
            }
            Self::Pbkdf2 { algorithm, rounds, salt, hash } => {
                pbkdf2::verify(*algorithm, *rounds, salt, password, hash).is_ok()
            }
            Self::Either(readings) => readings.iter().any(|hash| hash.verify(password)),
        }
    }
}

/// Only checks the format. The crate parses the hash again for each password.
fn parse_bcrypt(text: &str) -> Result<ForeignHash, String> {
    let cost: u32 = text.get(4..6).and_then(|cost| cost.parse().ok()).ok_or(TRUNCATED_ERROR)?;
    if cost > MAX_COST {
        return Err(format!("the hash is more expensive than the maximum, bcrypt with cost {MAX_COST}"));
    }
    let is_of_it = |byte: u8| byte.is_ascii_alphanumeric() || b"./$".contains(&byte);
    let is_whole = text.len() == BCRYPT_LEN && text.bytes().all(is_of_it);
    if is_whole { Ok(ForeignHash::Bcrypt(text.into())) } else { Err(TRUNCATED_ERROR.into()) }
}

/// `name` is the algorithm as configured in EMQX. A salt may be any text.
fn parse_emqx(name: &str, rest: &str) -> Result<ForeignHash, String> {
    let (salt, hash) = rest.rsplit_once('$').filter(|(salt, _)| !salt.is_empty()).ok_or(TRUNCATED_ERROR)?;
    let hash = decode_hex(hash).ok_or("the hash is not hexadecimal")?;
    let (name, salt) = match name.strip_suffix(":hex") {
        Some(name) => (name, decode_hex(salt).ok_or("the salt is not hexadecimal")?),
        None => (name, salt.as_bytes().to_vec()),
    };
    let words: Vec<&str> = name.split(':').collect();
    match words[..] {
        ["sha256", place @ ("prefix" | "suffix")] => salted_digest(&digest::SHA256, salt, place == "prefix", &hash),
        ["sha512", place @ ("prefix" | "suffix")] => salted_digest(&digest::SHA512, salt, place == "prefix", &hash),
        ["pbkdf2", "sha1" | "sha256" | "sha512", _] if hash.len() < MIN_HASH_LEN => Err(TRUNCATED_ERROR.into()),
        ["pbkdf2", "sha1", count] => {
            Ok(ForeignHash::Pbkdf2 { algorithm: pbkdf2::PBKDF2_HMAC_SHA1, rounds: parse_rounds(count)?, salt, hash })
        }
        ["pbkdf2", "sha256", count] => {
            Ok(ForeignHash::Pbkdf2 { algorithm: pbkdf2::PBKDF2_HMAC_SHA256, rounds: parse_rounds(count)?, salt, hash })
        }
        ["pbkdf2", "sha512", count] => {
            Ok(ForeignHash::Pbkdf2 { algorithm: pbkdf2::PBKDF2_HMAC_SHA512, rounds: parse_rounds(count)?, salt, hash })
        }
        _ => Err(unsupported_error(name)),
    }
}

/// The plugin's setting `hasher_salt_encoding` tells whether the salt is base64, but the hash does not.
fn parse_go_auth(rest: &str) -> Result<ForeignHash, String> {
    let (algorithm, rest) = match rest.split_once('$') {
        Some(("sha256", rest)) => (pbkdf2::PBKDF2_HMAC_SHA256, rest),
        Some(("sha512", rest)) => (pbkdf2::PBKDF2_HMAC_SHA512, rest),
        _ => return Err("a hash that begins with `PBKDF2$` must use sha256 or sha512".into()),
    };
    let (rounds, salt, hash) = split_pbkdf2(rest, MAX_ROUNDS)?;
    if hash.len() > MAX_GO_AUTH_HASH_LEN {
        return Err(format!("the hash is longer than the maximum, {MAX_GO_AUTH_HASH_LEN} bytes"));
    }
    let with_salt = |salt| ForeignHash::Pbkdf2 { algorithm, rounds, salt, hash: hash.clone() };
    Ok(match BASE64_STANDARD.decode(salt) {
        Ok(decoded) => ForeignHash::Either(Box::new([decoded, salt.into()].map(with_salt))),
        Err(_) => with_salt(salt.into()),
    })
}

fn parse_django(algorithm: pbkdf2::Algorithm, length: usize, rest: &str) -> Result<ForeignHash, String> {
    let (rounds, salt, hash) = split_pbkdf2(rest, MAX_DJANGO_ROUNDS)?;
    if hash.len() != length {
        return Err(format!("the hash must have {length} bytes"));
    }
    Ok(ForeignHash::Pbkdf2 { algorithm, rounds, salt: salt.into(), hash })
}

/// Splits `ROUNDS$SALT$HASH`, and decodes the hash.
fn split_pbkdf2(text: &str, max_rounds: u32) -> Result<(NonZeroU32, &str, Vec<u8>), String> {
    let [rounds, salt, hash] = text.split('$').collect::<Vec<_>>()[..] else { return Err(TRUNCATED_ERROR.into()) };
    let hash = BASE64_STANDARD.decode(hash).ok().filter(|hash| hash.len() >= MIN_HASH_LEN && !salt.is_empty());
    Ok((parse_rounds_up_to(rounds, max_rounds)?, salt, hash.ok_or(TRUNCATED_ERROR)?))
}

fn salted_digest(
    algorithm: &'static digest::Algorithm,
    salt: Vec<u8>,
    is_salt_first: bool,
    hash: &[u8],
) -> Result<ForeignHash, String> {
    let whole = Output::new(hash).ok().filter(|hash| hash.len() == algorithm.output_len());
    let hash = whole.ok_or(TRUNCATED_ERROR)?;
    Ok(ForeignHash::Digest { algorithm, salt, is_salt_first, hash })
}

fn parse_rounds(text: &str) -> Result<NonZeroU32, String> {
    parse_rounds_up_to(text, MAX_ROUNDS)
}

fn parse_rounds_up_to(text: &str, max: u32) -> Result<NonZeroU32, String> {
    let rounds = text.parse().ok().filter(|rounds: &NonZeroU32| rounds.get() <= max);
    rounds.ok_or_else(|| format!("the number of rounds in the hash must be from 1 to {max}"))
}

pub(in crate::auth) fn decode_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, rest) = text.as_bytes().as_chunks::<2>();
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let bytes = pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?));
    if rest.is_empty() { bytes.collect() } else { None }
}

fn not_a_hash_error(text: &str) -> String {
    let what = if text.starts_with(['"', '\'']) {
        "the hash is in quotes: remove them"
    } else if text.starts_with("\\$") {
        "each `$` of the hash is preceded by a backslash: remove the backslashes"
    } else if text.starts_with("{SHA}") {
        "the hash is unsalted SHA-1 (`htpasswd -s`), which is not secure"
    } else {
        "the text after the name is not a hash"
    };
    what.into()
}

fn unsupported_error(name: &str) -> String {
    let name: String = name.chars().filter(|c| c.is_ascii_alphanumeric() || ":-".contains(*c)).take(20).collect();
    let kind = match &*name {
        "" => return "each `$` of the hash is doubled, as in Docker Compose files: use a single `$`".into(),
        "1" | "apr1" => "MD5, from `htpasswd`",
        "5" | "6" | "y" | "gy" => "as in /etc/shadow",
        "2" | "2x" => "the faulty variant of bcrypt",
        _ => "another kind",
    };
    format!(
        "hashes that begin with `${name}$` ({kind}) are not supported; use argon2id, bcrypt, or hashes of mosquitto or \
         EMQX"
    )
}
