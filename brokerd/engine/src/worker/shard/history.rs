//! The steps of a worker for one message history.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::Identity;
use brokerd_base::registry::{Epoch, Service};
use brokerd_base::router::{ANY_HISTORY_FILTER, NodeTag};
use brokerd_base::time::{Reading, wall_millis};
use brokerd_config::History;
use mqtt::session::{Delivery, Granted, Recorded, Session};
use mqtt::{Time, Version};
use store::{Sid, State, UnixMillis};

use crate::worker::sessions::entry::MoveState;
use crate::worker::sessions::message_history::{
    HistoryState, MARKER_PREFIX, SESSION_PREFIX, SINCE_CREATION, recorded_filters,
};
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;
use crate::worker::shard::history_limits::{affordable_bytes, count_drop};
use store::SessionDetails;

/// How many messages one step removes, and how many it reads.
const TRIM_MESSAGES: usize = 2048;
const CHUNK_MESSAGES: usize = 512;
const CHUNK_BYTES: usize = 1 << 20;
/// A recorded time may differ from the age of its message by this many milliseconds. Otherwise, a clock was set.
const CLOCK_TOLERANCE: u64 = 1000;
/// A history is complete this many milliseconds after a missing message, because both clocks are rounded.
const ROUNDING: u64 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryStatus {
    pub name: String,
    /// Each with the time at which it was added, or 0. A history without filters has stopped recording.
    pub filters: Vec<(String, UnixMillis)>,
    pub keep: Duration,
    pub max_bytes: u64,
    /// What it may hold now, if memory or the store is too short for `max_bytes`.
    pub reduced_bytes: Option<u64>,
    pub messages: u64,
    pub bytes: u64,
    /// The messages that were too old, or did not fit.
    pub removed: u64,
    /// Since this time, the history has every message that was acknowledged to its publisher.
    pub complete_since: UnixMillis,
    /// The end of its last restart or failover, or 0.
    pub resumed_at: UnixMillis,
    /// The time of its oldest message, or the present.
    pub oldest_at: UnixMillis,
}

/// A history that this node owns for certain.
pub(crate) struct LocalHistory<'a> {
    shard: &'a mut Shard,
    slot: Slot,
}

impl<'a> LocalHistory<'a> {
    pub(crate) fn at(shard: &'a mut Shard, slot: Slot) -> Option<Self> {
        shard.begin_turn();
        let entry = shard.sessions.at(slot).filter(|entry| entry.session.is_history())?;
        let is_owned = !shard.takeovers.is_moving_or_claimed(entry) && shard.service() != Service::Refusing;
        is_owned.then_some(Self { shard, slot })
    }

    /// Ends a granted claim. `new_sid` is set if the store had no such session.
    pub(crate) fn open(shard: &mut Shard, client_id: Arc<str>, identity: Identity, epoch: Epoch, new_sid: Option<Sid>) {
        shard.begin_turn();
        if new_sid.is_some() {
            shard.drop_outdated_session(&client_id);
        }
        let slot = shard.sessions.find(&client_id).unwrap_or_else(|| {
            let now = shard.turn.now;
            let mut empty = Session::new(client_id.clone(), Version::V5, shard.sessions.next_incarnation(), now).kept();
            empty.expiry = u32::MAX;
            let mut session = Session::restore(client_id, empty, [], [], now);
            session.number();
            shard
                .insert_offline(
                    session,
                    identity,
                    SessionDetails::default(),
                    new_sid,
                    (epoch, MoveState::Settled),
                    shard.shared.clock().wall,
                )
                .0
        });
        shard.sessions.at_mut(slot).into_iter().for_each(|entry| entry.epoch = entry.epoch.max(epoch));
        shard.save_session(slot);
    }

    fn session(&mut self) -> Option<&mut Session> {
        self.shard.sessions.at_mut(self.slot).map(|entry| &mut entry.session)
    }

    /// `None` until the history has taken over its messages after a failover, because their times are unknown.
    fn whole_session(&mut self) -> Option<&mut Session> {
        self.session().filter(|session| session.is_counted())
    }

