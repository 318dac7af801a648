//! Derives the state of each group member from its connection, its queue and its progress.

use std::collections::BTreeMap;

use brokerd_access::auth::Policy;
use brokerd_base::router::MemberState;
use brokerd_base::time::Reading;
use mqtt::Time;
use mqtt::session::{QueueLimits, Session};
use platform::hash::HashMap;
use store::SessionRecord;

use crate::worker::journal::records;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::side_lists::SideLists;
use crate::worker::sessions::table::{SessionHandle, Slot};
use store::Membership;

/// With a hash strategy, a member keeps its share until it has received nothing in this many checks.
const MAX_IDLE_CHECKS: u8 = 5;
/// Seconds until a member offers jobs again that were too large for another member.
const LARGE_JOBS_RETRY_SECS: u64 = 5;

/// Whether a further message would make the queue drop one.
pub(crate) fn is_queue_full(session: &Session, limits: &QueueLimits) -> bool {
    !has_capacity_for(session, limits, 1)
}

pub(crate) fn has_capacity_for(session: &Session, limits: &QueueLimits, size: usize) -> bool {
    let (_, _, messages, bytes) = session.depths();
    if session.is_flowing() && limits.flowing_bytes > 0 {
        return bytes + size <= limits.flowing_bytes && !limits.refuses(bytes);
    }
    messages < limits.depth && bytes + size <= limits.bytes
}

/// What [`GroupMembers::update`] has found.
pub(crate) struct Update {
    pub(crate) state: MemberState,
    pub(crate) has_changed: bool,
    /// Whether the caller must schedule a call of [`GroupMembers::check`].
    pub(crate) needs_check: bool,
}

/// The deliveries of a member at the start of an interval, and those that it should have at the end.
#[derive(Clone, Copy, Default)]
struct Interval {
    delivered: u64,
    goal: u64,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    /// Whether the member took less than half of its queue in the last interval.
    lags: bool,
    /// Whether its groups prefer other members.
    is_skipped: bool,
    idle_checks: u8,
}

struct Member {
    state: MemberState,
    /// From half of the limit, until the queue is below a quarter again.
    has_long_queue: bool,
    progress: Progress,
    /// It offers no payloads of this size or more, until this time.
    kept_size: (usize, Time),
    /// Exists while a check is scheduled.
    interval: Option<Interval>,
}

impl Member {
    const fn is_draining(&self) -> bool {
        self.has_long_queue && !self.state.is_offline()
    }
}

pub(crate) struct GroupMembers {
    /// A session has at most one former group for each of its jobs.
    pub(crate) former: SideLists<Membership>,
    /// The unsent jobs at the end of each member's last connection. A job that moves stays listed, because it stays stored
    /// until its next member has it.
    pub(crate) unsent: SideLists<mqtt::PacketId>,
    /// Until then, a shared store may have members that no node has adopted yet.
    pub(crate) incomplete_until: Time,
    /// The current and former members, by slot, that may have jobs only in the store, as after a restart.
    with_unread_jobs: BTreeMap<Slot, SessionHandle>,
    goes_by_key: bool,
    members: HashMap<SessionHandle, Member>,
    /// The number of connected members with a long queue. Any acknowledgement may change their state.
    draining: usize,
}

impl GroupMembers {
    pub(crate) fn new(goes_by_key: bool) -> Self {
        Self {
            former: SideLists::default(),
            unsent: SideLists::default(),
            incomplete_until: Time(0),
            with_unread_jobs: BTreeMap::new(),
            goes_by_key,
            members: HashMap::default(),
            draining: 0,
        }
    }

