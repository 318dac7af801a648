//! Regular expressions whose searches count their steps. A search of the crate `regex` cannot be interrupted, and can take
//! seconds. So that crate's automata are run here, byte by byte.

mod backtrack;
mod scan;
mod syntax;

use std::error::Error;
use std::ops::Range;

use regex_automata::PatternID;
use regex_automata::hybrid::dfa::DFA;
use regex_automata::nfa::thompson::{NFA, State};

use self::backtrack::Backtracker;
use self::scan::{Scan, ScanResult};
use crate::budget::Budget;
use crate::error::Result;

const MAX_NFA_SIZE: usize = 1 << 20;
/// For a shorter text, a DFA takes longer to build than it saves.
const MIN_DFA_TEXT_LEN: usize = 1024;

#[derive(Debug)]
pub(crate) struct Pattern {
    nfa: NFA,
    dfa: Option<DFA>,
    /// The groups that the user has written, beginning with the whole match, and those of [`syntax::END_GROUP_PREFIX`].
    groups: Vec<usize>,
    end_marks: Vec<usize>,
    /// The bytes at which a match can begin, and those that it can contain.
    first_bytes: [bool; 256],
    all_bytes: [bool; 256],
    /// For each state, the number of forks before it.
    forks_before: Vec<usize>,
    forks: usize,
}

impl Pattern {
    /// As in EMQX, a pattern matches bytes, unless it needs Unicode.
    pub(crate) fn compile(pattern: &str) -> Result<Self, String> {
        let pattern = syntax::translate(pattern);
        let nfa = build_nfa(&pattern, false).or_else(|_| build_nfa(&pattern, true))?;
        let dfa = DFA::builder().configure(DFA::config().unicode_word_boundary(true)).build_from_nfa(nfa.clone()).ok();
        let names: Vec<_> = nfa.group_info().pattern_names(PatternID::ZERO).collect();
        let (end_marks, groups) =
            (0..names.len()).partition(|at| names[*at].is_some_and(|it| it.starts_with(syntax::END_GROUP_PREFIX)));
        let (mut forks_before, mut forks) = (Vec::new(), 0);
        for state in nfa.states() {
            forks_before.push(forks);
            forks += usize::from(matches!(state, State::Union { .. } | State::BinaryUnion { .. }));
        }
        let (first_bytes, all_bytes) = (reachable_bytes(&nfa, true), reachable_bytes(&nfa, false));
        Ok(Self { nfa, dfa, groups, end_marks, first_bytes, all_bytes, forks_before, forks })
    }

    pub(crate) fn search<'s>(&'s self, text: &'s [u8], budget: &mut Budget) -> Result<Search<'s>> {
        budget.step(2)?;
        let scan = self
            .dfa
            .as_ref()
            .filter(|_| text.len() >= MIN_DFA_TEXT_LEN)
            .map(|dfa| Scan::new(dfa, budget))
            .transpose()?;
        Ok(Search { pattern: self, text, scan, backtracker: Backtracker::new(self, text), last: None })
    }
}

fn build_nfa(pattern: &str, is_unicode: bool) -> Result<NFA, String> {
    let built = NFA::compiler()
        .syntax(regex_automata::util::syntax::Config::new().unicode(is_unicode).utf8(false))
        .configure(NFA::config().utf8(false).nfa_size_limit(Some(MAX_NFA_SIZE)))
        .build(pattern);
    built.map_err(|error| {
        let text = error
            .source()
            .map_or_else(|| format!("it exceeds the size limit of {MAX_NFA_SIZE} bytes"), |it| it.to_string());
        let reason = text.lines().last().unwrap_or_default().trim_start_matches("error: ").trim_end_matches('.');
        format!("the pattern is refused: {reason}. Write it in the syntax of Rust's crate regex")
    })
}

fn reachable_bytes(nfa: &NFA, only_first: bool) -> [bool; 256] {
    let (mut bytes, mut seen, mut open) = ([false; 256], vec![false; nfa.states().len()], vec![nfa.start_anchored()]);
    while let Some(id) = open.pop() {
        let mut transitions = &[][..];
        match nfa.state(id) {
            _ if std::mem::replace(&mut seen[id.as_usize()], true) => {}
            State::ByteRange { trans } => transitions = std::slice::from_ref(trans),
            State::Sparse(sparse) => transitions = &sparse.transitions,
            State::Look { next, .. } | State::Capture { next, .. } => open.push(*next),
            State::Union { alternates } => open.extend(alternates),
            State::BinaryUnion { alt1, alt2 } => open.extend([alt1, alt2]),
            State::Match { .. } if only_first => return [true; 256],
            State::Dense(_) => return [true; 256],
            State::Match { .. } | State::Fail => {}
        }
        for transition in transitions {
            bytes[transition.start.into()..=transition.end.into()].fill(true);
            open.extend((!only_first).then_some(transition.next));
        }
    }
    bytes
}

/// The matches of a pattern in one text.
pub(crate) struct Search<'s> {
    pattern: &'s Pattern,
    text: &'s [u8],
    scan: Option<Scan<'s>>,
    backtracker: Backtracker<'s>,
    last: Option<Range<usize>>,
}

impl Search<'_> {
    pub(crate) fn has_match(mut self, budget: &mut Budget) -> Result<bool> {
        match self.scan(0, budget)? {
            ScanResult::Unknown => self.backtracker.find(0, None, budget),
            scanned => Ok(scanned != ScanResult::NoMatch),
        }
    }

    pub(crate) fn next(&mut self, budget: &mut Budget) -> Result<Option<Range<usize>>> {
        let mut from = self.last.as_ref().map_or(0, |last| last.end);
        let last_empty = self.last.take().filter(Range::is_empty).map(|last| last.end);
        match self.scan(from, budget)? {
            ScanResult::NoMatch => return Ok(None),
            // No match ends earlier, so none begins before a byte that it cannot contain.
            ScanResult::FirstEnd(end) => {
                let barrier = self.text[from..end].iter().rposition(|byte| !self.pattern.all_bytes[usize::from(*byte)]);
                from += barrier.map_or(0, |at| at + 1);
            }
            ScanResult::Unknown => {}
        }
        self.last = if self.backtracker.find(from, last_empty, budget)? { self.group(0) } else { None };
        Ok(self.last.clone())
    }

    fn scan(&mut self, from: usize, budget: &mut Budget) -> Result<ScanResult> {
        let scanned = self.scan.as_mut().map_or(Ok(ScanResult::Unknown), |scan| scan.run(self.text, from, budget))?;
        if scanned == ScanResult::Unknown {
            self.scan = None;
        }
        Ok(scanned)
    }

    /// The range of a group in the last match. `None` if the group did not participate.
    pub(crate) fn group(&self, number: usize) -> Option<Range<usize>> {
        self.backtracker.group(*self.pattern.groups.get(number)?)
    }

    /// The number of the last group that participated in the last match.
    pub(crate) fn last_group(&self) -> usize {
        (0..self.pattern.groups.len()).rfind(|number| self.group(*number).is_some()).unwrap_or(0)
    }
}
