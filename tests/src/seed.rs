//! Random numbers that can be repeated with a printed seed.

use std::time::{SystemTime, UNIX_EPOCH};

/// A small generator (splitmix64). Good enough for tests, but not for secrets.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// Takes the seed from `BROKERD_TEST_SEED`, which `tests/run` sets. Under plain `cargo test`, chooses a new one.
    /// Prints it, so that a failure can be repeated.
    #[must_use]
    pub fn from_env(subject: &str) -> Self {
        let chosen = std::env::var("BROKERD_TEST_SEED").ok();
        let chosen =
            chosen.map(|text| text.parse().unwrap_or_else(|_| panic!("BROKERD_TEST_SEED={text} is no number")));
        let seed = chosen.unwrap_or_else(|| {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            now.as_nanos() as u64
        });
        println!("{subject}: repeat with BROKERD_TEST_SEED={seed}");
        Self(seed)
    }

    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The seed, as long as nothing has been drawn.
    #[must_use]
    pub const fn seed(&self) -> u64 {
        self.0
    }

    /// A separate generator for a task that runs concurrently.
    #[must_use]
    pub const fn fork(&mut self) -> Self {
        Self(self.next())
    }

    pub const fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub const fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound as u64) as usize
    }

    pub fn pick<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[self.below(of.len())]
    }

    pub fn bytes(&mut self, len: usize) -> Vec<u8> {
        (0..len).map(|_| self.next() as u8).collect()
    }

    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last + 1));
        }
    }
}
