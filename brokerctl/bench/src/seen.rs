//! A bitmap of the messages that arrived from one publisher. Detects duplicates, late and lost messages exactly, among
//! the last four million.

use std::collections::VecDeque;

/// Each word covers 64 messages.
const MAX_BITMAP_WORDS: usize = 1 << 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct SeenSequences {
    /// The sequence number of the first bit.
    base: u64,
    words: VecDeque<u64>,
    /// One above the highest number so far.
    next: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    InOrder,
    /// A higher number arrived before.
    Late,
    /// The same number arrived before, or the number is older than the bitmap.
    Duplicate,
}

impl SeenSequences {
    pub(crate) fn record(&mut self, number: u32) -> Arrival {
        let number = u64::from(number);
        let Some(offset) = number.checked_sub(self.base) else {
            return Arrival::Duplicate;
        };
        if offset >= 64 * MAX_BITMAP_WORDS as u64 + self.words.len() as u64 * 64 {
            // The number is too far ahead for the bitmap: start a new one.
            self.words.clear();
            self.base = number / 64 * 64;
        }
        let offset = number - self.base;
        let (word, bit) = ((offset / 64) as usize, 1 << (offset % 64));
        while self.words.len() <= word {
            self.words.push_back(0);
        }
        if self.words[word] & bit != 0 {
            return Arrival::Duplicate;
        }
        self.words[word] |= bit;
        let is_late = number < self.next;
        self.next = self.next.max(number + 1);
        while self.words.front() == Some(&u64::MAX) || self.words.len() > MAX_BITMAP_WORDS {
            self.words.pop_front();
            self.base += 64;
        }
        if is_late { Arrival::Late } else { Arrival::InOrder }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_late_and_duplicate_numbers() {
        let mut seen = SeenSequences::default();
        for number in 0..1000 {
            assert_eq!(seen.record(number), Arrival::InOrder);
        }
        assert_eq!(seen.record(1001), Arrival::InOrder);
        assert_eq!(seen.record(1000), Arrival::Late);
        for number in [3, 999, 1000, 1001] {
            assert_eq!(seen.record(number), Arrival::Duplicate, "{number}");
        }
    }

    #[test]
    fn unfilled_gap_keeps_memory_bounded() {
        let mut seen = SeenSequences::default();
        for number in 1..8_000_000 {
            seen.record(number);
        }
        assert!(seen.words.len() <= MAX_BITMAP_WORDS);
        assert_eq!(seen.record(7_999_999), Arrival::Duplicate);
    }
}
