//! Makes the tenant that fills the queue of a bridge bear the drops or refusals.
//! docs/contributing/decisions/0076-the-cause-of-a-shortage-bears-it.md

use std::sync::Arc;

use brokerd_base::router::{Subscriber, full_queue_filter};
use mqtt::session::{Change, Delivery, MessageMeta, QueueLimits, Stage, WhenFull};
use mqtt::{Qos, topic};
use store::Sid;

use crate::worker::mailbox::command::Task;
use crate::worker::parts::queue_shares::QueueAccount;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::settings::custom_queues::BRIDGE_NOTES;
use crate::worker::shard::Shard;

/// A drop passes over the whole queue, so it frees this part of it.
const DROPPED_PART: usize = 64;
/// A refused tenant is accepted again when it can add this part of the queue, because each change reaches all nodes.
const FREED_PART: usize = 16;

/// The form of a topic or filter in the rows of a queue that refuses only one tenant.
pub(super) fn for_tenant(tenant: &str, topic: &str) -> String {
    format!("$tenant/{tenant}/{topic}")
}

/// Whether this is the queue of a bridge that may have messages of several tenants. An uncounted queue drops nothing.
pub(super) fn is_shared_by_tenants(shard: &Shard, slot: Slot) -> bool {
    (shard.shared.tenants.has_neighbours() || shard.queue_shares.contains_key(&slot))
        && shard
            .sessions
            .at(slot)
            .is_some_and(|it| it.is_bridge() && !it.session.is_history() && it.session.is_counted())
}

/// Delivers a message to such a queue.
#[cold]
#[inline(never)]
pub(super) fn deliver(shard: &mut Shard, slot: Slot, delivery: &Delivery) {
    open_account(shard, slot);
    let Some((limits, queued)) = queue_state(shard, slot) else { return };
    let (tenant, size) = (delivery.message.tenant(), delivery.message.heap_size());
    let refuses = limits.when_full == WhenFull::Refuse;
    let is_in_share =
        shard.queue_shares.get(&slot).is_none_or(|account| account.bytes.admits(tenant, size, queued, limits.bytes));
    if refuses && !is_in_share {
        begin_refusing(shard, slot, tenant);
        if delivery.message.qos == Qos::AtMostOnce {
            return shard.step_session(slot, |_, _, _, out| out.drop_new(delivery));
        }
    } else if limits.when_full == WhenFull::DropOldest && queued + size > limits.bytes {
        // Unread messages may be those of a small tenant, so they count only once their tenants are known.
        let unread = shard.queue_shares.get(&slot).map_or(0, QueueAccount::unread_bytes);
        make_room(shard, slot, tenant, size, (queued.saturating_sub(unread), limits.bytes));
        if unread > 0 {
            return shard.step_session(slot, |session, limits, now, out| {
                let mut limits = limits.clone();
                limits.queue.bytes = limits.queue.bytes.saturating_add(unread);
                session.deliver(delivery, &limits, now, out);
            });
        }
    }
    shard.step_session(slot, |session, limits, now, out| session.deliver(delivery, limits, now, out));
}

fn queue_state(shard: &Shard, slot: Slot) -> Option<(QueueLimits, usize)> {
    let entry = shard.sessions.at(slot)?;
    let limits = shard.shared.settings.custom_queues.limits_for_tag(entry.queue_limits_index());
    Some((
        QueueLimits { bytes: super::queue_space::bridge_limit(shard, entry), ..limits.queue.clone() },
        entry.session.depths().3,
    ))
}

fn open_account(shard: &mut Shard, slot: Slot) {
    let Some(entry) = shard.sessions.at_mut(slot) else { return };
    if !entry.session.is_kept() {
        entry.session.number();
    } else if shard.queue_shares.contains_key(&slot) {
        return;
    }
    let mut account = QueueAccount::default();
    let unreleased = entry.session.messages().filter(|(meta, _)| !matches!(meta.stage, Stage::Released(_)));
    for (MessageMeta { seq, size, .. }, body) in unreleased {
        match body {
            Some(delivery) => account.add(seq, size, delivery.message.tenant()),
            None => account.add_unread(seq, size),
        }
    }
    if account.unread().is_some() {
        shard.shared.mailboxes.get(shard.worker).spawn(Task::ReadTenants(entry.handle(slot)));
    }
    close_account(shard, slot);
    shard.queue_shares.insert(slot, account);
}

