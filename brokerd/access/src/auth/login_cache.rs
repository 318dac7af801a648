//! Caches correct passwords, so that a reconnect storm does not cost one hash per client. The key is a keyed digest of
//! user, password and stored hash, so an entry becomes invalid when any of them changes. An entry can have a value.

use aws_lc_rs::{hmac, rand};
use brokerd_base::metrics::Counter;
use hashbrown::HashMap;
use parking_lot::Mutex;

pub(super) type CacheTag = [u8; 32];

/// The cache has two halves. When the younger half is full, the older one is dropped. Entries in use move to the
/// younger half.
pub(super) struct LoginCache<T = ()> {
    /// Random, unless a previous process left its key.
    key: hmac::Key,
    halves: Mutex<Generations<T>>,
    half_capacity: usize,
    /// How many entries a value counts as.
    weight: fn(&T) -> usize,
}

struct Generations<T> {
    young: HashMap<CacheTag, T>,
    young_weight: usize,
    old: HashMap<CacheTag, T>,
}

impl LoginCache {
    pub(super) fn contains(&self, tag: &CacheTag) -> bool {
        self.get(tag).is_some()
    }

    pub(super) fn add(&self, tag: CacheTag) {
        self.put(tag, ());
    }
}

impl<T: Clone> LoginCache<T> {
    /// Keeps at most `size` entries. `None` if the system gives no random key.
    pub(super) fn new(size: usize) -> Option<Self> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &rand::SystemRandom::new()).ok()?;
        Some(Self::from_hmac_key(key, size))
    }

    pub(super) fn with_key(key: &[u8], size: usize) -> Self {
        Self::from_hmac_key(hmac::Key::new(hmac::HMAC_SHA256, key), size)
    }

    fn from_hmac_key(key: hmac::Key, size: usize) -> Self {
        let halves = Mutex::new(Generations { young: HashMap::new(), young_weight: 0, old: HashMap::new() });
        Self { key, halves, half_capacity: size.div_ceil(2), weight: |_| 1 }
    }

    pub(super) fn with_weigher(self, weight: fn(&T) -> usize) -> Self {
        Self { weight, ..self }
    }

    pub(super) fn tag(&self, user: &str, password: &[u8], hash: &str) -> CacheTag {
        let mut digest = hmac::Context::with_key(&self.key);
        for part in [user.as_bytes(), password, hash.as_bytes()] {
            digest.update(&(part.len() as u64).to_be_bytes()); // so that `a`, `bc` differs from `ab`, `c`
            digest.update(part);
        }
        let mut tag = CacheTag::default();
        tag.copy_from_slice(digest.sign().as_ref());
        tag
    }

    /// A hash of the name that attackers cannot predict.
    pub(super) fn keyed_hash(&self, name: &str) -> u64 {
        let digest = hmac::sign(&self.key, name.as_bytes());
        digest.as_ref().iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    pub(super) fn get(&self, tag: &CacheTag) -> Option<T> {
        let mut halves = self.halves.lock();
        if let Some(young) = halves.young.get(tag) {
            return Some(young.clone());
        }
        let old = halves.old.remove(tag)?;
        self.insert(&mut halves, *tag, old.clone());
        Some(old)
    }

    pub(super) fn put(&self, tag: CacheTag, beside: T) {
        self.insert(&mut self.halves.lock(), tag, beside);
    }

    pub(super) fn remove(&self, tag: &CacheTag) {
        let mut halves = self.halves.lock();
        halves.young_weight -= halves.young.remove(tag).as_ref().map_or(0, self.weight);
        halves.old.remove(tag);
    }

    fn insert(&self, halves: &mut Generations<T>, tag: CacheTag, beside: T) {
        if self.half_capacity == 0 {
            return;
        }
        if halves.young_weight >= self.half_capacity {
            Counter::AuthCacheEvicted.count_in_process(halves.old.len() as u64);
            (halves.old, halves.young_weight) = (std::mem::take(&mut halves.young), 0);
        }
        halves.young_weight += (self.weight)(&beside);
        halves.young_weight -= halves.young.insert(tag, beside).as_ref().map_or(0, self.weight);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]

    use super::*;

    #[test]
    fn entry_depends_on_user_password_and_hash() {
        let recent = LoginCache::new(10).unwrap();
        recent.add(recent.tag("ann", b"right", "h1"));
        assert!(recent.contains(&recent.tag("ann", b"right", "h1")));
        for (user, password, hash) in
            [("bob", "right", "h1"), ("ann", "wrong", "h1"), ("ann", "right", "h2"), ("an", "nright", "h1")]
        {
            assert!(!recent.contains(&recent.tag(user, password.as_bytes(), hash)), "{user} {password} {hash}");
        }
    }

    #[test]
    fn no_two_processes_share_a_key() {
        let (one, other) = (<LoginCache>::new(1).unwrap(), <LoginCache>::new(1).unwrap());
        assert_ne!(one.tag("ann", b"right", "h"), other.tag("ann", b"right", "h"));
    }

    #[test]
    fn bounded_cache_keeps_used_entries() {
        let recent = LoginCache::new(100).unwrap();
        let used = recent.tag("used", b"", "");
        recent.add(used);
        for n in 0..10_000_u32 {
            recent.add(recent.tag("other", &n.to_be_bytes(), ""));
            assert!(recent.contains(&used), "lost after {n} others");
            let halves = recent.halves.lock();
            assert!(halves.young.len() + halves.old.len() <= 100);
        }
    }

    #[test]
    fn entry_weight_counts_toward_capacity() {
        let recent = LoginCache::new(100).unwrap().with_weigher(|weight| *weight);
        for n in [0, 1, 2, 3, 4, 4, 4, 5] {
            recent.put([n; 32], 25);
        }
        assert_eq!([1, 2].map(|n| recent.get(&[n; 32])), [None, Some(25)]);
    }

    #[test]
    fn a_size_of_0_remembers_nothing() {
        let recent = LoginCache::new(0).unwrap();
        let tag = recent.tag("ann", b"right", "h");
        recent.add(tag);
        assert!(!recent.contains(&tag));
    }
}
