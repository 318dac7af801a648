//! The key under which an index hashes filters. Nobody outside the process can choose filters with equal hashes.

use std::hash::{BuildHasher, Hasher};

use platform::hash::QualityState;

#[derive(Clone, Debug)]
pub(super) struct HashKey {
    state: QualityState,
    /// The bits of a hash that are used: all of them, except in tests.
    mask: u64,
}

impl HashKey {
    pub(super) fn new(mask: u64) -> Self {
        Self { state: QualityState::default(), mask }
    }

    #[inline]
    pub(super) fn hash(&self, text: &str) -> u64 {
        let mut hasher = self.state.build_hasher();
        hasher.write(text.as_bytes());
        hasher.finish() & self.mask
    }
}
