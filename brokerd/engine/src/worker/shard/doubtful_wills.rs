//! The retained wills on a node that may have been fenced. Another node has then published them, and their clients may have
//! replaced them. The node retains the will of a persistent session only when its outbox routes it, which proves that the node
//! is a member. The will of a clean session gets the stamp of the moment when the node was suspended.

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Service, is_delayed, will_id};
use brokerd_base::retain::{Change, Content, Full, Stamp};
use brokerd_base::time::wall_millis;
use mqtt::message::SharedMessage;
use mqtt::{Message, Time};

use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;
use crate::worker::shard::route::Envelope;

/// The clock of a peer may be ahead by this much. A suspension is longer, so no client can have returned by then.
const SKEW_MICROS: u64 = 1_000_000;

/// Call this before the connections are closed after a suspension.
pub(super) fn record_suspension(shard: &mut Shard, slots: &[Slot], since: Time) {
    let entries = slots.iter().filter_map(|slot| shard.sessions.at(*slot));
    let ids = entries
        .filter(|entry| entry.sid().is_none() && entry.session.will().is_some_and(|will| will.message.retain))
        .map(|entry| will_id(entry.session.client_id(), entry.will_epoch))
        .collect();
    let suspended_at = wall_millis().saturating_sub(shard.turn.now.since(since));
    shard.wills.set_suspended(ids, suspended_at.saturating_mul(1000));
}

/// Retains a message, unless it is a will that may be outdated. Returns its stamp, or `None` at the limit.
#[inline]
pub(super) fn retain(shard: &mut Shard, message: &SharedMessage) -> Option<u64> {
    if is_doubtful(shard, message) {
        return Some(stamp(shard, message));
    }
    match shard.wills.take_suspended(message.id) {
        Some(suspended_at) => Some(retain_backdated(shard, message, suspended_at)),
        None => shard.retain(message),
    }
}

/// The will replaces what was retained before the suspension, and nothing newer, on any node.
#[cold]
fn retain_backdated(shard: &mut Shard, will: &SharedMessage, suspended_at: u64) -> u64 {
    shard.counters.inc(Counter::MessagesRetained);
    let known = shard.shared.retained.stamp(will.topic()).unwrap_or_default().hlc;
    let hlc = if known < suspended_at.saturating_add(SKEW_MICROS) { suspended_at.max(known + 1) } else { suspended_at };
    retain_if_missing(shard, will, hlc);
    hlc
}

/// Also true for a delayed message, which the importer publishes too.
#[inline]
fn is_doubtful(shard: &Shard, message: &Message) -> bool {
    is_delayed(message.id)
        && shard.turn.service.is_replicated()
        && (shard.turn.service == Service::Refusing || is_out_of_contact(shard))
}

/// Whether this node has just stalled, or has no lease of any peer.
fn is_out_of_contact(shard: &Shard) -> bool {
    let (forward, up) = (&shard.shared.forward, shard.shared.forward.up());
    forward.was_suspended() || !up.is_empty() && forward.flood().intersection(up) == up
}

/// Whether a message has a stamp, but is not retained yet. It needs a row in the outbox at any QoS.
#[inline]
pub(super) fn is_waiting(shard: &Shard, envelope: &Envelope<'_>) -> bool {
    envelope.retained_at.is_some_and(|hlc| is_delayed(envelope.message.id) && is_missing(shard, envelope.message, hlc))
}

fn is_missing(shard: &Shard, message: &Message, hlc: u64) -> bool {
    shard.shared.retained.stamp(message.topic()).is_none_or(|known| known.hlc < hlc)
}

/// The stamp is from now, so that the client's later messages win.
#[cold]
fn stamp(shard: &Shard, will: &Message) -> u64 {
    shard.counters.inc(Counter::MessagesRetained);
    shard.shared.hybrid_clock.above(shard.shared.retained.stamp(will.topic()).unwrap_or_default().hlc)
}

/// Call this for each retained will or delayed message that the outbox routes.
pub(super) fn retain_if_missing(shard: &mut Shard, message: &SharedMessage, hlc: u64) {
    if !is_missing(shard, message, hlc) {
        return;
    }
    let what = if message.payload().is_empty() { Content::Deleted } else { Content::Message(message.clone()) };
    let change = Change { topic: message.topic().into(), stamp: Stamp { hlc, node: message.id.origin }, what };
    match shard.shared.retained.merge(&change, shard.shared.hybrid_clock.now()) {
        Ok(Some(what)) => shard.store_retained(message, change.stamp, &what),
        Ok(None) => {}
        Err(Full) => shard.counters.inc(Counter::RetainedFull),
    }
}
