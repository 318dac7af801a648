//! A password as an external database stores it. The format may be weaker than the broker's own files accept.

use std::sync::Arc;

use aws_lc_rs::digest;
use brokerd_config::{HashDigest, PasswordHash};
use md5::{Digest, Md5};

use crate::auth::hash::{Hash, decode_hex};

pub(super) enum StoredPassword {
    /// The user has no password, so none matches.
    Locked,
    Fast(FastHash),
    /// A text for [`Hash`]. It must be verified on the password threads.
    Slow(Arc<str>),
}

#[derive(Default)]
pub(super) struct FastHash {
    /// `None` for a plain password.
    digest: Option<HashDigest>,
    salt_prefix: Vec<u8>,
    salt_suffix: Vec<u8>,
    expected: Vec<u8>,
}

impl StoredPassword {
    /// An error never contains the hash.
    pub(super) fn new(format: PasswordHash, hash: &[u8], salt: &[u8]) -> Result<Self, String> {
        // Django marks a user without a usable password with `!`.
        if hash.is_empty() || format == PasswordHash::Auto && hash.starts_with(b"!") {
            return Ok(Self::Locked);
        }
        let wrong = |why: String| format!("a stored password does not have the format of `password_hash`: {why}");
        let text = String::from_utf8_lossy(hash);
        let (digest, before, after) = match format {
            PasswordHash::Plain => {
                return Ok(Self::Fast(FastHash { expected: hash.to_vec(), ..FastHash::default() }));
            }
            PasswordHash::Auto => return Self::parse_slow_hash(&text).map_err(wrong),
            PasswordHash::Pbkdf2(digest, rounds) => {
                let name = match digest {
                    HashDigest::Md5 => "md5",
                    HashDigest::Sha1 => "sha1",
                    HashDigest::Sha256 => "sha256",
                    HashDigest::Sha512 => "sha512",
                };
                let salt: String = salt.iter().map(|byte| format!("{byte:02x}")).collect();
                return Self::parse_slow_hash(&format!("$pbkdf2:{name}:{rounds}:hex${salt}${text}")).map_err(wrong);
            }
            PasswordHash::Unsalted(digest) => (digest, &[][..], &[][..]),
            PasswordHash::SaltFirst(digest) => (digest, salt, &[][..]),
            PasswordHash::SaltLast(digest) => (digest, &[][..], salt),
        };
        let length = hash_of(digest, &[]).len();
        let expected = decode_hex(&text).filter(|bytes| bytes.len() == length);
        let expected = expected.ok_or_else(|| wrong(format!("expected {} hexadecimal digits", 2 * length)))?;
        Ok(Self::Fast(FastHash {
            digest: Some(digest),
            salt_prefix: before.to_vec(),
            salt_suffix: after.to_vec(),
            expected,
        }))
    }

    fn parse_slow_hash(text: &str) -> Result<Self, String> {
        // The reason could quote the beginning of a plain password.
        let why = |_| "it is no complete hash of a supported kind and cost".to_owned();
        Hash::parse(text).map(|_| Self::Slow(text.into())).map_err(why)
    }
}

impl FastHash {
    pub(super) fn verify(&self, password: &[u8]) -> bool {
        let given = [&self.salt_prefix, password, &self.salt_suffix].concat();
        let given = self.digest.map_or_else(|| given.clone(), |digest| hash_of(digest, &given));
        // The time of this comparison says nothing about the stored value.
        hash_of(HashDigest::Sha256, &given) == hash_of(HashDigest::Sha256, &self.expected)
    }
}

fn hash_of(kind: HashDigest, bytes: &[u8]) -> Vec<u8> {
    let algorithm = match kind {
        HashDigest::Md5 => return Md5::digest(bytes).to_vec(),
        HashDigest::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        HashDigest::Sha256 => &digest::SHA256,
        HashDigest::Sha512 => &digest::SHA512,
    };
    digest::digest(algorithm, bytes).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn verify(format: PasswordHash, hash: &str, salt: &str, password: &str) -> bool {
        match StoredPassword::new(format, hash.as_bytes(), salt.as_bytes()).unwrap() {
            StoredPassword::Locked => false,
            StoredPassword::Fast(quick) => quick.verify(password.as_bytes()),
            StoredPassword::Slow(text) => Hash::parse(&text).unwrap().verify(password.as_bytes(), &mut Vec::new()),
        }
    }

    /// The digests are those of `abc` in RFC 1321 and FIPS 180. The next one is from RFC 6070, and the rest from Python.
    #[test]
    fn each_format_accepts_only_its_password() {
        use HashDigest::{Md5, Sha1, Sha256};
        let sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        for (format, hash, salt, password) in [
            (PasswordHash::Plain, "abc", "unused", "abc"),
            (PasswordHash::Unsalted(Md5), "900150983CD24FB0D6963F7D28E17F72", "unused", "abc"),
            (PasswordHash::SaltFirst(Sha1), "a9993e364706816aba3e25717850c26c9cd0d89d", "a", "bc"),
            (PasswordHash::SaltLast(Sha256), sha256, "c", "ab"),
            (PasswordHash::SaltLast(Sha256), sha256, "", "abc"),
            (PasswordHash::Pbkdf2(Sha1, 2), "ea6c014dc72d6f8ccd1ed92ace1d41f0d8de8957", "salt", "password"),
            (
                PasswordHash::Auto,
                "PBKDF2$sha512$100$saltsalt$z/wBTu5hYqqJiOYGiBJF8lRR4EmjaXZfBi6Mv8AxXgg=",
                "",
                "right",
            ),
            (
                PasswordHash::Auto,
                "pbkdf2_sha256$100$saltsalt$EcRqwGOBGHYpTXz9HPAr5H+/9dC4I8TOuUTPyZrPSWw=",
                "",
                "right",
            ),
        ] {
            assert!(verify(format, hash, salt, password), "{format:?}");
            assert!(!verify(format, hash, salt, "other") && !verify(format, hash, salt, ""), "{format:?}");
            assert!(!verify(format, "", salt, ""), "{format:?}");
        }
    }

    #[test]
    fn unusable_password_of_django_matches_nothing() {
        assert!(!verify(PasswordHash::Auto, "!abc", "", "!abc") && verify(PasswordHash::Plain, "!abc", "", "!abc"));
    }

    #[test]
    fn error_does_not_quote_the_stored_password() {
        for format in [PasswordHash::Auto, PasswordHash::Unsalted(HashDigest::Md5)] {
            let why = StoredPassword::new(format, b"$hunter2$", b"").err().unwrap();
            assert!(why.contains("password_hash") && !why.contains("hunter"), "{why}");
        }
    }
}
