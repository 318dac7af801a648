//! Gossip reports a process as alive for some seconds after its end. That must not bring a removed member back.

use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct Removals {
    /// The generation of each removed member, until gossip has noticed its end.
    generations: BTreeMap<String, u64>,
    /// Whether the monitor has yet to learn of a removal.
    pub(crate) has_news: bool,
}

impl Removals {
    pub(crate) fn add(&mut self, name: &str, generation: u64) {
        self.generations.insert(name.to_owned(), generation);
    }

    /// Whether this report of gossip is older than a removal.
    pub(crate) fn is_outdated(&mut self, name: &str, generation: u64, is_alive: bool) -> bool {
        let is_outdated = is_alive && self.generations.get(name) == Some(&generation);
        if !is_outdated {
            self.generations.remove(name);
        }
        is_outdated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_holds_until_gossip_has_news() {
        let mut removals = Removals::default();
        removals.add("n1", 5);
        removals.add("n2", 5);
        assert!(removals.is_outdated("n1", 5, true) && removals.is_outdated("n1", 5, true));
        assert!(!removals.is_outdated("n1", 5, false) && !removals.is_outdated("n1", 5, true));
        assert!(!removals.is_outdated("n2", 6, true));
        assert!(removals.generations.is_empty());
    }
}
