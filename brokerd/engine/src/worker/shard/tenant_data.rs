//! The steps of a worker that count or delete the data of one tenant.

use brokerd_base::metrics::Counter;
use mqtt::{Message, ReasonCode};

use crate::worker::parts::delayed::DelayedMessage;
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::{Shard, delayed};

const SESSIONS_PER_STEP: usize = 256;
const DELAYED_PER_STEP: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sweep {
    Count,
    Delete,
}

/// Returns the tenant's sessions in this page, and the next place. A moving session is only counted.
pub(crate) fn sweep_sessions(shard: &mut Shard, tenant: &str, place: u32, sweep: Sweep) -> (u64, Option<u32>) {
    let mut slots = Vec::new();
    let next = shard.sessions.visit_page(place, SESSIONS_PER_STEP, |slot, entry: &Entry| {
        if entry.identity.tenant() == tenant && !entry.is_bridge() {
            slots.push(slot);
        }
    });
    if sweep == Sweep::Delete && !slots.is_empty() {
        shard.begin_turn();
        for slot in slots.iter().copied() {
            if shard.sessions.at(slot).is_some_and(|entry| !shard.takeovers.is_moving_or_claimed(entry)) {
                shard.delete_will(slot); // it would be new data of the tenant
                shard.disconnect(slot, ReasonCode::AdministrativeAction);
                shard.end_session(slot, Counter::SessionDiscarded);
            }
        }
    }
    (slots.len() as u64, next)
}

/// Returns the number of delayed messages, and whether more are left to delete.
pub(crate) fn sweep_delayed(
    shard: &mut Shard,
    tenant: &str,
    owns: impl Fn(&Message) -> bool,
    sweep: Sweep,
) -> (u64, bool) {
    let is_of_tenant = |held: &DelayedMessage| held.tenant() == tenant || owns(&held.message);
    if sweep == Sweep::Count {
        return (shard.delayed.iter().filter(|held| is_of_tenant(held)).count() as u64, false);
    }
    shard.begin_turn();
    let page = shard.delayed.take_where(DELAYED_PER_STEP, is_of_tenant);
    let count = page.len();
    delayed::finish_handover(shard, page, true);
    (count as u64, count == DELAYED_PER_STEP)
}
