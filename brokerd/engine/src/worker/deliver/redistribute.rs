//! Gives the messages of offline group members to members that connect later, on any node. Many full queues do not fit
//! into one. So the messages move in small portions, and only while the group has a member that keeps up.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::router::Presence;

use super::members::CHECK_INTERVAL;
use super::passing::Left;
use crate::worker::shard::mailbox::Mail;
use crate::worker::shard::{Entry, Shard};

/// Milliseconds between two portions. By then, a peer has reported a member that is behind.
const INTERVAL: u64 = 100;
/// The same between two checks while no group can take messages.
const IDLE_INTERVAL: u64 = 500;
/// Groups, sessions and messages in one turn, because other clients wait meanwhile.
const AT_ONCE: usize = 2048;

/// Remembers an offline session, if it is a member of a group and has messages.
pub(crate) fn note_member(shard: &mut Shard, slot: u32, lacks_bodies: bool) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let (in_flight, _, queued, _) = entry.session.depths();
    if in_flight + queued > 0 {
        for granted in entry.session.shared_subscriptions() {
            shard.offline_members.add(&granted.filter, slot);
            shard.offline_members.unread.extend(lacks_bodies.then_some(slot));
        }
        schedule(shard, INTERVAL);
    }
}

/// An offline member has got a message of this group.
#[cold]
pub(super) fn note_message(shard: &mut Shard, group: &Arc<str>, slot: u32) {
    shard.offline_members.add(group, slot);
    schedule(shard, INTERVAL);
}

fn schedule(shard: &mut Shard, millis: u64) {
    if !shard.offline_members.is_empty() && !std::mem::replace(&mut shard.offline_members.is_scheduled, true) {
        shard.later(Duration::from_millis(millis), run);
    }
}

fn run(shard: &mut Shard) {
    shard.begin_turn();
    let (mut work, mut is_busy) = (0, false);
    if shard.wakeup.runs_timers()
        && !shard.is_stopping
        && shard.turn.service.is_serving()
        && shard.store_trouble().is_none()
    {
        is_busy = read_bodies(shard);
        while work < AT_ONCE
            && let Some(group) = shard.offline_members.next_group()
        {
            work += 1;
            if shard.has(&group, Presence::Ready) {
                work += pass_on_portion(shard, &group);
                is_busy = true;
            } else if shard.shared.index.groups().holders(&group).0 == 0 {
                shard.offline_members.of_groups.remove(&group);
            }
        }
    }
    shard.offline_members.is_scheduled = false;
    schedule(shard, if is_busy || work >= AT_ONCE { INTERVAL } else { IDLE_INTERVAL });
}

/// Whether the session is about to get a connection, or another node may have its messages too.
pub(crate) fn is_unsettled(shard: &Shard, entry: &Entry) -> bool {
    entry.is_moving() || shard.claims.pending.has(entry.session.client_id())
}

/// Has the bodies of messages read from the store. Returns whether there are any.
fn read_bodies(shard: &mut Shard) -> bool {
    let (mut unread, mut members) = (std::mem::take(&mut shard.offline_members.unread), Vec::new());
    unread.retain(|slot| {
        let Some(entry) = shard.sessions.at(*slot).filter(|entry| entry.conn.is_none()) else { return false };
        let must_wait = is_unsettled(shard, entry);
        members.extend((!must_wait).then(|| entry.handle(*slot)));
        must_wait
    });
    shard.offline_members.unread = unread;
    let has_any = !members.is_empty();
    if has_any {
        shard.shared.boxes.of(shard.worker).post(Mail::LoadedMembers(members));
    }
    has_any
}

/// Returns the number of sessions and messages that it has visited.
fn pass_on_portion(shard: &mut Shard, group: &Arc<str>) -> usize {
    let groups = shard.shared.index.groups();
    // With a hash strategy, a member counts as behind only after its next check.
    let interval = if groups.goes_by_key() { shard.shared.settings.queue_wait.max(CHECK_INTERVAL) } else { INTERVAL };
    if !groups.begin_redistribution(group, shard.turn.now, interval) {
        return 0;
    }
    // A ready member has half of its queue free. All nodes together use half of that.
    let (parts, limits) = (4 * (1 + groups.holders(group).1.iter().count()), &shard.limits.queue);
    let (mut most, mut bytes) = ((limits.depth / parts).clamp(1, AT_ONCE), (limits.bytes / parts).max(1));
    let (mut work, mut from) = (0, 0);
    while most > 0 && bytes > 0 && work < AT_ONCE {
        let slots = shard.offline_members.of_groups.get(group);
        let Some(&slot) = slots.and_then(|slots| slots.range(from..).next()) else { break };
        (work, from) = (work + 1, slot + 1);
        if shard.sessions.at(slot).is_some_and(|entry| is_unsettled(shard, entry)) {
            continue;
        }
        let take = |entry: &mut Entry| {
            let serial = entry.session.shared_subscriptions().find(|granted| granted.filter == *group)?.serial;
            Some(entry.session.reclaim_some(serial, most, bytes, &mut shard.out))
        };
        let messages =
            shard.sessions.at_mut(slot).filter(|entry| entry.conn.is_none()).and_then(take).unwrap_or_default();
        (work, most) = (work + messages.len(), most - messages.len());
        bytes = bytes.saturating_sub(messages.iter().map(|message| message.heap_size()).sum());
        if most > 0 && bytes > 0 {
            shard.offline_members.remove(group, slot);
        }
        if !messages.is_empty() {
            let left = Left { of_groups: vec![(group.clone(), messages)], gone: shard.out.changes.drain(..).collect() };
            shard.pass_on(slot, Some(left));
            shard.flush_soon();
        }
    }
    work
}
