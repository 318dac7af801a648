//! Lets one entry of a queue stand for many stored messages, so that a long queue takes next to no memory.
//! docs/contributing/decisions/0091-a-queue-keeps-runs-of-stored-messages.md

use std::ops::RangeInclusive;

use super::Segment;
use super::entry::Entry;
use crate::{Qos, Time};

/// The sequence numbers that a counted run can cover.
const SPAN: u64 = 1024;
/// Converting a time to the wall clock and back changes it by less than this many milliseconds.
const CLOCK_TOLERANCE: u64 = 1000;

/// The messages of an entry that has several. The entry has the first number, the sum of the sizes and the first expiry.
#[derive(Debug)]
pub(super) enum Run {
    Counted(Members),
    /// Whatever the store has up to this number. A start has not read it, so its count and its size are estimates.
    Uncounted {
        last: u64,
    },
    /// Each of its numbers counts as a message.
    Segment(Segment),
}

#[derive(Clone, Debug)]
pub(super) struct Members {
    /// The sequence number of the first bit.
    base: u64,
    /// At least one is set.
    bits: [u64; SPAN as usize / 64],
    last_expiry: Option<Time>,
    /// Whether a member may have no expiry.
    has_lasting: bool,
}

impl Members {
    fn of(first: &Entry) -> Self {
        let mut members = Self { base: first.seq, bits: <_>::default(), last_expiry: None, has_lasting: false };
        members.add(first);
        members
    }

    fn add(&mut self, entry: &Entry) {
        let at = entry.seq - self.base;
        self.bits[at as usize / 64] |= 1 << (at % 64);
        self.last_expiry = self.last_expiry.max(entry.expires_at);
        self.has_lasting |= entry.expires_at.is_none();
    }

    /// Returns whether it was a member.
    fn remove(&mut self, seq: u64) -> bool {
        let Some(at) = seq.checked_sub(self.base).filter(|at| *at < SPAN) else { return false };
        let (word, bit) = (&mut self.bits[at as usize / 64], 1 << (at % 64));
        std::mem::replace(word, *word & !bit) & bit != 0
    }

    fn count(&self) -> usize {
        self.bits.iter().map(|word| word.count_ones() as usize).sum()
    }

    fn iter(&self) -> impl Iterator<Item = u64> {
        (0..).zip(self.bits).flat_map(move |(place, word): (u64, u64)| {
            let nonzero = |word: u64| (word != 0).then_some(word);
            let rests = std::iter::successors(nonzero(word), move |rest| nonzero(rest & (rest - 1)));
            rests.map(move |rest| self.base + place * 64 + u64::from(rest.trailing_zeros()))
        })
    }

    fn last(&self) -> u64 {
        let place = self.bits.iter().rposition(|word| *word != 0);
        place.map_or(self.base, |place| self.base + place as u64 * 64 + u64::from(self.bits[place].ilog2()))
    }
}

impl Entry {
    /// The estimate assumes that each number has a message of this size.
    pub(super) fn uncounted(seqs: &RangeInclusive<u64>, size: usize) -> Self {
        let run = Some(Box::new(Run::Uncounted { last: *seqs.end() }));
        let entry = Self { run, ..Self::without_body(*seqs.start(), Qos::AtLeastOnce, 0, None) };
        Self { size: size * entry.count(), ..entry }
    }

    pub(super) fn is_uncounted(&self) -> bool {
        matches!(self.run.as_deref(), Some(Run::Uncounted { .. }))
    }

    /// Whether it is unknown which of its numbers have a message.
    pub(super) fn is_unread(&self) -> bool {
        matches!(self.run.as_deref(), Some(Run::Uncounted { .. } | Run::Segment(_)))
    }

    /// The number of its messages.
    pub(super) fn count(&self) -> usize {
        match self.run.as_deref() {
            None => 1,
            Some(Run::Counted(members)) => members.count(),
            Some(Run::Uncounted { last } | Run::Segment(Segment { last, .. })) => {
                (last - self.seq).min(u32::MAX.into()) as usize + 1
            }
        }
    }

    pub(super) fn last_seq(&self) -> u64 {
        match self.run.as_deref() {
            None => self.seq,
            Some(Run::Counted(members)) => members.last(),
            Some(Run::Uncounted { last } | Run::Segment(Segment { last, .. })) => *last,
        }
    }

