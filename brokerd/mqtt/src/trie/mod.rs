//! A map from topic filters to values that finds all filters for a topic. It never recurses, so filters may have any
//! depth. The caller must validate filters.
//!
//! The map is a radix tree over levels. A filter that shares no further level with others is a *leaf*. It takes an
//! entry and an edge, whatever its depth. A *node* exists only where filters branch, so there are fewer nodes than
//! filters. Entries are stored in chunks. The edges of all nodes share one hash table with the key (node, next level).

mod edit;
mod level;
mod matching;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;

use foldhash::quality::RandomState;
use level::{begins_with, first_level};

use crate::chunks::Chunks;
use crate::hash_index::HashIndex;

const ROOT: u32 = 0;
const NONE: u32 = u32::MAX;
/// Set if a child is a node, clear if it is a leaf. The other 31 bits are its position in `nodes` or `entries`. They
/// suffice, because so many filters would take 200 GB.
const NODE_BIT: u32 = 1 << 31;
/// Set in `Entry::parent` if the filter ends at that node.
const TERMINAL_BIT: u32 = 1 << 31;

/// A map from topic filters to values.
#[derive(Debug)]
pub struct Trie<V> {
    entries: Chunks<Entry<V>>,
    nodes: Vec<Node>,
    /// The first unused node. Unused nodes form a list through `parent`.
    free_list: u32,
    /// Children by (parent, first level of their label), without those under `+` and `#`.
    edges: HashIndex,
    hasher: RandomState,
}

#[derive(Debug)]
struct Entry<V> {
    filter: Arc<str>,
    /// The parent node, or with [`TERMINAL_BIT`] the node at which the filter ends.
    parent: u32,
    /// The hash of the edge. It is stored so that a growing table need not read any text.
    hash: u32,
    value: V,
}

#[derive(Debug)]
struct Node {
    /// One or more levels between the parent and this node, joined by `/`.
    label: Box<str>,
    parent: u32,
    hash: u32,
    /// The byte offset at which the rest of a filter begins, after this node's label.
    depth: u32,
    /// The entry whose filter ends here.
    terminal: u32,
    plus_child: u32,
    multi_child: u32,
    /// The number of children, including those under `+` and `#`.
    children: u32,
    /// The exclusive or of all children. If only one is left, this is that child.
    child_xor: u32,
}

impl Node {
    fn new(label: Box<str>, depth: u32) -> Self {
        Self {
            label,
            parent: ROOT,
            hash: 0,
            depth,
            terminal: NONE,
            plus_child: NONE,
            multi_child: NONE,
            children: 0,
            child_xor: 0,
        }
    }
}

impl<V> Default for Trie<V> {
    fn default() -> Self {
        Self {
            entries: Chunks::default(),
            nodes: vec![Node::new("".into(), 0)],
            free_list: NONE,
            edges: HashIndex::default(),
            hasher: RandomState::default(),
        }
    }
}

impl<V> Trie<V> {
    /// The number of filters.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no filters.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The value of a filter.
    #[must_use]
    pub fn get(&self, filter: &str) -> Option<&V> {
        self.find(filter).map(|id| &self.entries[id as usize].value)
    }

    /// A mutable reference to the value of a filter.
    pub fn get_mut(&mut self, filter: &str) -> Option<&mut V> {
        self.find(filter).map(|id| &mut self.entries[id as usize].value)
    }

    /// Sets the value of a filter and returns the old value. Shares the text of the filter.
    pub fn insert(&mut self, filter: &Arc<str>, value: V) -> Option<V> {
        if let Some(known) = self.get_mut(filter) {
            return Some(std::mem::replace(known, value));
        }
        self.find_or_insert(filter, || value);
        None
    }

    /// Returns the value of a filter. Creates it with `make` if necessary.
    pub fn get_or_insert_with(&mut self, filter: &Arc<str>, make: impl FnOnce() -> V) -> &mut V {
        let id = self.find_or_insert(filter, make);
        &mut self.entries[id as usize].value
    }

    /// Removes a filter and returns its value.
    pub fn remove(&mut self, filter: &str) -> Option<V> {
        let id = self.find(filter)?;
        let parent = self.entries[id as usize].parent;
        if parent & TERMINAL_BIT == 0 {
            self.unlink(parent, id);
        } else {
            self.nodes[(parent & !TERMINAL_BIT) as usize].terminal = NONE;
        }
        self.collapse(parent & !TERMINAL_BIT);
        let value = self.take_entry(id);
        self.shrink();
        value
    }

    /// The filter at a position below [`Trie::len`]. A removal moves only the last filter, to the free position. So an
    /// iteration from the end to the start finds all filters that stay, even if others change meanwhile.
    #[must_use]
    pub fn at(&self, position: usize) -> Option<(&Arc<str>, &V)> {
        self.entries.get(position).map(|entry| (&entry.filter, &entry.value))
    }

    /// Like [`Trie::at`], with a mutable value.
    pub fn at_mut(&mut self, position: usize) -> Option<(&Arc<str>, &mut V)> {
        self.entries.get_mut(position).map(|entry| (&entry.filter, &mut entry.value))
    }

    fn find(&self, filter: &str) -> Option<u32> {
        let (mut node, mut at) = (ROOT, 0);
        loop {
            let Some(rest) = filter.get(at..) else {
                return Some(self.nodes[node as usize].terminal).filter(|own| *own != NONE);
            };
            let child = self.child(node, first_level(rest))?;
            if child & NODE_BIT == 0 {
                return (self.entries[child as usize].filter.get(at..) == Some(rest)).then_some(child);
            }
            node = child & !NODE_BIT;
            if !begins_with(rest, &self.nodes[node as usize].label) {
                return None;
            }
            at = self.nodes[node as usize].depth as usize;
        }
    }

    fn child(&self, node: u32, level: &str) -> Option<u32> {
        let place = &self.nodes[node as usize];
        match level {
            "+" => Some(place.plus_child).filter(|child| *child != NONE),
            "#" => Some(place.multi_child).filter(|child| *child != NONE),
            _ => self.edges.find(self.hash(node, level), |child| self.is_child_at(child, node, level)),
        }
    }

    fn is_child_at(&self, child: u32, node: u32, level: &str) -> bool {
        if child & NODE_BIT != 0 {
            let place = &self.nodes[(child & !NODE_BIT) as usize];
            return place.parent == node && begins_with(&place.label, level);
        }
        let entry = &self.entries[child as usize];
        entry.parent == node && begins_with(&entry.filter[self.nodes[node as usize].depth as usize..], level)
    }

    fn hash(&self, node: u32, level: &str) -> u32 {
        let mut hasher = self.hasher.build_hasher();
        hasher.write_u32(node);
        hasher.write(level.as_bytes());
        // Both halves of a `quality` hash are evenly distributed, so the low half suffices.
        hasher.finish() as u32
    }
}
