//! Insertion into the tree, and removal from it.

use std::sync::Arc;

use super::level::{common_levels, first_level};
use super::{Entry, NODE_BIT, NONE, Node, ROOT, TERMINAL_BIT, Trie};
use crate::chunks::Chunks;

impl<V> Trie<V> {
    /// Returns the entry of a filter. Creates it with the value from `make` if necessary.
    pub(super) fn find_or_insert(&mut self, filter: &Arc<str>, make: impl FnOnce() -> V) -> u32 {
        let (mut node, mut at) = (ROOT, 0);
        loop {
            let Some(rest) = filter.get(at..) else {
                let terminal = self.nodes[node as usize].terminal;
                if terminal != NONE {
                    return terminal;
                }
                let id = self.push(filter, node | TERMINAL_BIT, make);
                self.nodes[node as usize].terminal = id;
                return id;
            };
            let Some(child) = self.child(node, first_level(rest)) else {
                let id = self.push(filter, node, make);
                self.link(node, id);
                return id;
            };
            let label = self.label(child, at);
            let common = common_levels(label, rest);
            if child & NODE_BIT == 0 {
                if common == label.len() && common == rest.len() {
                    return child;
                }
                node = self.split(node, child, common);
            } else if common == label.len() {
                node = child & !NODE_BIT;
            } else {
                node = self.split(node, child, common);
            }
            at = self.nodes[node as usize].depth as usize;
        }
    }

    /// The levels that a child adds to its parent, whose depth is `at`.
    fn label(&self, child: u32, at: usize) -> &str {
        if child & NODE_BIT == 0 {
            &self.entries[child as usize].filter[at..]
        } else {
            &self.nodes[(child & !NODE_BIT) as usize].label
        }
    }

    fn push(&mut self, filter: &Arc<str>, parent: u32, make: impl FnOnce() -> V) -> u32 {
        let entry = Entry { filter: Arc::clone(filter), parent, hash: 0, value: make() };
        self.entries.push(entry) as u32
    }

    /// Inserts a node between `parent` and `child`, at byte `common` of the child's label.
    fn split(&mut self, parent: u32, child: u32, common: usize) -> u32 {
        let at = self.nodes[parent as usize].depth as usize;
        let label = self.label(child, at);
        let rest = label.get(common + 1..).map(Box::<str>::from);
        let new = Node::new(label[..common].into(), (at + common + 1) as u32);
        let node = self.add_node(new);
        self.replace(parent, child, node | NODE_BIT);
        match rest {
            None => {
                // Only a leaf can end here. A node is split only if its label is longer than the common part.
                self.nodes[node as usize].terminal = child;
                self.entries[child as usize].parent = node | TERMINAL_BIT;
            }
            Some(rest) => {
                if child & NODE_BIT != 0 {
                    self.nodes[(child & !NODE_BIT) as usize].label = rest;
                }
                self.link(node, child);
            }
        }
        node
    }

    /// Removes a node that no longer branches. Call this after removing a child or the node's own entry.
    pub(super) fn collapse(&mut self, node: u32) {
        let place = &self.nodes[node as usize];
        if node == ROOT || place.children + u32::from(place.terminal != NONE) > 1 {
            return;
        }
        let (parent, own) = (place.parent, place.terminal);
        let successor = if own == NONE { place.child_xor } else { own };
        if own == NONE {
            self.unlink(node, successor);
        }
        self.replace(parent, node | NODE_BIT, successor);
        let label = std::mem::take(&mut self.nodes[node as usize].label);
        if successor & NODE_BIT != 0 {
            let place = &mut self.nodes[(successor & !NODE_BIT) as usize];
            place.label = [&*label, &*place.label].join("/").into();
        }
        self.nodes[node as usize].parent = self.free_list;
        self.free_list = node;
    }

