//! The steps of a worker for segments: a session leaves its queue to one, or takes its messages over. The tasks in
//! `transfer::segments` call them. docs/contributing/decisions/0093-a-backlog-stays-in-a-segment.md

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use brokerd_access::auth::{Identity, Principal};
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Epoch, Fetch, Service};
use mqtt::Version;
use mqtt::session::{Segment, Session, SessionSnapshot};
use store::{Op, SegmentPage, SessionDetails, Sid, segment_client_id, segment_id};

use crate::worker::journal::records;
use crate::worker::sessions::entry::MoveState;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::paging::PageRequest;
use crate::worker::shard::{Shard, ended_members, submit};

/// A session with this many segments takes its newest messages along instead, so that its record stays small.
const MAX_SEGMENTS: usize = 64;
/// The messages that one step removes from a segment.
const TRIM_MESSAGES: usize = 2048;
/// After this many milliseconds, a session that no node has cannot be on its way between two nodes.
const MISSING_TIMEOUT: u64 = 10_000;

/// What a node does before it gives the first page of a session to another node.
pub(crate) enum Split {
    None,
    /// Another request is splitting the session, or has done so after this move began.
    Busy,
    Now(SessionHandle),
}

/// Call this after the request was found valid. End [`Split::Now`] with [`end_split`].
pub(crate) fn begin_split(shard: &mut Shard, fetch: &Fetch) -> Split {
    let Some((slot, entry)) = shard.sessions.find_entry(&fetch.client_id) else { return Split::None };
    let (handle, session) = (entry.handle(slot), &entry.session);
    let is_outdated = shard.segments.reader(handle).is_some_and(|reader| reader.split_for > fetch.epoch);
    if is_outdated || shard.segments.splitting.contains(&handle) {
        return Split::Busy;
    }
    let is_first = fetch.is_head && fetch.offset == 0 && fetch.after != Fetch::NO_MESSAGE;
    // Nobody waits for the others, and a history is searched by time.
    let has_client = segment_id(session.client_id()).is_none() && !session.is_history() && !entry.is_superseded();
    let must_split = is_first
        && has_client
        && entry.sid().is_some()
        && shard.turn.service.is_replicated()
        && session.has_long_own_queue(shard.shared.settings.limits_of(session))
        && session.segments().count() < MAX_SEGMENTS
        && !ended_members::may_have_jobs(shard, slot)
        && shard.shared.cluster.may_leave_segments();
    if !must_split {
        return Split::None;
    }
    shard.segments.splitting.insert(handle);
    Split::Now(handle)
}

pub(crate) fn end_split(shard: &mut Shard, session: SessionHandle) {
    shard.segments.splitting.remove(&session);
}

/// The next read for the messages in flight, which move with the session.
pub(crate) fn unloaded_window(shard: &Shard, session: SessionHandle) -> Option<PageRequest> {
    shard.page_request(session, shard.sessions.get(session)?.session.first_unloaded_in_flight()?)
}

