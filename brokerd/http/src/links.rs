//! Short-lived links for a single login. `brokerctl dashboard` prints them for users who may administer the node
//! anyway.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};

const LIFE: u64 = 60_000;
/// Limit for unused links. The oldest one is removed.
const LIMIT: usize = 16;

/// Hashes and expiry times of unused links.
#[derive(Default)]
pub(super) struct Links(Mutex<Vec<(Vec<u8>, u64)>>);

fn proof(secret: &str) -> Vec<u8> {
    digest(&SHA256, secret.as_bytes()).as_ref().to_vec()
}

impl Links {
    /// Creates a secret. `None` if the system has no random numbers.
    pub(super) fn make(&self, now: u64) -> Option<String> {
        let mut bytes = [0; 32];
        SystemRandom::new().fill(&mut bytes).ok()?;
        let secret = URL_SAFE_NO_PAD.encode(bytes);
        let mut open = self.0.lock();
        open.retain(|(_, until)| now < *until);
        if open.len() == LIMIT {
            open.remove(0);
        }
        open.push((proof(&secret), now + LIFE));
        Some(secret)
    }

    /// Uses a link. Returns whether it was valid.
    pub(super) fn open(&self, secret: &str, now: u64) -> bool {
        let (proof, mut open) = (proof(secret), self.0.lock());
        let found = open.iter().position(|(known, until)| *known == proof && now < *until);
        found.map(|at| open.remove(at)).is_some()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn a_link_opens_once_and_within_a_minute() {
        let links = Links::default();
        let [first, second] = [links.make(0).unwrap(), links.make(0).unwrap()];
        assert!(!links.open("", 1) && !links.open(&first[1..], 1));
        assert!(links.open(&first, LIFE - 1) && !links.open(&first, LIFE - 1));
        assert!(!links.open(&second, LIFE));
        for _ in 0..2 * LIMIT {
            links.make(0).unwrap();
        }
        assert_eq!(links.0.lock().len(), LIMIT);
    }
}
