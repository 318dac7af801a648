//! The work that all rules together may do for one message.

use crate::error::{Failure, Result};

pub const MAX_STEPS: usize = 100_000;
const MAX_OUTPUTS: usize = 1000;
const BYTES_OF_STEP: usize = 64;

/// The limits that the configuration of a node sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub max_packet_size: usize,
    pub max_topic_len: usize,
    pub max_topic_levels: usize,
}

/// Those of a node with the default configuration.
impl Default for Limits {
    fn default() -> Self {
        Self { max_packet_size: 1 << 20, max_topic_len: 65_535, max_topic_levels: 128 }
    }
}

pub(crate) struct Budget {
    pub(crate) limits: Limits,
    steps: usize,
    bytes: usize,
    outputs: usize,
    /// How many random values were made.
    draws: u64,
}

impl Budget {
    pub(crate) const fn new(limits: Limits) -> Self {
        Self { limits, steps: 0, bytes: 0, outputs: 0, draws: 0 }
    }

    pub(crate) fn used_steps(&self) -> usize {
        self.steps.min(MAX_STEPS)
    }

    pub(crate) const fn steps_left(&self) -> usize {
        MAX_STEPS.saturating_sub(self.steps)
    }

    #[inline]
    pub(crate) fn step(&mut self, steps: usize) -> Result<()> {
        self.steps = self.steps.saturating_add(steps);
        if self.steps <= MAX_STEPS { Ok(()) } else { Err(exceeded(MAX_STEPS, "steps")) }
    }

    /// Call this before reading so many bytes.
    #[inline]
    pub(crate) fn read(&mut self, bytes: usize) -> Result<()> {
        self.step(Self::steps_for(bytes))
    }

    pub(crate) const fn steps_for(bytes: usize) -> usize {
        bytes / BYTES_OF_STEP
    }

    /// Call this before building so many bytes.
    #[inline]
    pub(crate) fn build(&mut self, bytes: usize) -> Result<()> {
        self.keep(bytes).and_then(|()| self.read(bytes))
    }

    /// The same without steps.
    #[inline]
    pub(crate) fn keep(&mut self, bytes: usize) -> Result<()> {
        let most = self.limits.max_packet_size.saturating_mul(4);
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes <= most { Ok(()) } else { Err(exceeded(most, "bytes (4 times mqtt.max_packet_size)")) }
    }

    /// Call this before copying or comparing so many elements of an array or object.
    #[inline]
    pub(crate) fn visit(&mut self, elements: usize) -> Result<()> {
        self.step(elements / 8)
    }

    pub(crate) fn output(&mut self) -> Result<()> {
        self.outputs += 1;
        if self.outputs <= MAX_OUTPUTS { Ok(()) } else { Err(exceeded(MAX_OUTPUTS, "outputs")) }
    }

    pub(crate) const fn draw(&mut self) -> u64 {
        self.draws += 1;
        self.draws
    }
}

#[cold]
fn exceeded(most: usize, what: &str) -> Failure {
    Failure::new(format!("the rules need more than {most} {what} for this message"))
}
