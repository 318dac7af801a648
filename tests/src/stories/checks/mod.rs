//! The checks of a story. Each is a function over its facts, or over the nodes' own reports at its end.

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

pub(super) use owner::stale_sessions;
pub(super) use presence::{PresenceEvent, overtaken as overtaken_events};
pub(super) use retained::RetainedSet;
pub(super) use routes::{Expected, disagreement};

use guarantees::{Guarantee, Violation};

use super::facts::Facts;

type Check = (Guarantee, fn(&Facts) -> Vec<String>);

/// Everything that must arrive and has not arrived yet.
pub(super) fn due(facts: &Facts) -> Vec<Violation> {
    const CHECKS: &[Check] = &[
        (Guarantee::NoLoss, loss::missing),
        (Guarantee::NoLoss, roaming::missing),
        (Guarantee::Shared, shared::unserved),
        (Guarantee::SingleOwner, owner::still_open),
        (Guarantee::Response, loss::unanswered),
    ];
    CHECKS.iter().flat_map(|(guarantee, check)| guarantee.violations(check(facts))).collect()
}

/// Everything that must never happen.
pub(super) fn forbidden(facts: &Facts) -> Vec<Violation> {
    const CHECKS: &[Check] = &[
        (Guarantee::NoDuplicate, duplicates::twice),
        (Guarantee::Order, order::overtaken),
        (Guarantee::SingleOwner, owner::wrongly_closed),
        (Guarantee::SessionPresent, owner::wrong_session_present),
        (Guarantee::SessionPresent, roaming::lost_sessions),
        (Guarantee::Shared, shared::duplicated),
        (Guarantee::OnlySubscribed, unsuback::unsubscribed),
    ];
    CHECKS.iter().flat_map(|(guarantee, check)| guarantee.violations(check(facts))).collect()
}

pub(super) fn of_retained(facts: &Facts, retained_sets: &[RetainedSet]) -> Vec<Violation> {
    Guarantee::Retained.violations(retained::forbidden(facts, retained_sets)).collect()
}
