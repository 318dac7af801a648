//! Extra gossip exchanges with new nodes. A node counts as alive after two heartbeats, which would take seconds with
//! the regular rounds alone. Performs no I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::member::GossipMember;

pub(super) const INTERVAL: Duration = Duration::from_millis(50);
/// A new node that has not answered after this many exchanges is left to the regular rounds.
const MAX_GREETINGS: u32 = 20;

/// The exchanges left for each node that is not alive yet, by name and generation. Nodes that died have none left.
#[derive(Debug, Default)]
pub(super) struct Greetings(BTreeMap<String, (u64, u32)>);

impl Greetings {
    pub(super) fn update(&mut self, members: &BTreeMap<String, GossipMember>) {
        self.0.retain(|name, _| members.contains_key(name));
        for member in members.values() {
            let known = self.0.entry(member.name.clone()).or_insert((member.generation, MAX_GREETINGS));
            if known.0 != member.generation {
                *known = (member.generation, MAX_GREETINGS);
            }
            if member.alive {
                known.1 = 0;
            }
        }
    }

    pub(super) fn has_pending(&self) -> bool {
        self.0.values().any(|(_, left)| *left > 0)
    }

    /// The addresses to contact now.
    pub(super) fn next(&mut self, members: &BTreeMap<String, GossipMember>) -> Vec<SocketAddr> {
        let due = self.0.iter_mut().filter(|(_, (_, left))| *left > 0);
        due.filter_map(|(name, (_, left))| {
            *left -= 1;
            members.get(name).map(|member| member.address)
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::member::{PublishedState, RouteHead};
    use super::*;

    fn member_map(members: &[(&str, u64, bool)]) -> BTreeMap<String, GossipMember> {
        let member = |(name, generation, alive): &(&str, u64, bool)| GossipMember {
            name: (*name).to_owned(),
            generation: *generation,
            address: SocketAddr::from(([127, 0, 0, 1], 1)),
            state: PublishedState::Ready,
            protocol: 2,
            version: String::new(),
            secrets: String::new(),
            head: RouteHead::default(),
            alive: *alive,
        };
        members.iter().map(|one| (one.0.to_owned(), member(one))).collect()
    }

    /// How many nodes the next rounds contact.
    fn contacts_per_round(greetings: &mut Greetings, members: &BTreeMap<String, GossipMember>) -> Vec<usize> {
        greetings.update(members);
        std::iter::from_fn(|| greetings.has_pending().then(|| greetings.next(members).len())).collect()
    }

    #[test]
    fn new_nodes_are_greeted_until_alive() {
        let mut greetings = Greetings::default();
        let both = member_map(&[("a", 1, true), ("b", 1, false)]);
        greetings.update(&both);
        assert_eq!(greetings.next(&both).len(), 1, "only b is new");
        assert!(contacts_per_round(&mut greetings, &member_map(&[("a", 1, true), ("b", 1, true)])).is_empty());
        assert!(contacts_per_round(&mut greetings, &both).is_empty(), "it died, so the usual rounds look for it");
        let restarted = member_map(&[("a", 1, true), ("b", 2, false)]);
        assert_eq!(contacts_per_round(&mut greetings, &restarted), [1; MAX_GREETINGS as usize], "it never answers");
    }
}
