//! Short-lived links for a single login. `brokerctl dashboard` prints them for users who may administer the node
//! anyway.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;

const TTL_MS: u64 = 60_000;
/// Limit for unused links. The oldest one is removed.
const MAX_LINKS: usize = 16;

/// The unused links.
#[derive(Default)]
pub(super) struct LoginLinks(Mutex<Vec<Link>>);

struct Link {
    hash: Vec<u8>,
    until: u64,
    /// What `Tokens::log_in` gets.
    who: String,
}

pub(super) fn hash_secret(secret: &str) -> Vec<u8> {
    digest(&SHA256, secret.as_bytes()).as_ref().to_vec()
}

impl LoginLinks {
    /// Creates a secret. `None` if the system has no random numbers.
    pub(super) fn create(&self, who: String, now: u64) -> Option<String> {
        let mut bytes = [0; 32];
        SystemRandom::new().fill(&mut bytes).ok()?;
        let secret = URL_SAFE_NO_PAD.encode(bytes);
        let mut open = self.0.lock();
        open.retain(|link| now < link.until);
        if open.len() == MAX_LINKS {
            open.remove(0);
        }
        open.push(Link { hash: hash_secret(&secret), until: now + TTL_MS, who });
        Some(secret)
    }

    /// Uses a link. Returns whom it logs in, if it was valid.
    pub(super) fn redeem(&self, secret: &str, now: u64) -> Option<String> {
        let (proof, mut open) = (hash_secret(secret), self.0.lock());
        let found = open.iter().position(|link| link.hash == proof && now < link.until);
        found.map(|at| open.remove(at).who)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn link_works_once_within_a_minute() {
        let links = LoginLinks::default();
        let create = || links.create("ann".into(), 0).unwrap();
        let works = |secret: &str, now| links.redeem(secret, now).is_some_and(|who| who == "ann");
        let [first, second] = [create(), create()];
        assert!(!works("", 1) && !works(&first[1..], 1));
        assert!(works(&first, TTL_MS - 1) && !works(&first, TTL_MS - 1));
        assert!(!works(&second, TTL_MS));
        for _ in 0..2 * MAX_LINKS {
            create();
        }
        assert_eq!(links.0.lock().len(), MAX_LINKS);
    }
}