    /// The monotonic clock together with the time that people see.
    pub(crate) fn clock(&self) -> Reading {
        Reading { now: self.shard.shared.now(), wall: wall_millis() }
    }

    fn update(&mut self, change: impl FnOnce(&mut HistoryState)) -> Option<()> {
        let session = self.session()?;
        let mut state = HistoryState::of(session);
        change(&mut state);
        if state != HistoryState::of(session) {
            state.write(session);
            self.shard.save_session(self.slot);
        }
        let session = &mut self.shard.sessions.at_mut(self.slot)?.session;
        let reduced = self.shard.shared.histories.reduced_sizes.lock().get(&**session.client_id()).copied();
        session.make_history(state.max_bytes.min(reduced.unwrap_or(u64::MAX)));
        Some(())
    }

    /// Measures how much the history may hold. The next update applies that.
    fn give_way(&mut self, max_bytes: u64) -> Option<()> {
        let entry = self.shard.sessions.at(self.slot)?;
        let (client_id, affordable) = (entry.session.client_id(), affordable_bytes(&self.shard.shared, entry));
        let mut reduced_sizes = self.shard.shared.histories.reduced_sizes.lock();
        if affordable >= max_bytes {
            reduced_sizes.remove(&**client_id);
            return Some(());
        }
        reduced_sizes.insert(client_id.to_string(), affordable);
        Some(())
    }

    /// Shrinks the history to what its store can afford now. Returns whether more messages have to go.
    pub(crate) fn shrink(&mut self) -> Option<bool> {
        let max_bytes = HistoryState::of(self.session()?).max_bytes;
        self.give_way(max_bytes)?;
        self.update(|_| {})?;
        self.trim()
    }

    /// Returns the version of the new routes, or 0.
    pub(crate) fn configure(&mut self, wanted: &History) -> Option<u64> {
        let keep_millis = u64::try_from(wanted.keep.as_millis()).unwrap_or(u64::MAX);
        self.give_way(wanted.max_bytes)?;
        self.update(|state| (state.keep_millis, state.max_bytes) = (keep_millis, wanted.max_bytes))?;
        let present: Vec<Granted> = recorded_filters(self.session()?).cloned().collect();
        let mut since = u32::try_from(wall_millis().div_ceil(1000)).unwrap_or(u32::MAX);
        if present.is_empty() && !wanted.filters.is_empty() {
            self.mark_gap()?;
            since = SINCE_CREATION;
        }
        let (is_partitioned, partitioned) = (self.is_partitioned(), &self.shard.shared.histories.partitioned);
        let was_partitioned = partitioned.lock().remove(&wanted.name);
        partitioned.lock().extend(is_partitioned.then(|| wanted.name.clone()));
        if is_partitioned || was_partitioned {
            self.mark_gap()?;
        }
        let mut version = 0;
        let markers = [format!("{MARKER_PREFIX}{}", wanted.name), ANY_HISTORY_FILTER.to_owned()];
        for filter in wanted.filters.iter().chain(&markers) {
            if self.session()?.subscription_to(filter).is_none() {
                let granted = self.session()?.history().subscribe(filter, since)?;
                version = version.max(self.shard.add_to_index(self.slot, &granted));
                self.shard.save_session(self.slot);
            }
        }
        for former in present.iter().filter(|it| wanted.filters.iter().all(|filter| **filter != *it.filter)) {
            self.shard.unsubscribe_for_operator(self.slot, &former.filter);
        }
        Some(version)
    }

    /// Without replicas, nodes behind a partition acknowledge messages that may never arrive here.
    fn is_partitioned(&self) -> bool {
        let forward = &self.shard.shared.forward;
        forward.names(forward.away()).iter().any(|down| forward.unreachable(0).contains(&NodeTag::of_name(down)))
    }

    /// Records that messages before now may be missing.
    pub(crate) fn mark_gap(&mut self) -> Option<()> {
        let next_seq = self.session()?.last_seq() + 1;
        self.update(|state| (state.complete_since, state.first_seq) = (wall_millis(), next_seq))
    }