/// Makes the stored queue of a departing session a segment. The session continues in the store under `new_sid`, which was
/// claimed with `stored_epoch`.
pub(crate) fn split(shard: &mut Shard, session: SessionHandle, (new_sid, stored_epoch): (Sid, Epoch), claim: Epoch) {
    shard.begin_turn();
    shard.catch_up(session.slot);
    shard.submit();
    let mailboxes = &shard.shared.mailboxes;
    let is_here = |id: &u64| mailboxes.worker_of(&segment_client_id(*id)) == shard.worker;
    let id = std::iter::repeat_with(platform::random).find(is_here).unwrap_or_default();
    let (now, incarnation) = (shard.turn.now, shard.sessions.next_incarnation());
    let entry = shard.sessions.get_mut(session).filter(|entry| {
        let is_unchanged = entry.is_departing && entry.conn.is_none() && entry.epoch >= stored_epoch;
        is_unchanged && shard.turn.service.is_serving() && entry.session.first_unloaded_in_flight().is_none()
    });
    let Some((old_sid, entry)) = entry.and_then(|entry| Some((entry.sid()?, entry))) else {
        return shard.push_op(Op::DropSession { sid: new_sid, epoch: stored_epoch.0 });
    };
    let (epoch, client_id) = (entry.epoch, segment_client_id(id));
    let empty = Session::new(client_id.as_str().into(), Version::V5, incarnation, now).kept();
    let mut holder = Session::restore(client_id.into(), SessionSnapshot { expiry: u32::MAX, ..empty }, [], [], now);
    let in_flight = entry.session.waiting().take_while(|(_, packet_id, _)| packet_id.is_some());
    let removals: Vec<Op> = in_flight.map(|(seq, ..)| Op::Ack { sid: old_sid, epoch: epoch.0, seq }).collect();
    entry.session.leave_queue_to(&mut holder, id, &mut shard.out);
    if let Some(reader) = shard.segments.add(session, entry.session.segments()) {
        reader.split_for = claim;
    }
    shard.sessions.set_sid(session.slot, Some(new_sid));
    shard.journal.ops.extend([Op::use_whole_reserve(), Op::must_fit()].into_iter().chain(removals));
    shard.record_changes(session.slot);
    let identity = Identity::new(Principal::bridge(), Ipv4Addr::UNSPECIFIED.into());
    let (state, wall) = ((epoch, MoveState::Settled), shard.shared.clock().wall);
    let (slot, _) = shard.insert_offline(holder, identity, SessionDetails::default(), Some(old_sid), state, wall);
    shard.unload_bodies(slot);
    shard.recount_soon(slot);
    // The segment must give up the client id first.
    let rename = shard.sessions.handle(slot).and_then(|holder| submit::save_op(shard, holder));
    shard.journal.ops.extend(rename);
    shard.save_session(session.slot);
    shard.log().session_state(session.slot, "a session has left its backlog on this node");
}

/// The node that has answered the last read of this session.
pub(crate) fn last_holder(shard: &mut Shard, session: SessionHandle) -> Option<String> {
    shard.segments.reader(session)?.holder.clone()
}

/// Stores the first messages of a segment in the session's own queue, together with the new beginning of the segment.
/// Returns their numbers, unless the page is outdated.
pub(crate) fn take_over(
    shard: &mut Shard,
    request: PageRequest,
    page: SegmentPage,
    holder: Option<String>,
) -> Option<RangeInclusive<u64>> {
    shard.begin_turn();
    let (clock, slot) = (shard.shared.clock(), request.session.slot);
    // Another node may have the record of a moving session already.
    let entry =
        shard.sessions.get_mut(request.session).filter(|it| it.sid() == Some(request.sid) && !it.is_moving())?;
    let seqs = request.first..=page.up_to.clamp(request.first, request.last);
    let messages = page.messages.into_iter().map(|stored| (stored.seq, records::to_delivery(stored, clock)));
    entry.session.take_over(&seqs, messages.collect(), &mut shard.out).then_some(())?;
    if entry.session.is_history() && entry.session.is_counted() {
        entry.session.history().repair_times(shard.turn.now);
    }
    if let Some(reader) = shard.segments.reader(request.session) {
        (reader.holder, reader.missing_since) = (holder, None);
    }
    // The store must not take the record without the messages.
    shard.journal.ops.extend([Op::use_whole_reserve(), Op::must_fit()]);
    shard.record_changes(slot);
    shard.save_session(slot);
    shard.review_loaded_page(slot);
    Some(seqs)
}

/// Leaves the messages that were taken over in the background to the store.
pub(crate) fn unload(shard: &mut Shard, session: SessionHandle, seqs: &RangeInclusive<u64>) {
    let needs_bodies = |session: &Session| session.holds_bodies() && !session.is_history();
    if let Some(entry) = shard.sessions.get_mut(session).filter(|it| it.sid().is_some() && !needs_bodies(&it.session)) {
        entry.session.unload_range(seqs, shard.shared.settings.limits_of(&entry.session));
        shard.refill_output(session.slot);
    }
}

