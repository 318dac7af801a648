//! Finds the filters that match a topic (5.0 section 4.7).

use super::{NODE_BIT, NONE, ROOT, Trie};

impl<V> Trie<V> {
    /// Calls `visit` with the value of each filter that matches `topic`, in no particular order. A filter that begins
    /// with a wildcard does not match a topic that begins with `$` [MQTT-4.7.2-1].
    pub fn matches<'a>(&'a self, topic: &str, mut visit: impl FnMut(&'a V)) {
        // Pending nodes under a `+`. There is at most one for each level, because the literal branch continues at once.
        let mut waiting = Vec::new();
        let mut next = Some((ROOT, 0));
        while let Some((node, at)) = next.take().or_else(|| waiting.pop()) {
            let place = &self.nodes[node as usize];
            let hidden = node == ROOT && topic.starts_with('$');
            if place.multi_child != NONE && !hidden {
                // The child under `#` is a leaf, because nothing follows `#`. It also matches the parent level.
                self.match_child(place.multi_child, topic, at, &mut visit);
            }
            let Some(rest) = topic.get(at..) else {
                if let Some(entry) = self.entries.get(place.terminal as usize) {
                    visit(&entry.value);
                }
                continue;
            };
            if place.plus_child != NONE && !hidden {
                waiting.extend(self.match_child(place.plus_child, topic, at, &mut visit));
            }
            let level = super::first_level(rest);
            // Topics contain no wildcards. If one did, it must not match the same child twice.
            if level != "+" && level != "#" {
                next = self.child(node, level).and_then(|child| self.match_child(child, topic, at, &mut visit));
            }
        }
    }

    /// Visits a leaf if it matches the rest of the topic. For a node, returns the node and the position to continue
    /// from.
    fn match_child<'a>(
        &'a self,
        child: u32,
        topic: &str,
        at: usize,
        visit: &mut impl FnMut(&'a V),
    ) -> Option<(u32, usize)> {
        if child & NODE_BIT == 0 {
            let entry = &self.entries[child as usize];
            let start = self.nodes[entry.parent as usize].depth as usize;
            if match_label(&entry.filter[start..], topic, at)? > topic.len() {
                visit(&entry.value);
            }
            return None;
        }
        let node = child & !NODE_BIT;
        Some((node, match_label(&self.nodes[node as usize].label, topic, at)?))
    }
}

/// The position in the topic after matching all levels of `label`. It is beyond the end if no level is left.
fn match_label(label: &str, topic: &str, mut at: usize) -> Option<usize> {
    for wanted in label.split('/') {
        if wanted == "#" {
            return Some(topic.len() + 1);
        }
        let level = super::first_level(topic.get(at..)?);
        if wanted != "+" && wanted != level {
            return None;
        }
        at += level.len() + 1;
    }
    Some(at)
}
