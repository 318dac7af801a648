//! Short-lived links for a single login. `brokerctl dashboard` prints them for users who may administer the node
//! anyway.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};

const TTL_MS: u64 = 60_000;
/// Limit for unused links. The oldest one is removed.
const MAX_LINKS: usize = 16;

/// Hashes and expiry times of unused links.
#[derive(Default)]
pub(super) struct LoginLinks(Mutex<Vec<(Vec<u8>, u64)>>);

pub(super) fn hash_secret(secret: &str) -> Vec<u8> {
    digest(&SHA256, secret.as_bytes()).as_ref().to_vec()
}

impl LoginLinks {
    /// Creates a secret. `None` if the system has no random numbers.
    pub(super) fn create(&self, now: u64) -> Option<String> {
        let mut bytes = [0; 32];
        SystemRandom::new().fill(&mut bytes).ok()?;
        let secret = URL_SAFE_NO_PAD.encode(bytes);
        let mut open = self.0.lock();
        open.retain(|(_, until)| now < *until);
        if open.len() == MAX_LINKS {
            open.remove(0);
        }
        open.push((hash_secret(&secret), now + TTL_MS));
        Some(secret)
    }

    /// Uses a link. Returns whether it was valid.
    pub(super) fn redeem(&self, secret: &str, now: u64) -> bool {
        let (proof, mut open) = (hash_secret(secret), self.0.lock());
        let found = open.iter().position(|(known, until)| *known == proof && now < *until);
        found.map(|at| open.remove(at)).is_some()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn link_works_once_within_a_minute() {
        let links = LoginLinks::default();
        let [first, second] = [links.create(0).unwrap(), links.create(0).unwrap()];
        assert!(!links.redeem("", 1) && !links.redeem(&first[1..], 1));
        assert!(links.redeem(&first, TTL_MS - 1) && !links.redeem(&first, TTL_MS - 1));
        assert!(!links.redeem(&second, TTL_MS));
        for _ in 0..2 * MAX_LINKS {
            links.create(0).unwrap();
        }
        assert_eq!(links.0.lock().len(), MAX_LINKS);
    }
}