/// Segments outlive the replicas of their cluster, if an operator turns these off.
fn knows_all_stores(shard: &Shard) -> bool {
    let service = shard.turn.service;
    service == Service::Serving || service == Service::Unreplicated && shard.shared.forward.away().is_empty()
}

/// Records that all members deny having a segment. Returns whether the session must go on without its messages.
pub(crate) fn is_lost(shard: &mut Shard, session: SessionHandle, segment: Segment) -> bool {
    shard.begin_turn();
    let is_proof = knows_all_stores(shard);
    let Some(reader) = shard.segments.reader(session) else { return false };
    if !is_proof {
        reader.missing_since = None;
        return false;
    }
    // The view knows every store, but not the replica that a node took along when it failed.
    let timeout = segment.replica_sid.map_or(MISSING_TIMEOUT, |_| shard.shared.settings.abandoned_after);
    let is_lost = shard.turn.now.since(*reader.missing_since.get_or_insert(shard.turn.now)) >= timeout;
    if is_lost && let Some(entry) = shard.sessions.get(session) {
        let lost = segment.last - segment.first + 1;
        shard.counters.add(Counter::StoreLost, lost);
        tracing::error!(client = &**entry.session.client_id(), lost, "no node has the backlog of a session any more");
    }
    is_lost
}

/// The first number that this worker's sessions need of each segment. `None` while sessions may be on their way to it.
pub(crate) fn references(shard: &mut Shard) -> Option<BTreeMap<u64, u64>> {
    shard.begin_turn();
    if !knows_all_stores(shard) || shard.wakeup.is_importing || !shard.wakeup.timers_started {
        return None;
    }
    let current = |session| shard.sessions.get(session).map(|it| it.session.segments().collect()).unwrap_or_default();
    Some(shard.segments.report(shard.turn.now, current))
}

/// The segments that this worker holds.
pub(crate) fn held(shard: &mut Shard) -> Vec<u64> {
    shard.sessions.bridges().filter_map(|entry| segment_id(entry.session.client_id())).collect()
}

/// The client id and the segment of each reference.
pub(crate) fn readers(shard: &mut Shard) -> Vec<(Arc<str>, u64)> {
    let sessions = shard.segments.sessions().filter_map(|session| Some(&shard.sessions.get(session)?.session));
    sessions.flat_map(|session| session.segments().map(|segment| (session.client_id().clone(), segment.id))).collect()
}

/// Removes some messages before `first`, or the whole segment without that. Returns whether more are left to remove.
pub(crate) fn trim(shard: &mut Shard, id: u64, first: Option<u64>) -> bool {
    shard.begin_turn();
    let is_settled = |entry: &_| !shard.takeovers.is_moving_or_claimed(entry) && shard.turn.service.is_serving();
    let Some(slot) = shard.sessions.find_if(&segment_client_id(id), is_settled) else { return false };
    let mut has_more = false;
    if let Some(first) = first {
        shard.step_session(slot, |session, _, _, out| has_more = session.remove_before(first, TRIM_MESSAGES, out));
    } else {
        shard.unstore_session(slot);
        if let Some((client_id, epoch)) = shard.evict_session(slot) {
            shard.shared.cluster.release(&client_id, epoch);
        }
    }
    has_more
}

/// How many messages of segments, bridges and histories this worker has not given to other nodes yet.
pub(crate) fn count_unmoved(shard: &mut Shard) -> u64 {
    let unmoved = |session: &Session| {
        let after_fetch =
            shard.takeovers.fetched_seq(session.client_id()).map(|seq| session.last_seq().saturating_sub(seq));
        after_fetch.unwrap_or(u64::MAX).min(session.count_own_queued() as u64)
    };
    shard.sessions.bridges().map(|entry| unmoved(&entry.session)).sum()
}
