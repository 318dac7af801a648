//! The work that a rule may do for one message, and how all rules for a message share its budget.

use crate::error::{Failure, Result};

/// The limit for one rule.
pub const MAX_STEPS: usize = 100_000;
/// The limit for all rules of a message together. The other clients of the worker wait meanwhile.
const MAX_MESSAGE_STEPS: usize = 180_000;
/// A separate limit for each message, for the values that are queued with outputs. Exceeding it loses no output.
const MAX_SAVED_VALUE_STEPS: usize = 30_000;
/// See [`Budget::enlarge`].
const ENLARGEMENT: usize = 3;
/// Includes the routing, which the worker does later.
pub(crate) const STEPS_PER_OUTPUT: usize = 16;
pub(crate) const STEPS_PER_FAILURE: usize = 16;
pub(crate) const BYTES_PER_STEP: usize = 64;

/// The limits that the configuration of a node sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub max_packet_size: usize,
    pub max_topic_len: usize,
    pub max_topic_levels: usize,
}

/// The limits of the default configuration.
impl Default for Limits {
    fn default() -> Self {
        Self { max_packet_size: 1 << 20, max_topic_len: 65_535, max_topic_levels: 128 }
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Cost {
    /// Counted in bytes read, so that fractions of a step add up.
    work: usize,
    /// The bytes that are allocated.
    bytes: usize,
}

impl Cost {
    pub(crate) const fn new(steps: usize, packets: usize, limits: Limits) -> Self {
        Self { work: steps * BYTES_PER_STEP, bytes: limits.max_packet_size.saturating_mul(packets) }
    }

    pub(crate) const fn message_limit(limits: Limits) -> Self {
        Self::new(MAX_MESSAGE_STEPS, 8, limits)
    }

    pub(crate) const fn saved_values_limit(limits: Limits) -> Self {
        Self::new(MAX_SAVED_VALUE_STEPS, 4, limits)
    }

    pub(crate) const fn steps(self) -> usize {
        self.work / BYTES_PER_STEP
    }

    fn combine(self, other: Self, join: impl Fn(usize, usize) -> usize) -> Self {
        Self { work: join(self.work, other.work), bytes: join(self.bytes, other.bytes) }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        self.combine(other, usize::saturating_add)
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        self.combine(other, usize::saturating_sub)
    }

    /// Half of the budget is reserved in equal shares, so that expensive rules cannot starve later ones. Returns the
    /// shares of `later` rules out of `all`.
    pub(crate) fn reserved_for_later(self, later: usize, all: usize) -> Self {
        self.combine(self, |whole, _| if later == 0 { 0 } else { whole / 2 / all * later })
    }
}

pub(crate) struct Budget {
    pub(crate) limits: Limits,
    allowed: Cost,
    used: Cost,
    /// By which `allowed` exceeds the rule's share of the message's budget.
    factor: usize,
    /// What remains of the message's budget for [`Self::run_on_side_budget`].
    pub(crate) side_budget: Cost,
    /// How many random values were generated for the message.
    pub(crate) random_count: u64,
}

impl Budget {
    /// The budget of a rule that runs alone.
    pub(crate) const fn new(limits: Limits) -> Self {
        Self {
            limits,
            allowed: Cost::new(MAX_STEPS, 4, limits),
            used: Cost { work: 0, bytes: 0 },
            factor: 1,
            side_budget: Cost::saved_values_limit(limits),
            random_count: 0,
        }
    }

    pub(crate) fn with_share(share: Cost, limits: Limits, random_count: u64) -> Self {
        let alone = Self::new(limits);
        Self { allowed: alone.allowed.combine(share, usize::min), random_count, ..alone }
    }

    /// Runs work on the side budget, so that it costs the rule nothing.
    pub(crate) fn run_on_side_budget<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Option<T> {
        let mut part =
            (self.side_budget.work > 0).then(|| Self::with_share(self.side_budget, self.limits, self.random_count))?;
        let result = work(&mut part);
        self.side_budget = self.side_budget.minus(part.used());
        result.ok()
    }

    /// Runs work that the rule can do without. It may allocate `bytes`, and use an eighth of the remaining budget.
    pub(crate) fn run_optional<T>(&mut self, bytes: usize, work: impl FnOnce(&mut Self) -> Result<T>) -> Option<T> {
        let wanted = Cost { work: bytes.saturating_mul(8), bytes };
        let share = self.allowed.minus(self.used).combine(wanted, |left, wanted| wanted.min(left / 8));
        let mut part = Self::with_share(share, self.limits, self.random_count);
        let result = work(&mut part);
        self.used = self.used.plus(part.used());
        result.ok()
    }

    /// For a rule that decodes a Sparkplug message, because an edge node cannot split its birth. The later rules keep
    /// their shares.
    pub(crate) fn enlarge(&mut self) {
        if self.factor == 1 {
            self.factor = ENLARGEMENT;
            self.allowed = self.allowed.combine(self.allowed, |share, _| share.saturating_mul(ENLARGEMENT));
        }
    }

    pub(crate) fn used(&self) -> Cost {
        self.used.combine(self.allowed, |used, allowed| used.min(allowed / self.factor))
    }

    pub(crate) fn steps_left(&self) -> usize {
        self.allowed.minus(self.used).steps()
    }

    pub(crate) const fn is_exceeded(&self) -> bool {
        self.used.work > self.allowed.work
    }

    #[inline]
    pub(crate) fn step(&mut self, steps: usize) -> Result<()> {
        self.charge_read(steps.saturating_mul(BYTES_PER_STEP))
    }

    /// Charges for reading. Call this before reading the bytes.
    #[inline]
    pub(crate) fn charge_read(&mut self, bytes: usize) -> Result<()> {
        self.used.work = self.used.work.saturating_add(bytes);
        if self.is_exceeded() { Err(exceeded(self.allowed.steps(), "steps")) } else { Ok(()) }
    }

    /// Charges extra for bytes that are handled one by one.
    pub(crate) fn charge_scan(&mut self, bytes: usize) -> Result<()> {
        self.charge_read(bytes.saturating_mul(2))
    }

    /// Charges for an allocation, before it happens. An oversized request leaves steps for the other rows.
    #[inline]
    pub(crate) fn allocate(&mut self, bytes: usize) -> Result<()> {
        let kept = self.reserve_memory(bytes);
        let read = self.charge_read(if kept.is_ok() { bytes } else { bytes.min(self.limits.max_packet_size) });
        kept.and(read)
    }

    /// Charges only for memory, without steps.
    #[inline]
    pub(crate) fn reserve_memory(&mut self, bytes: usize) -> Result<()> {
        if bytes > self.allowed.bytes - self.used.bytes {
            return Err(exceeded(self.allowed.bytes, "bytes (a multiple of mqtt.max_packet_size)"));
        }
        self.used.bytes += bytes;
        Ok(())
    }

    /// Charges for copying or comparing elements of an array or object. Call this beforehand.
    #[inline]
    pub(crate) fn charge_elements(&mut self, elements: usize) -> Result<()> {
        self.charge_read(elements.saturating_mul(8))
    }

    /// Charges for searching `entries` entries for a key. Call this beforehand.
    #[inline]
    pub(crate) fn charge_lookup(&mut self, key: &[u8], entries: usize) -> Result<()> {
        self.charge_elements(entries.saturating_mul(1 + key.len() / BYTES_PER_STEP))
    }

    /// Checks UTF-8, and charges for the bytes if they are invalid. The caller charges for valid text.
    #[inline]
    pub(crate) fn utf8<'t>(&mut self, bytes: &'t [u8]) -> Result<&'t str> {
        crate::value::utf8(bytes).or_else(|failure| self.charge_read(bytes.len()).and(Err(failure)))
    }

    pub(crate) const fn next_random_index(&mut self) -> u64 {
        self.random_count += 1;
        self.random_count
    }
}

#[cold]
fn exceeded(most: usize, what: &str) -> Failure {
    Failure::new(format!("the rule needs more than its {most} {what} for this message"))
}
