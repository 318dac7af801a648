//! Converts sessions and messages to stored records and back.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::time::{Reading, wall_millis};
use bytes::Bytes;
use mqtt::session::{Delivery, EndCause, MessageMeta, SessionSnapshot, Stage};
use mqtt::{Message, PacketId, Time};
use store::legacy::Form;
use store::{Body, Op, SessionDetails, SessionRecord, Stored, UnixMillis, Waiting};

use crate::worker::sessions::entry::Entry;
use store::Membership;

/// Converts a queued message. The body may later be moved to a shared record. Only a message that expires needs the clock.
pub(crate) fn to_entry(delivery: Delivery, clock: impl FnOnce() -> Reading) -> store::Entry {
    store::Entry {
        qos: delivery.qos,
        retain: delivery.retain,
        tags: delivery.tags,
        shared: delivery.shared,
        expires_at: delivery.message.expires_at.map(|at| clock().to_wall(at)),
        body: Body::Inline(delivery.message),
    }
}

pub(crate) fn to_delivery(stored: Stored, clock: Reading) -> Delivery {
    let entry = stored.entry;
    let mut message = Arc::unwrap_or_clone(stored.message);
    message.expires_at = entry.expires_at.map(|at| clock.to_time(at));
    Delivery {
        message: Arc::new(message),
        qos: entry.qos,
        retain: entry.retain,
        tags: entry.tags,
        shared: entry.shared,
    }
}

pub(crate) fn expiry(message: &Message, clock: Reading) -> Option<UnixMillis> {
    message.expires_at.map(|at| clock.to_wall(at))
}

pub(crate) fn principal(identity: &Identity) -> Option<Box<str>> {
    identity.stored_owner().map(Into::into)
}

/// `None` if the address is unknown.
pub(crate) fn ip(identity: &Identity) -> Option<IpAddr> {
    Some(identity.ip()).filter(|ip| !ip.is_unspecified())
}

pub(crate) fn identity(principal: Option<Box<str>>, ip: Option<IpAddr>) -> Identity {
    Identity::of_stored_owner(principal.as_deref(), ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)))
}

pub(crate) fn to_record(
    entry: &Entry,
    former_groups: &[Membership],
    unsent: &[PacketId],
    clock: Reading,
) -> SessionRecord {
    let kept = entry.session.kept();
    let detached_at = kept.detached_at.map(|at| clock.to_wall(at));
    // With a connected client, the digests would be outdated at once. Its record is committed before the jobs are written.
    let is_offline = detached_at.is_some();
    let history = (!entry.is_bridge()).then_some(&entry.history);
    let details = SessionDetails {
        retained_cursors: entry.replays.to_stored(),
        former_groups: former_groups.to_vec(),
        suspended: entry.session.suspended_subscriptions().cloned().collect(),
        unsent_jobs: if is_offline { unsent.to_vec() } else { Vec::new() },
        archived_ids: entry.session.archived_ids().collect(),
        digests: if is_offline { entry.session.unreleased_digests().collect() } else { Vec::new() },
        tenant: entry.identity.has_unstored_tenant().then(|| entry.identity.tenant().into()),
        times: history.and_then(|it| it.times(entry.conn.is_some(), detached_at)),
        drops: history.and_then(|it| it.drops()).map(|drops| Box::new(drops.clone())),
        full_queue: entry.session.full_queue().map(|full| store::FullQueueTimes {
            full_since: clock.to_wall(full.since),
            waiting_since: clock.to_wall(entry.session.waiting_since().unwrap_or(clock.now)),
        }),
        segments: entry.session.segments().collect(),
        ..SessionDetails::default()
    };
    SessionRecord {
        client_id: (&**entry.session.client_id()).into(),
        version: kept.version,
        expiry: kept.expiry,
        detached_at,
        principal: principal(&entry.identity),
        ip: ip(&entry.identity),
        subscriptions: kept.subscriptions,
        will: kept.will,
        next_seq: kept.last_seq + 1,
        first_serial: kept.first_serial,
        serials: kept.serials,
        details,
    }
}

/// The QoS 2 jobs of a stored session that no socket has taken. A placeholder has only jobs that may move.
pub(crate) fn unsent_jobs(record: &SessionRecord, queue: &[Waiting]) -> Vec<PacketId> {
    if record.is_placeholder() {
        return queue.iter().filter_map(|waiting| waiting.packet_id).collect();
    }
    record.details.unsent_jobs.clone()
}

pub(crate) fn from_record(mut record: SessionRecord, clock: Reading) -> (Identity, SessionSnapshot, SessionDetails) {
    let mut details = record.details;
    if record.detached_at.is_none() {
        let times = details.times.get_or_insert_default();
        (times.disconnected_at, times.end_cause) = (0, Some(EndCause::NodeFailed));
    }
    record.subscriptions.append(&mut details.suspended);
    let identity = identity(record.principal, record.ip);
    let identity = identity.with_stored_tenant(details.tenant.as_deref()).with_user_stamp(details.user_stamp);
    let kept = SessionSnapshot {
        version: record.version,
        expiry: record.expiry,
        detached_at: record.detached_at.map(|at| clock.to_time(at)),
        will: record.will,
        subscriptions: record.subscriptions,
        first_serial: record.first_serial,
        serials: record.serials,
        last_seq: record.next_seq.saturating_sub(1),
    };
    (identity, kept, details)
}

pub(crate) fn qos2_receipt_ops(ops: &[Op]) -> Vec<Op> {
    ops.iter().filter(|op| matches!(op, Op::Received { .. })).cloned().collect()
}

pub(crate) fn decode_delivery(bytes: &[u8], clock: Reading) -> Result<Delivery, &'static str> {
    let entry = store::decode_entry(bytes).map_err(|_| "a message is unreadable")?;
    let Body::Inline(message) = &entry.body else { return Err("a message has no body") };
    let message = message.clone();
    Ok(to_delivery(Stored { seq: 0, entry, message }, clock))
}

pub(crate) fn encode_entry(entry: &store::Entry, form: Form) -> Bytes {
    let mut bytes = Vec::new();
    store::encode_entry_as(entry, form, &mut bytes);
    bytes.into()
}

pub(crate) fn put_delayed(message: &Message, due: Time, client_id: &str, identity: &Identity, clock: Reading) -> Op {
    Op::PutDelayed(Box::new(delayed_row(message, due, client_id, identity, clock)))
}

pub(crate) fn delayed_row(
    message: &Message,
    due: Time,
    client_id: &str,
    identity: &Identity,
    clock: Reading,
) -> store::Delayed {
    store::Delayed {
        id: message.id,
        due: clock.to_wall(due),
        message: Arc::new(identity.attach_login(client_id, message)),
        expires_at: expiry(message, clock),
        client_id: client_id.into(),
        principal: principal(identity),
        ip: ip(identity),
    }
}

pub(crate) fn to_message_meta(waiting: Waiting, clock: Reading) -> MessageMeta {
    let stage = match waiting.packet_id {
        None => Stage::Queued,
        Some(id) if waiting.is_released => Stage::Released(id),
        Some(id) => Stage::Sent(id),
    };
    let expires_at = waiting.expires_at.map(|at| clock.to_time(at));
    MessageMeta { seq: waiting.seq, qos: waiting.qos, size: waiting.size as usize, expires_at, stage }
}

/// Only for a shared store, which uses the wall clock.
pub(crate) fn has_ended(record: &SessionRecord) -> bool {
    record.ends_at().is_some_and(|at| at <= wall_millis())
}
