//! `Guarantee::NoLoss` and `Guarantee::SessionPresent`, for clients and shared groups that always resume their sessions
//! on any node. Checked without faults. With replicas, also if one node at a time is killed or isolated.

use std::collections::{BTreeMap, HashSet};

use guarantees::{Exception, matches, shared_filter};

use super::super::facts::{Facts, Publication, Session, Subscription};
use super::super::record::Event;
use super::loss::{is_connected, messages_of};

/// The sessions of one client since its last clean start. [`Facts`] has several if it changed sides in a partition.
struct SessionChain<'a>(Vec<&'a Session>);

impl SessionChain<'_> {
    fn subs(&self) -> impl Iterator<Item = &Subscription> {
        self.0.iter().flat_map(|session| &session.subs)
    }

    /// Whether a subscription to this filter was confirmed to all nodes before the message, and has stayed as it was.
    fn must_receive(&self, facts: &Facts, filter: &str, publication: &Publication) -> bool {
        let of_filter = || self.subs().filter(|sub| sub.filter == filter);
        let is_excused =
            |sub: &Subscription, at| Exception::UnconfirmedSubscription.applies_if(!facts.had_all_links(sub.asked, at));
        let is_known = |sub: &Subscription| sub.begun.is_some_and(|at| at < publication.sent && !is_excused(sub, at));
        let mut events = facts.record.events.iter();
        let has_left = events.any(|(_, event)| {
            matches!(event, Event::Unsubscribing { conn, filter: left }
                if left == filter && self.0.iter().any(|session| session.conns.contains(conn)))
        });
        of_filter().any(is_known) && of_filter().all(|sub| sub.qos > 0) && !has_left
    }
}

/// Omits sessions that began during a partition. Empty if the faults of the story excuse everything.
fn session_chains(facts: &Facts) -> BTreeMap<usize, SessionChain<'_>> {
    let mut chains: BTreeMap<usize, SessionChain<'_>> = BTreeMap::new();
    let is_faultless = facts.deaths.is_empty() && facts.had_all_links(0, usize::MAX);
    if is_faultless || facts.has_replicas && facts.has_only_single_faults() {
        for session in &facts.sessions {
            match chains.get_mut(&session.client) {
                _ if !session.is_persistent => drop(chains.remove(&session.client)),
                Some(chain) => chain.0.push(session),
                None if facts.had_all_links(session.begun, session.begun) => {
                    chains.insert(session.client, SessionChain(vec![session]));
                }
                None => {}
            }
        }
    }
    chains
}

/// Clients that got an empty session in place of theirs.
pub(super) fn lost_sessions(facts: &Facts) -> Vec<String> {
    let later = session_chains(facts).into_values().flat_map(|chain| chain.0.into_iter().skip(1));
    let empty = later.filter(|session| !session.is_uncertain);
    empty.map(|session| format!("c{} got an empty session on n{}", session.client, session.node)).collect()
}

pub(super) fn missing_messages(facts: &Facts) -> Vec<String> {
    let mut chains = session_chains(facts);
    chains.retain(|_, chain| chain.0.last().is_some_and(|last| last.ended.is_none() && is_connected(facts, last)));
    let got =
        |sessions: &[&Session]| sessions.iter().flat_map(|session| messages_of(facts, session)).collect::<HashSet<_>>();
    let is_acknowledged = |one: &&Publication| one.qos > 0 && one.acknowledged.is_some_and(|(_, code)| code < 0x80);
    let mut found = vec![];
    for (client, chain) in &chains {
        for filter in chain.subs().map(|sub| sub.filter.as_str()).collect::<HashSet<_>>() {
            let mut receivers = chain.0.clone();
            if shared_filter(filter).is_some() {
                receivers =
                    facts.sessions.iter().filter(|one| one.subs.iter().any(|sub| sub.filter == filter)).collect();
                // A member that has left or ended may have taken messages with it.
                let chain_of = |member: &Session| {
                    chains.get(&member.client).filter(|chain| chain.0.iter().any(|one| std::ptr::eq(*one, member)))
                };
                let Some(members) = receivers.iter().map(|one| chain_of(one)).collect::<Option<Vec<_>>>() else {
                    continue;
                };
                let has_changed = |sub: &Subscription| sub.filter == filter && (sub.left.is_some() || sub.qos == 0);
                if members.iter().flat_map(|chain| chain.subs()).any(has_changed) {
                    continue;
                }
                receivers = members.iter().flat_map(|chain| chain.0.iter().copied()).collect();
            }
            let got = got(&receivers);
            let due =
                facts.publications.iter().filter(is_acknowledged).filter(|one| {
                    !one.is_empty && matches(filter, &one.topic) && chain.must_receive(facts, filter, one)
                });
            found.extend(due.filter(|one| !got.contains(&one.number)).map(|one| {
                format!("message {}, acknowledged on n{}, never came for {filter} of c{client}", one.number, one.node)
            }));
        }
    }
    found
}
