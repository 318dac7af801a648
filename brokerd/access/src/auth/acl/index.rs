//! Finds the first of many patterns that matches a topic or filter, without trying the others.

use std::hash::BuildHasher;

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::pattern::Pattern;

/// Further levels are not indexed, which limits the recursion.
const MAX_DEPTH: usize = 32;

/// The number of a rule, and of a pattern within it.
pub(in crate::auth) type PatternPosition = (u32, u32);

/// A trie of patterns. It only selects candidates, so it treats a placeholder as `+` and compares hashes of levels.
#[derive(Debug)]
pub(in crate::auth) struct Index {
    /// Whether overlapping a filter counts as a match. Otherwise a pattern must cover the filter.
    finds_overlaps: bool,
    nodes: Vec<Node>,
    edges: HashMap<(u32, u64), u32>,
}

/// The lists of a node are in rule order.
#[derive(Debug, Default)]
struct Node {
    /// The first pattern at or below this node.
    first: PatternPosition,
    /// The patterns that end here, with or without `#`.
    positions: SmallVec<PatternPosition, 2>,
    children: SmallVec<u32, 4>,
}

impl Index {
    pub(in crate::auth) fn new(finds_overlaps: bool) -> Self {
        Self { finds_overlaps, nodes: vec![Node::default()], edges: HashMap::new() }
    }

    /// Patterns must be added in rule order.
    pub(in crate::auth) fn add(&mut self, place: PatternPosition, pattern: &Pattern) {
        let mut at = 0;
        for level in pattern.index_levels().take(MAX_DEPTH) {
            let (edge, nodes) = (self.edge(at, level), &mut self.nodes);
            at = *self.edges.entry(edge).or_insert_with(|| {
                let child = nodes.len() as u32;
                nodes[at as usize].children.push(child);
                nodes.push(Node { first: place, ..Node::default() });
                child
            });
        }
        self.nodes[at as usize].positions.push(place);
    }

    fn edge(&self, parent: u32, level: &str) -> (u32, u64) {
        (parent, self.edges.hasher().hash_one(level))
    }

    /// Updates `best` if an earlier pattern satisfies `fits`.
    pub(in crate::auth) fn find(
        &self,
        asked: &str,
        best: &mut Option<PatternPosition>,
        fits: &dyn Fn(PatternPosition) -> bool,
    ) {
        self.find_below(0, Some(asked), best, fits);
    }

    fn find_below(
        &self,
        at: u32,
        asked: Option<&str>,
        best: &mut Option<PatternPosition>,
        fits: &dyn Fn(PatternPosition) -> bool,
    ) {
        let node = &self.nodes[at as usize];
        let mut earlier = node.positions.iter().copied().take_while(|place| best.is_none_or(|best| *place < best));
        *best = earlier.find(|place| fits(*place)).or(*best);
        let Some(asked) = asked.filter(|_| !node.children.is_empty()) else { return };
        let (level, rest) = asked.split_once('/').map_or((asked, None), |(level, rest)| (level, Some(rest)));
        if self.finds_overlaps && matches!(level, "+" | "#") {
            for child in &node.children {
                if best.is_some_and(|best| best < self.nodes[*child as usize].first) {
                    break;
                }
                self.find_below(*child, if level == "#" { Some(level) } else { rest }, best, fits);
            }
            return;
        }
        for level in Some(level).filter(|level| *level != "+").into_iter().chain(["+"]) {
            if let Some(child) = self.edges.get(&self.edge(at, level)) {
                self.find_below(*child, rest, best, fits);
            }
        }
    }
}
