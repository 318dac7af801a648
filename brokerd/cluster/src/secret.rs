//! Keys derived from the cluster secrets. One secret is in use. Others are accepted while the operator replaces
//! secrets. Never stores, prints or sends a secret.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::{hkdf, hmac};

/// Identifies a cluster secret in datagrams and for people. Reveals no more about the secret than a sealed datagram
/// does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId(pub [u8; 4]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", u32::from_be_bytes(self.0))
    }
}

/// One key for each purpose, so that no use weakens another.
#[derive(Clone)]
pub struct Keys {
    id: KeyId,
    gossip: hkdf::Prk,
    peer_proof: hmac::Key,
}

impl Keys {
    /// A different secret or cluster name gives different keys.
    #[must_use]
    pub fn derive(secret: &str, cluster: &str) -> Self {
        let root = hkdf::Salt::new(hkdf::HKDF_SHA256, cluster.as_bytes()).extract(secret.as_bytes());
        let [a, b, c, d, ..] = expand(&root, b"brokerd key id 1");
        Self {
            id: KeyId([a, b, c, d]),
            gossip: hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, &expand(&root, b"brokerd gossip 1")),
            peer_proof: hmac::Key::new(hmac::HMAC_SHA256, &expand(&root, b"brokerd peer proof 1")),
        }
    }

    #[must_use]
    pub const fn id(&self) -> KeyId {
        self.id
    }

    /// The key that proves on a peer link that this node has the secret.
    #[must_use]
    pub(crate) const fn peer_proof(&self) -> &hmac::Key {
        &self.peer_proof
    }

    /// The root of the keys for gossip sessions.
    pub(super) const fn gossip(&self) -> &hkdf::Prk {
        &self.gossip
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(..)")
    }
}

/// The keys of the secret in use, and those of further accepted secrets. Prints as key ids, the one in use first.
#[derive(Clone, Debug)]
pub struct Ring {
    current: Keys,
    accepted: Arc<[Keys]>,
}

impl Ring {
    /// Derives all keys. The configuration limits their number.
    #[must_use]
    pub fn derive<'a>(secret: &str, accepted: impl IntoIterator<Item = &'a str>, cluster: &str) -> Self {
        let accepted = accepted.into_iter().map(|secret| Keys::derive(secret, cluster)).collect();
        Self { current: Keys::derive(secret, cluster), accepted }
    }

    #[must_use]
    pub const fn current(&self) -> &Keys {
        &self.current
    }

    /// All accepted keys, the current ones first.
    pub fn iter(&self) -> impl Iterator<Item = &Keys> {
        std::iter::once(&self.current).chain(self.accepted.iter())
    }

    #[must_use]
    pub fn find(&self, id: KeyId) -> Option<&Keys> {
        self.iter().find(|keys| keys.id == id)
    }
}

impl fmt::Display for Ring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.current.id)?;
        self.accepted.iter().try_for_each(|keys| write!(f, ",{}", keys.id))
    }
}

fn expand(root: &hkdf::Prk, purpose: &[u8]) -> [u8; 32] {
    let mut key = [0; 32];
    let filled = root.expand(&[purpose], hkdf::HKDF_SHA256).and_then(|okm| okm.fill(&mut key));
    // HKDF-SHA256 gives up to 8,160 bytes (RFC 5869, 2.3). A key of zeros must never be returned.
    assert!(filled.is_ok(), "32 bytes are within the limit of HKDF");
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proof(secret: &str, cluster: &str) -> Vec<u8> {
        hmac::sign(Keys::derive(secret, cluster).peer_proof(), b"x").as_ref().to_vec()
    }

    #[test]
    fn keys_differ_by_secret_and_cluster() {
        assert_eq!(proof("a secret of sixteen", "one"), proof("a secret of sixteen", "one"));
        assert_ne!(proof("a secret of sixteen", "one"), proof("a secret of seventeen", "one"));
        assert_ne!(proof("a secret of sixteen", "one"), proof("a secret of sixteen", "two"));
        let id = |secret, cluster| Keys::derive(secret, cluster).id();
        assert_eq!(id("a secret of sixteen", "one"), id("a secret of sixteen", "one"));
        assert_ne!(id("a secret of sixteen", "one"), id("a secret of seventeen", "one"));
        assert_ne!(id("a secret of sixteen", "one"), id("a secret of sixteen", "two"));
    }

    #[test]
    fn ring_prints_only_key_ids() {
        let ring = Ring::derive("a secret of sixteen", ["a secret of seventeen"], "one");
        let [current, accepted] = ["a secret of sixteen", "a secret of seventeen"].map(|s| Keys::derive(s, "one").id());
        assert_eq!(ring.to_string(), format!("{current},{accepted}"));
        assert!(ring.find(accepted).is_some() && ring.find(KeyId([0; 4])).is_none());
        assert_eq!(format!("{:?}", ring.current()), "Keys(..)");
    }
}
