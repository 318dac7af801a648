//! The promises, one in each file. Each is a function over the facts of a story, or over the nodes' own reports at its
//! end, and returns the violations. Exceptions in `docs/delivery.md` are excused in the file of their promise.

mod duplicates;
mod loss;
mod order;
mod owner;
mod presence;
mod retained;
mod roaming;
mod routes;
mod shared;
#[cfg(test)]
mod tests;
mod unsuback;

pub(super) use owner::untold;
pub(super) use presence::{Told, overtaken as overtaken_events};
pub(super) use retained::RetainedSet;
pub(super) use routes::{Expected, disagreement};

use super::facts::Facts;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// Every request of a client is answered, if that is possible.
    Answered,
    /// An acknowledged message is in every matching session that was reachable.
    Acknowledged,
    Once,
    /// A publisher's messages of one topic and QoS arrive in order.
    Order,
    /// A client id has one session, on the node of its client. A kept session is there when the client returns.
    Owner,
    /// The events about a client arrive in order.
    Presence,
    /// All nodes retain the same messages, and the latest ones.
    Retained,
    /// The routes that each node holds match the subscriptions of the other nodes.
    Routes,
    /// Exactly one member of a group receives a message, and that member is alive.
    Shared,
    /// Nothing arrives after UNSUBACK, or without a subscription.
    Unsuback,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    pub promise: Promise,
    pub what: String,
}

/// Everything that must arrive and has not arrived yet.
pub(super) fn due(facts: &Facts) -> Vec<Broken> {
    let missing = loss::missing(facts).into_iter().chain(roaming::missing(facts));
    let missing = missing.map(|what| Broken { promise: Promise::Acknowledged, what });
    let unserved = shared::unserved(facts).into_iter().map(|what| Broken { promise: Promise::Shared, what });
    let open = owner::still_open(facts).into_iter().map(|what| Broken { promise: Promise::Owner, what });
    let silent = loss::unanswered(facts).into_iter().map(|what| Broken { promise: Promise::Answered, what });
    missing.chain(unserved).chain(open).chain(silent).collect()
}

type Find = fn(&Facts) -> Vec<String>;

/// Everything that must never happen.
pub(super) fn wrong(facts: &Facts) -> Vec<Broken> {
    let kinds: [(Promise, Find); 6] = [
        (Promise::Once, duplicates::twice),
        (Promise::Order, order::overtaken),
        (Promise::Owner, owner::ousted),
        (Promise::Owner, roaming::forgotten),
        (Promise::Shared, shared::doubled),
        (Promise::Unsuback, unsuback::unasked),
    ];
    let found =
        kinds.into_iter().flat_map(|(promise, find)| find(facts).into_iter().map(move |what| Broken { promise, what }));
    found.collect()
}

pub(super) fn of_retained(facts: &Facts, retained_sets: &[RetainedSet]) -> Vec<Broken> {
    let found = retained::wrong(facts, retained_sets).into_iter();
    found.map(|what| Broken { promise: Promise::Retained, what }).collect()
}
