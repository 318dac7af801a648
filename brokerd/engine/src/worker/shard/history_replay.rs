//! Gives recorded messages to one session or group. They pass its subscriptions like new messages, so its permissions and its
//! tenant apply.

use std::sync::Arc;

use brokerd_base::router::{GroupDelivery, MemberState, OnDelivered, publisher_key};
use mqtt::message::SharedMessage;
use mqtt::session::Delivery;
use mqtt::{Qos, Receipt, Tags, topic};

use crate::worker::sessions::table::Slot;
use crate::worker::shard::groups::FIRST_HOP_OF_MOVE;
use crate::worker::shard::member_state::queue_limits;
use crate::worker::shard::{Shard, deliver};

/// A replay waits while this much is queued for its receiver, so that new messages do not wait long behind it.
const MAX_QUEUED: usize = 1000;
const MAX_QUEUED_BYTES: usize = 1 << 20;
/// A group tells only whether one of its queues is short.
const JOBS_PER_STEP: u32 = 256;

pub struct ReplayedMessage {
    pub message: SharedMessage,
    /// The id and the time that bridges have got with the original.
    pub receipt: Option<Receipt>,
}

pub enum Replayed {
    NoReceiver,
    /// The receiver is moving, or cannot store messages. It has got none.
    NotNow,
    /// So many messages have matched a subscription, and the receiver takes `capacity` more.
    Sent {
        sent: u64,
        capacity: u32,
    },
    /// The receiver may have got some.
    Failed,
}

/// `done` lives until the receivers have stored the messages.
pub(crate) fn replay(
    shard: &mut Shard,
    to: &str,
    messages: Vec<ReplayedMessage>,
    done: Option<&Arc<OnDelivered>>,
) -> Replayed {
    shard.begin_turn();
    let slot = shard.sessions.find_if(to, |entry| !entry.session.is_history() && !entry.is_superseded());
    let group = topic::parse_share(to).filter(|_| shard.shared.index.groups().exists(to));
    if slot.is_none() && group.is_none() {
        return Replayed::NoReceiver;
    }
    let is_moving =
        slot.and_then(|slot| shard.sessions.at(slot)).is_some_and(|it| shard.takeovers.is_moving_or_claimed(it));
    if is_moving || !shard.turn.service.is_serving() || done.is_some() && shard.store_refusal().is_some() {
        return Replayed::NotNow;
    }
    let mut sent = 0;
    for ReplayedMessage { message, receipt } in messages {
        let message = renew(shard, message);
        sent += u64::from(match (group, slot) {
            (Some((_, filter)), _) => {
                topic::matches(filter, message.topic()) && give_to_group(shard, to, &message, done)
            }
            (None, Some(slot)) => give_to_session(shard, slot, message, receipt, done.is_none()),
            (None, None) => false,
        });
    }
    shard.confirm_after_commit(done.cloned());
    let capacity = match (group, slot) {
        (None, Some(slot)) => capacity_of_session(shard, slot),
        _ if matches!(shard.best_member_state(to, None), Some(MemberState::Ready | MemberState::Behind)) => {
            JOBS_PER_STEP
        }
        _ => 0,
    };
    Replayed::Sent { sent, capacity }
}

/// Under its former identity, the message would count as a duplicate. As a retained one, it could replace a newer value
/// behind a bridge. And only an acknowledgement shows that the receiver keeps up.
fn renew(shard: &mut Shard, message: SharedMessage) -> SharedMessage {
    let mut message = Arc::unwrap_or_clone(message);
    (message.retain, message.expires_at, message.qos) = (false, None, message.qos.max(Qos::AtLeastOnce));
    shard.assign_id(&mut message);
    Arc::new(message)
}

fn give_to_group(shard: &mut Shard, group: &str, job: &SharedMessage, done: Option<&Arc<OnDelivered>>) -> bool {
    if done.is_some() {
        let key = job.publisher().map_or(0, |publisher| publisher_key(publisher.client_id));
        shard.redispatch(job, &GroupDelivery { group: group.into(), key, hops: FIRST_HOP_OF_MOVE, floor: 0 }, done);
    }
    true
}

/// Returns whether a subscription matches.
fn give_to_session(
    shard: &mut Shard,
    slot: Slot,
    message: SharedMessage,
    receipt: Option<Receipt>,
    is_dry_run: bool,
) -> bool {
    let mut subscribers = shard.local_subscribers(message.topic());
    subscribers.retain(|one| one.session == slot.0);
    let Some(entry) = shard.sessions.at(slot).filter(|_| !subscribers.is_empty()) else { return false };
    let is_own = message.publisher().is_some_and(|publisher| *publisher.client_id == **entry.session.client_id());
    let mut delivery = Delivery { qos: message.qos, message, retain: false, tags: Tags::default(), shared: None };
    if !deliver::merge_subscriptions(&mut delivery, &subscribers, entry, is_own, true, shard) {
        return false;
    }
    if let (Tags::Receipt(new), Some(original)) = (&mut delivery.tags, receipt) {
        **new = original;
    }
    if !is_dry_run {
        shard.catch_up(slot);
        match delivery.tags.receipt() {
            Some(_) => deliver::deliver_to_bridge(shard, slot, &delivery),
            None => shard.step_session(slot, |session, limits, now, out| session.deliver(&delivery, limits, now, out)),
        }
    }
    true
}

fn capacity_of_session(shard: &Shard, slot: Slot) -> u32 {
    let Some(entry) = shard.sessions.at(slot) else { return 0 };
    let (limits, (.., queued, bytes)) = (queue_limits(&shard.shared, entry), entry.session.depths());
    let would_drop = entry.conn.is_none() && entry.session.subscriptions().any(|it| it.options.qos == Qos::AtMostOnce);
    if would_drop
        || entry.session.full_queue().is_some() && queued > 0
        || bytes >= MAX_QUEUED_BYTES.min(limits.bytes / 4)
    {
        return 0;
    }
    // The other half is for new messages.
    let by_size = (limits.bytes / 2) / (bytes.checked_div(queued).unwrap_or(0)).max(4096);
    (MAX_QUEUED.min(limits.depth / 2).min(by_size).max(1)).saturating_sub(queued) as u32
}