    /// Records that the store lacks this message. After a restart, nothing else would show that.
    pub(crate) fn mark_lost(&mut self, lost: &Recorded) -> Option<()> {
        let since = self.clock().to_wall(lost.arrived_at) + ROUNDING;
        self.update(|state| {
            if state.first_seq <= lost.seq {
                (state.complete_since, state.first_seq) = (since.max(state.complete_since), lost.seq + 1);
            }
        })
    }

    pub(crate) fn is_store_down(&self) -> bool {
        self.shard.shared.store.as_ref().is_some_and(|store| matches!(store.state(), State::Down(_)))
    }

    /// Records a gap between the archived messages and the history's own, which will follow them.
    pub(crate) fn mark_end_of_archive(&mut self) -> Option<()> {
        let own = (self.complete_since()?, self.session()?.last_seq() + 1);
        self.update(|state| (state.complete_since, state.first_seq) = own)
    }

    pub(crate) fn first_seq_after_gap(&mut self) -> Option<u64> {
        Some(HistoryState::of(self.session()?).first_seq)
    }

    /// Removes some messages that are too old or do not fit. Returns whether more are left.
    pub(crate) fn trim(&mut self) -> Option<bool> {
        if self.is_store_down() || !self.shard.service().is_serving() || self.shard.wakeup.is_importing {
            return None;
        }
        let (clock, complete_since, is_stored) = (self.clock(), self.complete_since()?, self.sid().is_some());
        let session = self.whole_session()?;
        if is_stored {
            session.history().unload();
        }
        let cutoff = clock.now.before_millis(HistoryState::of(session).keep_millis);
        let first_seq = session.history().seq_at(cutoff);
        if first_seq > session.history().seq_at(Time(0)) {
            let since = complete_since.max(after_removal(cutoff, clock));
            self.update(|state| (state.complete_since, state.first_seq) = (since, first_seq.max(state.first_seq)))?;
        }
        let mut removed = 0;
        self.shard.step_session(self.slot, |it, _, _, out| removed = it.history().trim(first_seq, TRIM_MESSAGES, out));
        Some(removed == TRIM_MESSAGES)
    }

    fn complete_since(&mut self) -> Option<UnixMillis> {
        let (clock, session) = (self.clock(), self.session()?);
        let state = HistoryState::of(session);
        let oldest = session.history().range(&(0..u64::MAX)).next().filter(|(oldest, _)| oldest.seq > state.first_seq);
        let after_drops = oldest.map_or(0, |(oldest, _)| after_removal(oldest.arrived_at, clock));
        Some(state.complete_since.min(clock.wall).max(after_drops))
    }

    pub(crate) fn status(&mut self) -> Option<HistoryStatus> {
        let client_id = self.shard.sessions.client_id(self.slot);
        let reduced_bytes = self.shard.shared.histories.reduced_sizes.lock().get(&*client_id).copied();
        let (clock, complete_since, session) = (self.clock(), self.complete_since()?, self.session()?);
        let oldest = session.history().range(&(0..u64::MAX)).next().map_or(clock.now, |(it, _)| it.arrived_at);
        let (state, (.., messages, bytes)) = (HistoryState::of(session), session.depths());
        let added_at = |it: &Granted| if it.id == SINCE_CREATION { 0 } else { u64::from(it.id) * 1000 };
        Some(HistoryStatus {
            name: session.client_id().strip_prefix(SESSION_PREFIX)?.to_owned(),
            filters: recorded_filters(session).map(|it| (it.filter.to_string(), added_at(it))).collect(),
            keep: Duration::from_millis(state.keep_millis),
            max_bytes: state.max_bytes,
            reduced_bytes,
            messages: messages as u64,
            bytes: bytes as u64,
            removed: session.last_seq().saturating_sub(messages as u64),
            complete_since,
            resumed_at: state.resumed_at,
            oldest_at: clock.to_wall(oldest),
        })
    }