    /// The stored form of a session, with its former groups, its unsent jobs and the stamp of its user.
    pub(crate) fn record_of(&self, entry: &Entry, slot: Slot, policy: &Policy, clock: Reading) -> SessionRecord {
        let session = entry.handle(slot);
        let mut record = records::to_record(entry, self.former.of(session), self.unsent.of(session), clock);
        record.details.user_stamp = policy.user_stamp(&entry.identity);
        record
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    #[inline]
    pub(crate) const fn has_draining(&self) -> bool {
        self.draining > 0
    }

    pub(crate) fn insert(&mut self, session: SessionHandle) {
        let progress = Progress::default();
        let member = Member {
            state: MemberState::Ready,
            has_long_queue: false,
            progress,
            kept_size: (usize::MAX, Time(0)),
            interval: None,
        };
        self.members.entry(session).or_insert(member);
    }

    pub(crate) fn remove(&mut self, session: SessionHandle) {
        if let Some(member) = self.members.remove(&session) {
            self.draining -= usize::from(member.is_draining());
        }
    }

    pub(crate) fn set_unread_jobs(&mut self, session: SessionHandle, has_unread_jobs: bool) {
        if has_unread_jobs {
            self.with_unread_jobs.insert(session.slot, session);
        } else if self.has_unread_jobs(session) {
            self.with_unread_jobs.remove(&session.slot);
        }
    }

    pub(crate) fn has_unread_jobs(&self, session: SessionHandle) -> bool {
        self.with_unread_jobs.get(&session.slot) == Some(&session)
    }

    /// The member has got a job that was too large for another. Such jobs would only come back if they moved.
    pub(crate) fn keep_large_jobs(&mut self, session: SessionHandle, size: usize, now: Time) {
        if let Some(member) = self.members.get_mut(&session) {
            member.kept_size = match member.kept_size {
                (kept, until) if now < until => (kept.min(size), until),
                _ => (size, now.after_secs(LARGE_JOBS_RETRY_SECS)),
            };
        }
    }

    /// The smallest payload that the member does not offer.
    pub(crate) fn kept_size(&self, session: SessionHandle, now: Time) -> usize {
        match self.members.get(&session).map(|member| member.kept_size) {
            Some((size, until)) if now < until => size,
            _ => usize::MAX,
        }
    }

    /// A new connection does not inherit the slowness of the last one.
    pub(crate) fn reset_progress(&mut self, session: SessionHandle) {
        if let Some(member) = self.members.get_mut(&session) {
            member.progress = Progress::default();
            member.interval = member.interval.map(|_| Interval::default());
        }
    }

    /// Returns `None` for a session that is no member. `lacks_store` means that its store refuses messages.
    pub(crate) fn update(
        &mut self,
        slot: Slot,
        entry: &Entry,
        limits: &QueueLimits,
        lacks_store: bool,
    ) -> Option<Update> {
        let member = self.members.get_mut(&entry.handle(slot))?;
        let (_, _, messages, bytes) = entry.session.depths();
        self.draining -= usize::from(member.is_draining());
        let parts = if member.has_long_queue { 4 } else { 2 };
        member.has_long_queue = messages * parts >= limits.depth || bytes * parts >= limits.bytes;
        let is_full = lacks_store || member.has_long_queue && is_queue_full(&entry.session, limits);
        // A resumed session gets nothing until its permissions are checked.
        let is_offline = entry.conn.is_none() || member.state.is_offline() && entry.session.is_on_hold();
        let state = match (member.has_long_queue, member.progress.is_skipped) {
            _ if is_offline && is_full => MemberState::OfflineFull,
            _ if is_offline => MemberState::Offline,
            _ if is_full => MemberState::Full,
            (false, false) => MemberState::Ready,
            (false, true) => MemberState::Behind,
            (true, false) if self.goes_by_key => MemberState::Busy,
            (true, _) => MemberState::Backlogged,
        };
        let has_changed = std::mem::replace(&mut member.state, state) != state;
        self.draining += usize::from(member.is_draining());
        let may_change = lacks_store || !is_offline && (messages > 0 || member.progress.is_skipped);
        let needs_check = may_change && member.interval.is_none();
        if needs_check {
            let delivered = entry.history.delivered;
            member.interval = Some(Interval { delivered, goal: delivered + (messages as u64).div_ceil(2) });
        }
        Some(Update { state, has_changed, needs_check })
    }

    /// Ends an interval, and judges the member's progress in it.
    pub(crate) fn check(&mut self, slot: Slot, entry: &Entry) {
        let Some(member) = self.members.get_mut(&entry.handle(slot)) else { return };
        let Some(interval) = member.interval.take() else { return };
        let (Some(conn), Some(connection)) = (&entry.conn, entry.session.connection()) else { return };
        let (in_flight, _, queued, _) = entry.session.depths();
        let progress = &mut member.progress;
        let is_idle = entry.history.delivered == interval.delivered;
        progress.idle_checks = if is_idle { progress.idle_checks.saturating_add(1) } else { 0 };
        progress.lags = queued > 0 && entry.history.delivered < interval.goal;
        progress.is_skipped = match queued {
            // Other members have taken over its queue. It gets more messages only after it has made progress.
            0 => progress.is_skipped && (conn.is_blocked || in_flight * 2 > usize::from(connection.window)),
            _ if self.goes_by_key => progress.idle_checks >= MAX_IDLE_CHECKS,
            _ => progress.lags,
        };
    }

    /// Whether a connected member offers its queued jobs to others. With a hash strategy, a member that is merely full
    /// keeps them, because they would only come back.
    pub(crate) fn offers_jobs(&self, session: SessionHandle) -> bool {
        self.members
            .get(&session)
            .is_some_and(|member| member.progress.is_skipped || member.progress.lags && member.state.has_capacity())
    }
}
