//! Generated secrets. They are so long that a fast digest protects them well enough.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::credential::Kind;
use super::orders::NewCredential;

const ID_LEN: usize = 8;
const RANDOM_BYTES: usize = 32;
/// The characters after the dot: 32 bytes in base64 without padding.
const ENCODED_LEN: usize = 43;

/// A new secret. It is shown once, and never stored.
pub struct Secret {
    pub id: String,
    /// The password for the client: the id, a dot, and 256 random bits.
    pub text: String,
    digest: Vec<u8>,
}

impl Secret {
    /// `None` if the system gives no random numbers.
    #[must_use]
    pub fn generate() -> Option<Self> {
        let mut random = [0; RANDOM_BYTES];
        SystemRandom::new().fill(&mut random).ok()?;
        let id = new_id()?;
        let text = format!("{id}.{}", URL_SAFE_NO_PAD.encode(random));
        let digest = hash_secret(text.as_bytes());
        Some(Self { id, text, digest })
    }

    #[must_use]
    pub fn credential(&self) -> NewCredential {
        NewCredential {
            id: self.id.clone(),
            kind: Kind::Secret,
            check: self.digest.clone(),
            ..NewCredential::default()
        }
    }
}

/// The id of a new credential, with 40 random bits. `None` if the system gives no random numbers.
#[must_use]
pub fn new_id() -> Option<String> {
    const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let mut random = [0; ID_LEN];
    SystemRandom::new().fill(&mut random).ok()?;
    Some(random.iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)])).collect())
}

pub(super) fn hash_secret(password: &[u8]) -> Vec<u8> {
    digest(&SHA256, password).as_ref().to_vec()
}

/// The id at the start of a password, if the password has the form of a secret.
#[must_use]
pub fn secret_id(password: &[u8]) -> Option<&str> {
    let (id, rest) = password.split_at_checked(ID_LEN)?;
    let is_one = rest.len() == ENCODED_LEN + 1 && rest[0] == b'.' && id.iter().all(u8::is_ascii_alphanumeric);
    std::str::from_utf8(id).ok().filter(|_| is_one)
}

/// Compares a password with a stored digest, in constant time.
pub(super) fn verify_secret(kept: &[u8], password: &[u8]) -> bool {
    let given = hash_secret(password);
    kept.len() == given.len() && kept.iter().zip(&given).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn secret_has_its_id_and_matches_its_digest() {
        let (one, other) = (Secret::generate().unwrap(), Secret::generate().unwrap());
        assert_eq!(secret_id(one.text.as_bytes()), Some(&*one.id));
        assert!(verify_secret(&one.digest, one.text.as_bytes()));
        assert!(!verify_secret(&one.digest, other.text.as_bytes()) && !verify_secret(&[], one.text.as_bytes()));
        assert_ne!(one.text, other.text);
    }

    #[test]
    fn ordinary_password_has_no_secret_id() {
        for password in
            ["", "hunter2", "correct.horse", "abcdefgh.", "abcdefgh.short", &"é".repeat(26), &"x".repeat(52)]
        {
            assert_eq!(secret_id(password.as_bytes()), None, "{password}");
        }
    }
}
