//! Pending changes of the subscription index. Large ones are spread over several turns.

use std::collections::VecDeque;
use std::sync::Arc;

use brokerd_base::registry::Epoch;
use mqtt::session::{Ended, FilterBatch, Granted, Requested};
use mqtt::{PacketId, ReasonCode};
use platform::hash::{HashMap, HashSet};

use crate::worker::sessions::table::{SessionHandle, Slot};

/// Maximum number of changes per turn, which take about a millisecond.
pub(crate) const MAX_CHANGES_PER_TURN: usize = 1024;
/// Maximum number of changes for one client at a time, if several clients wait.
pub(crate) const MAX_CHANGES_PER_CLIENT: usize = 256;

#[derive(Default)]
pub(crate) struct Indexing {
    /// The number of changes since the last flush.
    pub(crate) changes: usize,
    postponed: VecDeque<PostponedWork>,
    /// How often each session is in `postponed`. That queue is too long for a search in a reconnect storm.
    busy: HashMap<SessionHandle, usize>,
    claims: HashMap<SessionHandle, WaitingSubscribes>,
}

/// The SUBSCRIBE packets of a session that wait for the claim of an exclusive filter.
#[derive(Default)]
struct WaitingSubscribes {
    count: usize,
    new_serials: HashSet<u32>,
}

pub(crate) enum PostponedWork {
    Subscribe(Box<SubscribeProgress>),
    Unsubscribe(UnsubscribeProgress),
    /// Subscriptions of an ended session in this slot.
    Unindex(Slot, Ended),
    /// A client that has used up its budget of rule steps for the turn, so its other packets wait. The index does not change.
    Deferred(SessionHandle),
}

impl PostponedWork {
    /// The session whose later packets wait for this work.
    pub(crate) fn session(&self) -> Option<SessionHandle> {
        match self {
            Self::Subscribe(progress) => Some(progress.session),
            Self::Unsubscribe(progress) => Some(progress.session),
            Self::Deferred(session) => Some(*session),
            Self::Unindex(..) => None,
        }
    }
}

impl Indexing {
    /// Whether the index may still contain ended subscriptions.
    pub(crate) fn is_behind(&self) -> bool {
        !self.postponed.is_empty()
    }

    /// Whether a SUBSCRIBE or UNSUBSCRIBE of this session is unfinished. Its later packets must wait.
    pub(crate) fn is_busy_with(&self, session: SessionHandle) -> bool {
        self.busy.contains_key(&session)
    }

    /// Whether the session may have subscriptions whose permission has not been checked yet.
    pub(crate) fn has_unchecked(&self, session: SessionHandle) -> bool {
        self.claims.contains_key(&session) || self.is_busy_with(session)
    }

    /// Keeps the subscriptions of an unfinished SUBSCRIBE out of a session's record. They may still be refused, but
    /// another node or a restart would activate them.
    pub(crate) fn remove_unchecked(&self, session: SessionHandle, subscriptions: &mut Vec<Granted>) {
        if let Some(waiting) = self.claims.get(&session) {
            subscriptions.retain(|granted| !waiting.new_serials.contains(&granted.serial));
        }
        if !self.is_busy_with(session) {
            return;
        }
        for work in &self.postponed {
            if let PostponedWork::Subscribe(progress) = work
                && progress.session == session
            {
                let unchecked: HashSet<u32> = new_serials(progress.requested.as_slice()).collect();
                subscriptions.retain(|granted| !unchecked.contains(&granted.serial));
            }
        }
    }

    pub(crate) fn begin_claim(&mut self, session: SessionHandle, requested: &[Requested]) {
        let waiting = self.claims.entry(session).or_default();
        waiting.count += 1;
        waiting.new_serials.extend(new_serials(requested));
    }

    pub(crate) fn end_claim(&mut self, session: SessionHandle, requested: &[Requested]) {
        let Some(waiting) = self.claims.get_mut(&session) else { return };
        waiting.count -= 1;
        for serial in new_serials(requested) {
            waiting.new_serials.remove(&serial);
        }
        if waiting.count == 0 {
            self.claims.remove(&session);
        }
    }

    /// A later SUBSCRIBE may confirm a filter while the first one still waits.
    pub(crate) fn mark_checked(&mut self, session: SessionHandle, serial: u32) {
        if let Some(waiting) = self.claims.get_mut(&session) {
            waiting.new_serials.remove(&serial);
        }
    }

    pub(crate) fn postpone(&mut self, work: PostponedWork) {
        if let Some(session) = work.session() {
            *self.busy.entry(session).or_default() += 1;
        }
        self.postponed.push_back(work);
    }

    pub(crate) fn next_postponed(&mut self) -> Option<PostponedWork> {
        let work = self.postponed.pop_front()?;
        if let Some(session) = work.session()
            && let Some(count @ 2..) = self.busy.remove(&session)
        {
            self.busy.insert(session, count - 1);
        }
        Some(work)
    }

    /// Reserves changes for this turn. Returns how many of the wanted ones may be made now.
    pub(crate) fn reserve(&mut self, wanted: usize) -> usize {
        let count = wanted.min(MAX_CHANGES_PER_TURN - self.changes);
        self.changes += count;
        count
    }
}

fn new_serials(requested: &[Requested]) -> impl Iterator<Item = u32> {
    requested.iter().filter(|one| one.is_new).flat_map(|one| &one.outcome).map(|granted| granted.serial)
}

pub(crate) struct PendingSuback {
    /// `None` if the broker subscribed the client automatically, so that there is no SUBACK.
    pub(crate) packet_id: Option<PacketId>,
    /// The epoch of the requesting connection.
    pub(crate) epoch: Epoch,
    pub(crate) codes: Vec<ReasonCode>,
    /// Subscriptions that get retained messages.
    pub(crate) replays: Vec<Granted>,
    /// The filters for the `subscribed` event, if presence events are on.
    pub(crate) filters: Vec<(Arc<str>, mqtt::Qos)>,
    /// The serials of subscriptions that external sources have allowed. A review applies later changes to them.
    pub(crate) allowed: HashSet<u32>,
    /// The existing subscriptions that the request has ended, because they are denied now.
    pub(crate) revoked: Vec<Granted>,
}

impl PendingSuback {
    pub(crate) fn new(packet_id: Option<PacketId>, epoch: Epoch, filter_count: usize, allowed: HashSet<u32>) -> Self {
        let codes = Vec::with_capacity(filter_count);
        Self { packet_id, epoch, codes, replays: Vec::new(), filters: Vec::new(), allowed, revoked: Vec::new() }
    }
}

pub(crate) struct SubscribeProgress {
    pub(crate) session: SessionHandle,
    pub(crate) requested: std::vec::IntoIter<Requested>,
    /// The unprocessed part of a large request.
    pub(crate) remainder: Option<Box<FilterBatch>>,
    pub(crate) suback: PendingSuback,
    /// The version of the newest route added so far.
    pub(crate) version: u64,
}

/// An UNSUBSCRIBE in progress, with many filters.
pub(crate) struct UnsubscribeProgress {
    pub(crate) session: SessionHandle,
    /// The epoch of the requesting connection.
    pub(crate) epoch: Epoch,
    pub(crate) remainder: Box<FilterBatch>,
}
