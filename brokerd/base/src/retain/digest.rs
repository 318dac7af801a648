//! How two nodes find out where their sets differ. Topics are distributed to buckets, and each bucket has the sum of
//! the digests of its messages. Deletions do not count. Every version must compute the same.

use super::Stamp;

/// The sums take 32 KiB. With a million retained topics, a bucket has a few hundred of them.
pub const BUCKETS: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digests {
    pub total: u64,
    pub buckets: Vec<u64>,
}

impl Default for Digests {
    fn default() -> Self {
        Self { total: 0, buckets: vec![0; BUCKETS] }
    }
}

impl Digests {
    pub fn add(&mut self, topic: &[u8], digest: u64) {
        self.total = self.total.wrapping_add(digest);
        let sum = &mut self.buckets[bucket(topic)];
        *sum = sum.wrapping_add(digest);
    }

    pub fn subtract(&mut self, topic: &[u8], digest: u64) {
        self.add(topic, digest.wrapping_neg());
    }

    #[must_use]
    pub fn differing(&self, theirs: &[u64]) -> Buckets {
        let mut differing = Buckets::default();
        let pairs = self.buckets.iter().zip(theirs);
        for (bucket, _) in pairs.enumerate().filter(|(_, (own, their))| own != their) {
            differing.insert(bucket);
        }
        differing
    }
}

/// A set of buckets, with one bit for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Buckets(Box<[u8]>);

impl Default for Buckets {
    fn default() -> Self {
        Self(vec![0; BUCKETS / 8].into())
    }
}

impl Buckets {
    #[must_use]
    pub fn all() -> Self {
        Self(vec![0xff; BUCKETS / 8].into())
    }

    /// The transmitted form; `None` if the length is wrong.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        (bytes.len() == BUCKETS / 8).then(|| Self(bytes.into()))
    }

    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    #[must_use]
    pub fn common(&self, other: &Self) -> Self {
        Self(self.0.iter().zip(&other.0).map(|(one, other)| one & other).collect())
    }

    /// Splits the set into parts of `size` buckets.
    #[must_use]
    pub fn parts(&self, size: usize) -> Vec<Self> {
        let mut parts = Vec::new();
        for (at, bucket) in (0..BUCKETS).filter(|bucket| self.0[bucket / 8] & 1 << (bucket % 8) != 0).enumerate() {
            if at % size == 0 {
                parts.push(Self::default());
            }
            parts.iter_mut().next_back().into_iter().for_each(|part| part.insert(bucket));
        }
        parts
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.iter().map(|byte| byte.count_ones() as usize).sum()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn insert(&mut self, bucket: usize) {
        self.0[bucket / 8] |= 1 << (bucket % 8);
    }

    pub fn has(&self, topic: &[u8]) -> bool {
        let bucket = bucket(topic);
        self.0[bucket / 8] & 1 << (bucket % 8) != 0
    }
}

/// FNV-1a, because it is cheap and easy to specify.
fn bucket(topic: &[u8]) -> usize {
    let fold = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = topic.iter().fold(0xcbf2_9ce4_8422_2325, fold);
    usize::try_from((hash ^ hash >> 32) % BUCKETS as u64).unwrap_or(0)
}

/// The contribution of a message to its bucket. Clients choose topics, so finding two that cancel out must be
/// infeasible.
#[must_use]
pub fn digest(topic: &[u8], stamp: Stamp) -> u64 {
    let mut context = aws_lc_rs::digest::Context::new(&aws_lc_rs::digest::SHA256);
    context.update(&stamp.hlc.to_be_bytes());
    context.update(&stamp.node.to_be_bytes());
    context.update(topic);
    u64::from_be_bytes(context.finish().as_ref().first_chunk::<8>().copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_and_digests_are_stable() {
        // Literals, not computed: different values would change the protocol.
        assert_eq!((bucket(b""), bucket(b"a/b"), bucket(b"plant/7/temp")), (4033, 3192, 1456));
        assert_eq!(digest(b"a/b", Stamp { hlc: 1, node: 2 }), 0x6962_55c0_2b5a_06b4);
    }

    #[test]
    fn sums_ignore_order_and_locate_differences() {
        let (mut one, mut other) = (Digests::default(), Digests::default());
        for topic in [b"a", b"b", b"c"] {
            one.add(topic, u64::MAX - 3);
        }
        for topic in [b"c", b"a", b"b"] {
            other.add(topic, u64::MAX - 3);
        }
        assert_eq!(one, other);
        other.subtract(b"b", u64::MAX - 3);
        let differing = one.differing(&other.buckets);
        assert!(differing.len() == 1 && differing.has(b"b") && !differing.has(b"a"));
        assert_eq!(Buckets::from_bytes(differing.as_bytes()), Some(differing));
        assert_eq!((Buckets::from_bytes(&[0; 3]), Buckets::all().len()), (None, BUCKETS));
    }
}
