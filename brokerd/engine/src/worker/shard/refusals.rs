//! Keeps the messages that a full or failing store refuses out of the queues. They would push accepted messages out, once
//! for each attempt of their publisher.

use std::ops::RangeInclusive;
use std::sync::Arc;

use brokerd_base::internal::{fail_for_space, may_use_reserve};
use brokerd_base::registry::is_from_outbox;
use brokerd_base::router::{OnDelivered, Subscriber};
use mqtt::internal::is_unrepeatable;
use mqtt::{Message, Qos, ReasonCode};
use store::Sid;

use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;

/// Refuses a message of another node if it would wait in the subscriber's stored queue. `reason` is that of
/// [`Shard::store_refusal`]. This node's own publishers are refused before their messages are routed.
#[cold]
pub(super) fn refuse(
    shard: &mut Shard,
    message: &Message,
    to: &Subscriber,
    done: Option<&Arc<OnDelivered>>,
    reason: ReasonCode,
) -> bool {
    let Some(done) = done.filter(|done| !may_use_reserve(done)) else { return false };
    let is_deletion = message.retain && message.payload().is_empty();
    if message.id.origin == shard.shared.origin || is_unrepeatable(message) || is_deletion {
        return false;
    }
    let Some(entry) = shard.sessions.at(Slot(to.session)) else { return false };
    let is_stored = entry.sid().is_some() && message.qos.min(to.qos) != Qos::AtMostOnce;
    let would_wait = entry.conn.is_none() || entry.session.has_backlog();
    if !is_stored || !would_wait {
        return false;
    }
    match reason {
        ReasonCode::QuotaExceeded => fail_for_space(done),
        _ => done.fail(),
    }
    if is_from_outbox(message.id) {
        shard.outbox_receipts.refuse(message.id);
    }
    true
}

/// Removes the entries that were on their way when the store became full. Those with a body can still be delivered.
pub(super) fn forget_refused(shard: &mut Shard, entries: Vec<(Sid, RangeInclusive<u64>)>) {
    for (sid, numbers) in entries {
        let Some(slot) = shard.sessions.find_by_sid(sid) else { continue };
        shard.step_session(slot, |session, _, _, out| _ = session.forget_missing(&numbers, out));
        shard.update_member(slot);
    }
}