    /// The sequence numbers of all messages whose [`recorded_time`] may lie between these times.
    pub(crate) fn seqs_between(&mut self, since: UnixMillis, until: UnixMillis) -> Option<Range<u64>> {
        let (clock, queue) = (self.clock(), self.whole_session()?.history());
        let [from, to] = [since.saturating_sub(CLOCK_TOLERANCE), until.saturating_add(CLOCK_TOLERANCE)];
        Some(queue.seq_at(clock.to_time(from))..queue.seq_at(clock.to_time(to)))
    }

    /// Some messages from one end of `seqs`, the oldest first.
    pub(crate) fn chunk(&mut self, seqs: &Range<u64>, from_newest: bool) -> Option<Vec<Recorded>> {
        let queue = self.whole_session()?.history();
        let (mut messages, mut chunk, mut bytes) = (queue.range(seqs), Vec::new(), 0);
        while chunk.len() < CHUNK_MESSAGES && bytes < CHUNK_BYTES {
            let Some((message, size)) = (if from_newest { messages.next_back() } else { messages.next() }) else {
                break;
            };
            bytes += size;
            chunk.push(message);
        }
        chunk.sort_unstable_by_key(|message| message.seq);
        Some(chunk)
    }

    pub(crate) fn handle(&self) -> Option<SessionHandle> {
        self.shard.sessions.handle(self.slot)
    }

    pub(crate) fn remove(&mut self, seqs: &[u64]) {
        self.shard.step_session(self.slot, |session, _, _, out| session.remove_queued(seqs, out));
    }

    pub(crate) fn sid(&self) -> Option<Sid> {
        self.shard.sessions.at(self.slot)?.sid()
    }

    pub(crate) const fn shard(&mut self) -> &mut Shard {
        self.shard
    }

    /// Adds messages with their earlier times, and removes those before `first_seq`.
    pub(crate) fn append_archived(&mut self, messages: impl Iterator<Item = Delivery>, first_seq: u64) -> Option<()> {
        let mut queue = self.shard.sessions.at_mut(self.slot)?.session.history();
        messages.for_each(|message| queue.append_archived(message, &mut self.shard.out));
        queue.remove_before(first_seq, &mut self.shard.out);
        self.shard.record_changes(self.slot);
        Some(())
    }

    pub(crate) fn repair_times(&mut self) -> Option<()> {
        let now = self.shard.turn.now;
        self.session().map(|session| session.history().repair_times(now))
    }
}

/// The time of the turn may be long before that in the receipt. The history would then claim to be complete too early.
#[cold]
#[inline(never)]
pub(super) fn record(shard: &mut Shard, slot: Slot, delivery: &Delivery) {
    if delivery.message.topic_bytes() == ANY_HISTORY_FILTER.as_bytes() {
        LocalHistory { shard, slot }.mark_gap(); // another node reports that
        return;
    }
    // Such a message would push out all others, and the next one would push it out.
    if shard.sessions.at_mut(slot).is_some_and(|entry| !entry.session.history().can_hold(delivery)) {
        count_drop(shard, &delivery.message);
        LocalHistory { shard, slot }.mark_gap();
        return;
    }
    let now = shard.shared.now();
    shard.step_session(slot, |session, limits, _, out| session.deliver(delivery, limits, now, out));
}

/// A time after the [`recorded_time`] of every removed message that had arrived by `arrived_at`. The receipts of these
/// messages are gone, and their times come from another reading of the clock, in another thread, process or node.
fn after_removal(arrived_at: Time, clock: Reading) -> UnixMillis {
    (clock.to_wall(arrived_at) + CLOCK_TOLERANCE).min(clock.wall + 1)
}

/// The time in the receipt is the same in every search. If a clock was set since, the age of the message counts.
pub(crate) fn recorded_time(arrived_at: Time, body: &Delivery, clock: Reading) -> UnixMillis {
    let by_age = clock.to_wall(arrived_at);
    let of_receipt = body.tags.receipt().map(|receipt| receipt.at);
    of_receipt.filter(|at| at.abs_diff(by_age) < CLOCK_TOLERANCE).unwrap_or(by_age)
}