    fn link(&mut self, node: u32, child: u32) {
        let at = self.nodes[node as usize].depth as usize;
        let level = first_level(self.label(child, at));
        let wild = match level {
            "+" => Some(true),
            "#" => Some(false),
            _ => None,
        };
        let hash = if wild.is_none() { self.hash(node, level) } else { 0 };
        self.set_parent(child, node, hash);
        let place = &mut self.nodes[node as usize];
        place.children += 1;
        place.child_xor ^= child;
        match wild {
            Some(true) => place.plus_child = child,
            Some(false) => place.multi_child = child,
            None => {
                let Self { edges, entries, nodes, .. } = self;
                edges.insert(hash, child, |child| hash_of(entries, nodes, child));
            }
        }
    }

    pub(super) fn unlink(&mut self, node: u32, child: u32) {
        let place = &mut self.nodes[node as usize];
        place.children -= 1;
        place.child_xor ^= child;
        if place.plus_child == child {
            place.plus_child = NONE;
        } else if place.multi_child == child {
            place.multi_child = NONE;
        } else {
            let Self { edges, entries, nodes, .. } = self;
            edges.remove(hash_of(entries, nodes, child), child, |child| hash_of(entries, nodes, child));
        }
    }

    /// Replaces `old` by `new` under `node`. Both labels begin with the same level.
    fn replace(&mut self, node: u32, old: u32, new: u32) {
        let hash = hash_of(&self.entries, &self.nodes, old);
        self.set_parent(new, node, hash);
        self.relink(node, hash, old, new);
    }

    fn relink(&mut self, node: u32, hash: u32, old: u32, new: u32) {
        let place = &mut self.nodes[node as usize];
        place.child_xor ^= old ^ new;
        if place.plus_child == old {
            place.plus_child = new;
        } else if place.multi_child == old {
            place.multi_child = new;
        } else {
            self.edges.relocate(hash, old, new);
        }
    }

    fn set_parent(&mut self, child: u32, parent: u32, hash: u32) {
        if child & NODE_BIT == 0 {
            let entry = &mut self.entries[child as usize];
            (entry.parent, entry.hash) = (parent, hash);
        } else {
            let place = &mut self.nodes[(child & !NODE_BIT) as usize];
            (place.parent, place.hash) = (parent, hash);
        }
    }

    fn add_node(&mut self, node: Node) -> u32 {
        if self.free_list == NONE {
            self.nodes.push(node);
            return self.nodes.len() as u32 - 1;
        }
        let id = self.free_list;
        self.free_list = self.nodes[id as usize].parent;
        self.nodes[id as usize] = node;
        id
    }

    /// Removes an entry that is no longer linked, and moves the last entry to its position.
    pub(super) fn take_entry(&mut self, id: u32) -> Option<V> {
        let removed = self.entries.swap_remove(id as usize)?;
        let last = self.entries.len() as u32;
        if id != last {
            let Entry { parent, hash, .. } = self.entries[id as usize];
            if parent & TERMINAL_BIT == 0 {
                self.relink(parent, hash, last, id);
            } else {
                self.nodes[(parent & !TERMINAL_BIT) as usize].terminal = id;
            }
        }
        Some(removed.value)
    }

    /// Frees unused nodes. The cost is lower than that of the removals since the last call. But it blocks all matching,
    /// so it waits until few filters are left.
    pub(super) fn shrink(&mut self) {
        if self.nodes.len() > 8 * self.entries.len() + 64 {
            self.rebuild();
        }
    }

    /// Rebuilds all nodes. They cannot move, because children refer to them by position. Entries keep their positions.
    fn rebuild(&mut self) {
        let entries = std::mem::take(&mut self.entries);
        let hasher = self.hasher.clone();
        *self = Self { hasher, ..Self::default() };
        for entry in entries {
            self.find_or_insert(&entry.filter, || entry.value);
        }
    }
}

fn hash_of<V>(entries: &Chunks<Entry<V>>, nodes: &[Node], child: u32) -> u32 {
    if child & NODE_BIT == 0 { entries[child as usize].hash } else { nodes[(child & !NODE_BIT) as usize].hash }
}
