//! Converts sessions and messages to stored records and back.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::time::{Reading, wall_millis};
use bytes::Bytes;
use mqtt::session::{Delivery, Granted, MessageMeta, SessionSnapshot, Stage};
use mqtt::{Message, PacketId, Time};
use store::{Body, Op, SessionRecord, Stored, UnixMillis, Waiting};

use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::former_groups::{self, Membership};
use crate::worker::sessions::replays::RetainedReplays;
use crate::worker::sessions::stored_history::{self, StoredHistory};
use crate::worker::sessions::unreleased_ids::{self, UnreleasedIds};
use crate::worker::sessions::{open_gaps, stored_tenant, suspended, unsent_jobs, user_stamp};

/// Converts a queued message. The body may later be moved to a shared record. Only a message that expires needs the clock.
pub(crate) fn to_entry(delivery: Delivery, clock: impl FnOnce() -> Reading) -> store::Entry {
    store::Entry {
        qos: delivery.qos,
        retain: delivery.retain,
        subscription_ids: delivery.subscription_ids,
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
        subscription_ids: entry.subscription_ids,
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

/// What a record has beside the state of MQTT.
#[derive(Default)]
pub(crate) struct RecordExtras {
    pub(crate) replays: RetainedReplays,
    pub(crate) former_groups: Vec<Membership>,
    pub(crate) suspended: Vec<Granted>,
    pub(crate) unsent_jobs: Vec<PacketId>,
    pub(crate) unreleased_ids: UnreleasedIds,
    pub(crate) gap_marks: Vec<mqtt::MessageId>,
    pub(crate) user_stamp: Option<u64>,
    pub(crate) history: StoredHistory,
    tenant: Option<String>,
}

impl RecordExtras {
    /// Leaves only the client's own subscriptions in the record.
    pub(crate) fn take_from(record: &mut SessionRecord) -> Self {
        Self {
            replays: RetainedReplays::take_from(record),
            former_groups: former_groups::take_from(record),
            suspended: suspended::take_from(record),
            unsent_jobs: unsent_jobs::take_from(record),
            unreleased_ids: UnreleasedIds::take_from(record),
            gap_marks: open_gaps::take_from(record),
            user_stamp: user_stamp::take_from(record),
            history: StoredHistory::take_from(record),
            tenant: stored_tenant::take_from(record),
        }
    }
}

pub(crate) fn to_record(
    entry: &Entry,
    former_groups: &[Membership],
    unsent: &[PacketId],
    clock: Reading,
) -> SessionRecord {
    let kept = entry.session.kept();
    let mut record = SessionRecord {
        client_id: (&**entry.session.client_id()).into(),
        version: kept.version,
        expiry: kept.expiry,
        detached_at: kept.detached_at.map(|at| clock.to_wall(at)),
        principal: principal(&entry.identity),
        ip: ip(&entry.identity),
        subscriptions: kept.subscriptions,
        will: kept.will,
        next_seq: kept.last_seq + 1,
        first_serial: kept.first_serial,
        serials: kept.serials,
    };
    entry.replays.add_to(&mut record);
    former_groups::add_to(&mut record, former_groups);
    suspended::add_to(&mut record, &entry.session);
    unsent_jobs::add_to(&mut record, unsent);
    unreleased_ids::add_to(&mut record, &entry.session);
    stored_tenant::add_to(&mut record, &entry.identity);
    if !entry.is_bridge() {
        stored_history::add_to(&mut record, &entry.history, entry.conn.is_some());
    }
    record
}

pub(crate) fn from_record(mut record: SessionRecord, clock: Reading) -> (Identity, SessionSnapshot, RecordExtras) {
    let mut extras = RecordExtras::take_from(&mut record);
    record.subscriptions.append(&mut extras.suspended);
    let identity = identity(record.principal, record.ip);
    let identity = identity.with_stored_tenant(extras.tenant.as_deref()).with_user_stamp(extras.user_stamp);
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
    (identity, kept, extras)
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

pub(crate) fn encode_entry(entry: &store::Entry) -> Bytes {
    let mut bytes = Vec::new();
    store::encode_entry(entry, &mut bytes);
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