    /// The numbers of its messages, as far as they are known.
    pub(super) fn seqs(&self) -> impl Iterator<Item = u64> {
        let members = match self.run.as_deref() {
            Some(Run::Counted(members)) => Some(members),
            Some(Run::Uncounted { .. } | Run::Segment(_)) | None => None,
        };
        self.run.is_none().then_some(self.seq).into_iter().chain(members.into_iter().flat_map(Members::iter))
    }

    /// When all its messages have expired.
    pub(super) fn last_expiry(&self) -> Option<Time> {
        match self.run.as_deref() {
            None => self.expires_at,
            Some(Run::Counted(members)) => members.last_expiry.filter(|_| !members.has_lasting),
            Some(Run::Uncounted { .. } | Run::Segment(_)) => None,
        }
    }

    /// Corrects the expiry that the store has for one of the run's messages, because the wall clock may have jumped since
    /// the write. A time that is evidently wrong becomes the last expiry of the run.
    pub(super) fn plausible_expiry(&self, stored: Time) -> Time {
        let Some(Run::Counted(Members { last_expiry: Some(last), .. })) = self.run.as_deref() else { return stored };
        match self.expires_at {
            Some(first) if stored.after_millis(CLOCK_TOLERANCE) >= first => stored.clamp(first.min(*last), *last),
            _ => *last,
        }
    }

    pub(super) fn shorten_last_expiry(&mut self, millis: u64) {
        if let Some(Run::Counted(members)) = self.run.as_deref_mut() {
            members.last_expiry = members.last_expiry.map(|at| at.before_millis(millis));
        }
    }

    /// Takes in a later message, if only the store has the bodies of both, and they stay within `max_bytes`.
    pub(super) fn absorb(&mut self, next: &Self, max_bytes: usize) -> bool {
        let base = match self.run.as_deref() {
            None => self.seq,
            Some(Run::Counted(members)) => members.base,
            Some(Run::Uncounted { .. } | Run::Segment(_)) => return false,
        };
        let is_near = next.seq.checked_sub(base).is_some_and(|distance| (1..SPAN).contains(&distance));
        let are_stored = self.body.is_none() && next.body.is_none() && next.run.is_none();
        let are_counted_alone = self.holders.is_none() && next.holders.is_none();
        if !is_near || !are_stored || !are_counted_alone || self.size + next.size > max_bytes {
            return false;
        }
        if self.run.is_none() {
            self.run = Some(Box::new(Run::Counted(Members::of(self))));
        }
        if let Some(Run::Counted(members)) = self.run.as_deref_mut() {
            members.add(next);
        }
        self.size += next.size;
        self.expires_at = self.expires_at.into_iter().chain(next.expires_at).min();
        true
    }

    /// Takes one message out of a counted run, unless it is the only one. It gets the average size.
    pub(super) fn take_member(&mut self, seq: u64) -> Option<Self> {
        let (count, expires_at) = (self.count(), self.last_expiry());
        let Some(Run::Counted(members)) = self.run.as_deref_mut() else { return None };
        if count == 1 || !members.remove(seq) {
            return None;
        }
        let size = self.size / count;
        (self.seq, self.size) = (members.iter().next().unwrap_or(seq), self.size - size);
        Some(Self::without_body(seq, self.qos, size, expires_at))
    }

    /// Moves the messages from `seq` on into a new run. `None` unless both parts have messages.
    pub(super) fn split_off(&mut self, seq: u64) -> Option<Self> {
        if seq <= self.seq || seq > self.last_seq() {
            return None;
        }
        let average = self.size / self.count();
        let members = match self.run.as_deref_mut()? {
            Run::Counted(members) => members,
            Run::Uncounted { last } => {
                let rest = Self::uncounted(&(seq..=*last), average);
                *self = Self::uncounted(&(self.seq..=seq - 1), average);
                return Some(rest);
            }
            &mut Run::Segment(whole) => {
                *self = Self::in_segment(Segment { last: seq - 1, ..whole });
                return Some(Self::in_segment(Segment { first: seq, ..whole }));
            }
        };
        let mut rest = members.clone();
        for member in members.clone().iter() {
            if member < seq {
                rest.remove(member)
            } else {
                members.remove(member)
            };
        }
        let (first, size) = (rest.iter().next().unwrap_or(seq), average * rest.count());
        self.size -= size;
        Some(Self {
            run: Some(Box::new(Run::Counted(rest))),
            ..Self::without_body(first, self.qos, size, self.expires_at)
        })
    }
}
