//! Hash maps with random seeds. In the simulator, the seeds and so the order of iteration are the same in each run.

use std::hash::BuildHasher;

use foldhash::{SharedSeed, fast, quality};

use crate::simulation;

pub type HashMap<K, V> = hashbrown::HashMap<K, V, RandomState>;
pub type HashSet<T> = hashbrown::HashSet<T, RandomState>;

/// For hash tables.
#[derive(Clone, Debug)]
pub struct RandomState(fast::SeedableRandomState);

/// For fingerprints, in which every bit counts.
#[derive(Clone, Debug)]
pub struct QualityState(quality::SeedableRandomState);

impl Default for RandomState {
    fn default() -> Self {
        Self(match simulation::with(|machine| machine.random()) {
            Some(seed) => fast::SeedableRandomState::with_seed(seed, SharedSeed::global_fixed()),
            None => fast::SeedableRandomState::random(),
        })
    }
}

impl Default for QualityState {
    fn default() -> Self {
        Self(match simulation::with(|machine| machine.random()) {
            Some(seed) => quality::SeedableRandomState::with_seed(seed, SharedSeed::global_fixed()),
            None => quality::SeedableRandomState::random(),
        })
    }
}

impl BuildHasher for RandomState {
    type Hasher = fast::FoldHasher<'static>;

    #[inline(always)]
    fn build_hasher(&self) -> Self::Hasher {
        self.0.build_hasher()
    }
}

impl BuildHasher for QualityState {
    type Hasher = quality::FoldHasher<'static>;

    #[inline(always)]
    fn build_hasher(&self) -> Self::Hasher {
        self.0.build_hasher()
    }
}
