//! The stored form of a password for SCRAM-SHA-256 (RFC 5802, 7677). With these keys, the node can verify that a client
//! has the password, and prove that it knows the client. They are neither the password nor an equivalent.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;

use super::super::hash::decode;

/// The prefix of the text that `brokerctl` makes of a password. PostgreSQL uses the same format.
const PREFIX: &str = "SCRAM-SHA-256$";
pub(super) const KEY_LEN: usize = 32;
const BAD_FORMAT: &str = "is not `SCRAM-SHA-256$ROUNDS:SALT$KEY:KEY`";

/// `StoredKey` and `ServerKey` of the RFC, with their salt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Keys {
    pub(super) rounds: u32,
    pub(super) salt: Vec<u8>,
    stored: [u8; KEY_LEN],
    server: [u8; KEY_LEN],
}

fn sign(key: &[u8], message: &[u8]) -> [u8; KEY_LEN] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message);
    tag.as_ref().first_chunk().copied().unwrap_or_default()
}

impl Keys {
    /// Keys that no password matches.
    pub(super) const fn decoy(rounds: u32, salt: Vec<u8>) -> Self {
        Self { rounds, salt, stored: [0; KEY_LEN], server: [0; KEY_LEN] }
    }

    /// `None` if the text is another kind of hash. Errors never contain the text.
    pub(super) fn parse(text: &str) -> Option<Result<Self, String>> {
        let (head, keys) = text.strip_prefix(PREFIX)?.split_once('$').unwrap_or_default();
        let parts = head.split_once(':').zip(keys.split_once(':'));
        let read = |((rounds, salt), (stored, server)): ((&str, &str), (&str, &str))| {
            let ((salt, stored), (_, server)) = (decode(salt, stored).ok()?, decode(salt, server).ok()?);
            let (stored, server) = (stored.try_into().ok()?, server.try_into().ok()?);
            Some(Self { rounds: rounds.parse().ok()?, salt, stored, server })
        };
        Some(parts.and_then(read).ok_or_else(|| BAD_FORMAT.to_owned()))
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        [&self.rounds.to_be_bytes()[..], &self.stored, &self.server, &self.salt].concat()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (rounds, rest) = bytes.split_first_chunk()?;
        let (stored, rest) = rest.split_first_chunk()?;
        let (server, salt) = rest.split_first_chunk()?;
        Some(Self { rounds: u32::from_be_bytes(*rounds), salt: salt.to_vec(), stored: *stored, server: *server })
    }

    /// The server signature, if the client's proof is correct. Compares in constant time.
    pub(super) fn verify_proof(&self, message: &[u8], proof: &[u8; KEY_LEN]) -> Option<[u8; KEY_LEN]> {
        let mut client = sign(&self.stored, message);
        client.iter_mut().zip(proof).for_each(|(byte, proof)| *byte ^= proof);
        let found = digest(&SHA256, &client);
        let differ = found.as_ref().iter().zip(&self.stored).fold(0, |differ, (a, b)| differ | (a ^ b));
        let answer = sign(&self.server, message);
        (differ == 0).then_some(answer)
    }
}