/// Call this when the session ends or leaves, and when its subscriptions or limits change.
pub(super) fn close_account(shard: &mut Shard, slot: Slot) {
    let Some(account) = shard.queue_shares.remove(&slot) else { return };
    account.refused.into_values().for_each(|rows| remove_rows(shard, slot, &rows));
}

/// The account of a session with its number in the store.
pub(crate) fn stored_account(shard: &mut Shard, session: SessionHandle) -> Option<(Sid, &mut QueueAccount)> {
    shard.sessions.get(session)?.sid().zip(shard.queue_shares.get_mut(&session.slot))
}

/// Applies the changes of the last step to the account.
#[inline(never)]
pub(super) fn record_step(shard: &mut Shard, slot: Slot) {
    let Some(account) = shard.queue_shares.get_mut(&slot) else { return };
    for change in &shard.out.changes {
        match change {
            Change::Queued { seq, delivery, .. } => {
                account.add(*seq, delivery.message.heap_size(), delivery.message.tenant())
            }
            Change::Gone { seq } => account.remove(*seq),
            _ => {}
        }
    }
    if !account.refused.is_empty() {
        end_refusing_within_share(shard, slot);
    }
}

fn make_room(shard: &mut Shard, slot: Slot, tenant: &str, size: usize, (queued, limit): (usize, usize)) {
    let Some((entry, account)) = shard.sessions.at(slot).zip(shard.queue_shares.get_mut(&slot)) else { return };
    let Some(excess) = (queued + size).checked_sub(limit).filter(|excess| *excess > 0) else { return };
    let first_queued = entry.session.queued_after(0, 1).first().map_or(u64::MAX, |(seq, _)| *seq);
    let seqs = account.take_oldest(tenant, first_queued, excess.max(limit / DROPPED_PART), (queued, limit));
    if !seqs.is_empty() {
        shard.step_session(slot, |session, _, _, out| session.drop_queued(&seqs, out));
    }
}

fn begin_refusing(shard: &mut Shard, slot: Slot, tenant: &str) {
    let Some((entry, account)) = shard.sessions.at(slot).zip(shard.queue_shares.get_mut(&slot)) else { return };
    if account.refused.contains_key(tenant) {
        return;
    }
    let filters = entry.session.subscriptions().filter(|granted| !granted.filter.starts_with(BRIDGE_NOTES));
    let rows = filters.map(|granted| full_queue_filter(&for_tenant(tenant, &granted.filter)));
    let rows: Vec<Arc<str>> = rows.filter(|row| topic::valid_filter(row)).map(Into::into).collect();
    let (worker, qos) = (shard.worker, Qos::AtLeastOnce);
    let subscriber = Subscriber { session: slot.0, serial: 0, subscription_id: 0, worker, qos, flags: 0 };
    for row in &rows {
        shard.shared.index.subscribe(row, subscriber, || shard.shared.forward.route_changed(row, true));
    }
    account.refused.insert(tenant.into(), rows);
    let limit = format!("the tenant {tenant:?} has its share of the queue of {}", entry.session.client_id());
    shard.log().node_limit("messages of a tenant", &limit);
}

fn end_refusing_within_share(shard: &mut Shard, slot: Slot) {
    let Some((limits, queued)) = queue_state(shard, slot) else { return };
    let Some(QueueAccount { bytes, refused, .. }) = shard.queue_shares.get_mut(&slot) else { return };
    let has_room = |tenant: &Arc<str>, _: &mut _| bytes.admits(tenant, limits.bytes / FREED_PART, queued, limits.bytes);
    let rows: Vec<Arc<str>> = refused.extract_if(.., has_room).flat_map(|(_, rows)| rows).collect();
    remove_rows(shard, slot, &rows);
}

fn remove_rows(shard: &Shard, slot: Slot, rows: &[Arc<str>]) {
    for row in rows {
        let withdraw = || _ = shard.shared.forward.route_changed(row, false);
        shard.shared.index.unsubscribe(row, shard.worker, slot.0, withdraw);
    }
}
