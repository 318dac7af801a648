//! Passes quickly over a long text, with a DFA that is built on the way. Each search builds its own, so that its steps do
//! not depend on earlier messages.

use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};

use crate::budget::{BYTES_PER_STEP, Budget};
use crate::error::Result;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanResult {
    NoMatch,
    /// The earliest position at which a match ends.
    FirstEnd(usize),
    /// The DFA grows too large, or cannot decide a Unicode word boundary.
    Unknown,
}

pub(super) struct Scan<'s> {
    dfa: &'s DFA,
    cache: Box<Cache>,
    transition_cost: usize,
    transitions_left: usize,
}

impl<'s> Scan<'s> {
    pub(super) fn new(dfa: &'s DFA, budget: &mut Budget) -> Result<Self> {
        let transition_cost = 8 + dfa.get_nfa().states().len() / 4;
        budget.step(4 * transition_cost)?;
        // The other half is for backtracking, which suits some patterns better.
        let transitions_left = budget.steps_left() / 2 / transition_cost;
        Ok(Self { dfa, cache: Box::new(dfa.create_cache()), transition_cost, transitions_left })
    }

    pub(super) fn run(&mut self, text: &[u8], mut at: usize, budget: &mut Budget) -> Result<ScanResult> {
        let (dfa, cache) = (self.dfa, &mut *self.cache);
        let Ok(mut state) = dfa.start_state_forward(cache, &Input::new(text).range(at..)) else {
            return Ok(ScanResult::Unknown);
        };
        while !state.is_tagged() && at < text.len() {
            let (start, mut previous) = (at, state);
            for byte in &text[at..text.len().min(at + 1 + budget.steps_left() * BYTES_PER_STEP)] {
                (previous, state, at) = (state, dfa.next_state_untagged(cache, state, *byte), at + 1);
                if state.is_tagged() {
                    break;
                }
            }
            budget.charge_read(at - start)?;
            if state.is_unknown() && self.transitions_left > 0 {
                self.transitions_left -= 1;
                budget.step(self.transition_cost)?;
                state = dfa.next_state(cache, previous, text[at - 1]).unwrap_or(state);
            }
        }
        Ok(match state {
            // The DFA reports a match one byte late.
            _ if state.is_match() => ScanResult::FirstEnd(at - 1),
            _ if state.is_dead() => ScanResult::NoMatch,
            _ if state.is_tagged() => ScanResult::Unknown,
            _ => match dfa.next_eoi_state(cache, state) {
                Ok(state) if state.is_match() => ScanResult::FirstEnd(at),
                Ok(_) => ScanResult::NoMatch,
                Err(_) => ScanResult::Unknown,
            },
        })
    }
}
