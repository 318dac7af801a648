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
pub(super) use presence::{PresenceEvent, reordered_events as overtaken_events};
pub(super) use retained::RetainedSet;
pub(super) use routes::{ExpectedNodeState, describe_mismatch};

use guarantees::{Guarantee, Violation};

use super::facts::Facts;

type Check = (Guarantee, fn(&Facts) -> Vec<String>);

/// Everything that must arrive and has not arrived yet.
pub(super) fn liveness_violations(facts: &Facts) -> Vec<Violation> {
    const CHECKS: &[Check] = &[
        (Guarantee::NoLoss, loss::missing_messages),
        (Guarantee::NoLoss, roaming::missing_messages),
        (Guarantee::Shared, shared::lost_group_messages),
        (Guarantee::SingleOwner, owner::stale_open_connections),
        (Guarantee::Response, loss::unanswered_publishes),
    ];
    CHECKS.iter().flat_map(|(guarantee, check)| guarantee.violations(check(facts))).collect()
}

/// Everything that must never happen.
pub(super) fn safety_violations(facts: &Facts) -> Vec<Violation> {
    const CHECKS: &[Check] = &[
        (Guarantee::NoDuplicate, duplicates::duplicate_deliveries),
        (Guarantee::Order, order::reordered_messages),
        (Guarantee::SingleOwner, owner::wrongly_closed),
        (Guarantee::SessionPresent, owner::wrong_session_present),
        (Guarantee::SessionPresent, roaming::lost_sessions),
        (Guarantee::Shared, shared::duplicated_group_messages),
        (Guarantee::OnlySubscribed, unsuback::deliveries_without_subscription),
    ];
    CHECKS.iter().flat_map(|(guarantee, check)| guarantee.violations(check(facts))).collect()
}

pub(super) fn retained_violations(facts: &Facts, retained_sets: &[RetainedSet]) -> Vec<Violation> {
    Guarantee::Retained.violations(retained::wrong_retained_messages(facts, retained_sets)).collect()
}
