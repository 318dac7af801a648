//! The retained wills of persistent sessions on a node that may have been fenced. The importer has then published them, and
//! their clients may have replaced them. So the node retains such a will only when its outbox routes it, which proves that the
//! node is a member.

use brokerd_base::registry::{Service, is_delayed};
use brokerd_base::retain::{Change, Content, Full, Stamp};
use counters::internal::Counter;
use mqtt::Message;
use mqtt::message::SharedMessage;

use crate::worker::shard::Shard;
use crate::worker::shard::route::Envelope;

/// Also true for a delayed message, which the importer publishes too.
#[inline]
pub(super) fn is_doubtful(shard: &Shard, message: &Message) -> bool {
    is_delayed(message.id)
        && shard.turn.service.is_replicated()
        && (shard.turn.service == Service::Refusing || is_out_of_contact(shard))
}

/// Whether this node has just stalled, or has no lease of any peer.
pub(super) fn is_out_of_contact(shard: &Shard) -> bool {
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
pub(super) fn stamp(shard: &Shard, will: &Message) -> u64 {
    shard.counters.count(Counter::MessagesRetained);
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
        Err(Full) => shard.counters.count(Counter::RetainedFull),
    }
}
