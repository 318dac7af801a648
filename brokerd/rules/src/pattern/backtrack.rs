//! Finds a match and its groups. It tries the branches in the order of the pattern, and each fork once for each position.

use std::ops::Range;

use regex_automata::nfa::thompson::State;
use regex_automata::util::primitives::StateID;

use super::Pattern;
use crate::budget::{BYTES_PER_STEP, Budget};
use crate::error::Result;

const UNSET: usize = usize::MAX;
/// Visiting a state costs as much as reading this many bytes.
const BYTES_PER_STATE: usize = 5;

enum BacktrackStep {
    Try(StateID, usize),
    /// Gives a slot its former position.
    Restore(u32, usize),
}

pub(super) struct Backtracker<'s> {
    pattern: &'s Pattern,
    text: &'s [u8],
    tasks: Vec<BacktrackStep>,
    /// The start and the end of each group.
    slots: Vec<usize>,
    /// The end of the last match, without a line break that `$` has consumed.
    end: usize,
    /// A bit for each fork at each position from `base` on.
    tried: Vec<u64>,
    base: usize,
}

impl<'s> Backtracker<'s> {
    pub(super) const fn new(pattern: &'s Pattern, text: &'s [u8]) -> Self {
        Self { pattern, text, tasks: Vec::new(), slots: Vec::new(), end: 0, tried: Vec::new(), base: 0 }
    }

    pub(super) fn group(&self, group: usize) -> Option<Range<usize>> {
        let (start, end) = (self.slots[group * 2], self.slots[group * 2 + 1]);
        (end != UNSET).then(|| start.min(self.end)..end.min(self.end))
    }

    /// Looks for the leftmost match. `last_empty` is the position of an empty one that must not be found again.
    pub(super) fn find(&mut self, mut start: usize, last_empty: Option<usize>, budget: &mut Budget) -> Result<bool> {
        let Pattern { nfa, first_bytes, forks, .. } = self.pattern;
        budget.charge_elements(nfa.group_info().slot_len())?;
        self.slots.clear();
        self.slots.resize(nfa.group_info().slot_len(), UNSET);
        self.tasks.clear();
        self.tried.clear();
        self.base = start;
        let last = if nfa.is_always_start_anchored() { 0 } else { self.text.len() };
        while start <= last {
            let rest = self.text[start..last].iter().take((1 + budget.steps_left()) * BYTES_PER_STEP);
            let skipped = rest.take_while(|byte| !first_bytes[usize::from(**byte)]).count();
            budget.charge_read(skipped)?;
            start += skipped;
            if (start - self.base) * forks >= self.tried.len() * 64 {
                self.tried.clear();
                self.base = start;
            }
            self.tasks.push(BacktrackStep::Try(nfa.start_anchored(), start));
            while let Some(task) = self.tasks.pop() {
                match task {
                    BacktrackStep::Try(id, at)
                        if self.follow_first_branch(id, at, budget)? && Some(self.end) != last_empty =>
                    {
                        return Ok(true);
                    }
                    BacktrackStep::Try(..) => {}
                    BacktrackStep::Restore(slot, at) => self.slots[slot as usize] = at,
                }
            }
            start += 1;
        }
        Ok(false)
    }

    /// Takes the first branch of each fork, and leaves the others as tasks. Returns whether that leads to a match.
    fn follow_first_branch(&mut self, mut id: StateID, mut at: usize, budget: &mut Budget) -> Result<bool> {
        let (Pattern { nfa, end_marks, .. }, text) = (self.pattern, self.text);
        loop {
            budget.charge_read(BYTES_PER_STATE)?;
            let (next, length) = match nfa.state(id) {
                State::ByteRange { trans } => {
                    (text.get(at).filter(|it| (trans.start..=trans.end).contains(it)).map(|_| trans.next), 1)
                }
                State::Sparse(sparse) => {
                    (budget.charge_read(sparse.transitions.len() / 2).map(|()| sparse.matches(text, at))?, 1)
                }
                State::Dense(dense) => (dense.matches(text, at), 1),
                State::Look { look, next } => {
                    budget.charge_elements(if nfa.look_set_any().contains_word_unicode() { 12 } else { 2 })?;
                    (nfa.look_matcher().matches(*look, text, at).then_some(*next), 0)
                }
                State::Union { alternates } => (self.fork(id, at, alternates, budget)?, 0),
                State::BinaryUnion { alt1, alt2 } => (self.fork(id, at, &[*alt1, *alt2], budget)?, 0),
                State::Capture { next, slot, .. } => {
                    self.tasks.push(BacktrackStep::Restore(
                        slot.as_u32(),
                        std::mem::replace(&mut self.slots[slot.as_usize()], at),
                    ));
                    (Some(*next), 0)
                }
                State::Fail => (None, 0),
                State::Match { .. } => {
                    self.end = end_marks.iter().map(|group| self.slots[group * 2]).fold(at, usize::min);
                    return Ok(true);
                }
            };
            let Some(next) = next else { return Ok(false) };
            (id, at) = (next, at + length);
        }
    }

    #[inline(always)]
    fn fork(&mut self, id: StateID, at: usize, branches: &[StateID], budget: &mut Budget) -> Result<Option<StateID>> {
        let place = (at - self.base) * self.pattern.forks + self.pattern.forks_before[id.as_usize()];
        let (word, bit) = (place / 64, 1 << (place % 64));
        if word >= self.tried.len() {
            budget.charge_elements(word + 1 - self.tried.len())?;
            self.tried.resize(word + 1, 0);
        }
        if self.tried[word] & bit != 0 {
            return Ok(None);
        }
        self.tried[word] |= bit;
        budget.charge_read(branches.len())?;
        self.tasks.extend(branches.iter().skip(1).rev().map(|branch| BacktrackStep::Try(*branch, at)));
        Ok(branches.first().copied())
    }
}
