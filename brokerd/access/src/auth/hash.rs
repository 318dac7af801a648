//! Stored password hashes: argon2id from `brokerctl passwd`, and those of [other brokers](foreign). Limits the cost of
//! one check.

mod foreign;
#[cfg(test)]
mod tests;

use argon2::password_hash::phc::{Output, PasswordHash};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use foreign::ForeignHash;
pub(super) use foreign::decode_hex;

/// The maximum memory for one check, in KiB. The pool uses up to `auth.hash_threads` times as much.
const MAX_MEMORY: u32 = 1 << 20;
const MAX_PASSES: u32 = 64;
const MAX_LANES: u32 = 16;
/// In bytes. A wrong password may match a shorter hash.
const MIN_HASH_LEN: usize = 16;

/// Argon2 writes no padding, but mosquitto does.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
const TRUNCATED_ERROR: &str = "the hash has no salt, or is truncated";

pub(super) enum Hash {
    Argon2id { argon2: Argon2<'static>, salt: Vec<u8>, hash: Output },
    Foreign(ForeignHash),
}

impl Hash {
    /// Errors never contain the text, because it may be a plain-text password.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.starts_with("$argon2id$") { parse_argon2id(text) } else { ForeignHash::parse(text).map(Self::Foreign) }
    }

    /// Compares in constant time. `memory` grows to the size that the hash needs.
    pub(super) fn verify(&self, password: &[u8], memory: &mut Vec<Block>) -> bool {
        match self {
            Self::Argon2id { argon2, salt, hash } => {
                let mut computed = [0; Output::MAX_LENGTH];
                let computed = &mut computed[..hash.len()];
                memory.resize(memory.len().max(argon2.params().block_count()), Block::new());
                let is_computed = argon2.hash_password_into_with_memory(password, salt, computed, memory).is_ok();
                is_computed && Output::new(computed).is_ok_and(|computed| computed == *hash)
            }
            Self::Foreign(hash) => hash.verify(password),
        }
    }
}

/// False if `text` is not a valid hash.
pub(super) fn verify(text: &str, password: &[u8], memory: &mut Vec<Block>) -> bool {
    Hash::parse(text).is_ok_and(|hash| hash.verify(password, memory))
}

/// Parses `$argon2id$v=19$m=..,t=..,p=..$salt$hash`. The crate reads salts of up to 48 bytes, but mosquitto's have 64.
fn parse_argon2id(text: &str) -> Result<Hash, String> {
    let unreadable = |_| "the hash has invalid argon2id parameters".to_owned();
    let (head, hash) = text.rsplit_once('$').ok_or(TRUNCATED_ERROR)?;
    let (head, salt) = head.rsplit_once('$').ok_or(TRUNCATED_ERROR)?;
    if salt.contains('=') {
        return Err(TRUNCATED_ERROR.into());
    }
    let head = PasswordHash::new(head).map_err(|_| "the hash has invalid argon2id parameters")?;
    if head.version != Some(Version::V0x13 as u32) {
        return Err("the hash is not argon2 version 19".into());
    }
    let params = Params::try_from(&head).map_err(unreadable)?;
    if params.m_cost() > MAX_MEMORY || params.t_cost() > MAX_PASSES || params.p_cost() > MAX_LANES {
        return Err(format!(
            "the hash is more expensive than the maximum, m={MAX_MEMORY},t={MAX_PASSES},p={MAX_LANES}"
        ));
    }
    let (salt, hash) = decode(salt, hash)?;
    let hash = Output::new(&hash).map_err(|_| "the hash is too long")?;
    if salt.len() < argon2::MIN_SALT_LEN {
        return Err(TRUNCATED_ERROR.into());
    }
    Ok(Hash::Argon2id { argon2: Argon2::new(Algorithm::Argon2id, Version::V0x13, params), salt, hash })
}

pub(super) fn decode(salt: &str, hash: &str) -> Result<(Vec<u8>, Vec<u8>), String> {
    let part = |text: &str| BASE64.decode(text).ok();
    let (salt, hash) = part(salt).zip(part(hash)).ok_or("the hash contains invalid characters")?;
    let is_whole = !salt.is_empty() && hash.len() >= MIN_HASH_LEN;
    if is_whole { Ok((salt, hash)) } else { Err(TRUNCATED_ERROR.into()) }
}
