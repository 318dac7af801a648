//! The steps of a worker for queues whose bodies are only in the store. The tasks in `transfer::paging` read them.

use std::ops::RangeInclusive;

use brokerd_base::metrics::Counter;
use mqtt::session::{Moving, Recount, Segment};
use store::{Sid, Stored, Waiting};

use crate::worker::journal::records;
use crate::worker::mailbox::command::Task;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;

/// A read that begins with the message `first`.
#[derive(Clone, Copy)]
pub(crate) struct PageRequest {
    pub(crate) session: SessionHandle,
    pub(crate) sid: Sid,
    pub(crate) first: u64,
    /// The read tells nothing about later messages, because they may not be committed.
    pub(crate) last: u64,
    /// Whether the store has the messages up to `last` already.
    pub(crate) is_committed: bool,
    /// Set if the messages are in this segment instead.
    pub(crate) segment: Option<Segment>,
}

impl PageRequest {
    /// The numbers that a page covers, if it ends with this one. An empty page covers all.
    fn covered(&self, last_read: Option<u64>) -> RangeInclusive<u64> {
        self.first..=last_read.map_or(self.last, |read| read.min(self.last)).max(self.first)
    }
}

impl Shard {
    /// A request for the messages from `first` on, up to the beginning or the end of a segment.
    pub(super) fn page_request(&self, session: SessionHandle, first: u64) -> Option<PageRequest> {
        let entry = self.sessions.get(session)?;
        let (first, last, segment) = match entry.session.segments().find(|segment| segment.last >= first) {
            Some(segment) if segment.first <= first => (segment.first, segment.last, Some(segment)),
            next => (first, next.map_or(entry.session.last_seq(), |segment| segment.first - 1), None),
        };
        Some(PageRequest { session, sid: entry.sid()?, first, last, is_committed: false, segment })
    }

    /// The next read for a connected client. Its task ends with `None`.
    pub(crate) fn next_page(&mut self, session: SessionHandle) -> Option<PageRequest> {
        let entry = self.sessions.get(session).filter(|entry| entry.conn.is_some())?;
        let first = entry.session.next_page(self.shared.settings.limits_of(&entry.session));
        let request = first.and_then(|first| self.page_request(session, first));
        let reader = self.paging.reader(session);
        reader.has_task = request.is_some();
        request.map(|request| match request.segment.is_none() && request.first <= reader.committed {
            true => PageRequest { last: reader.committed.min(request.last), is_committed: true, ..request },
            false => request,
        })
    }

    /// Gives a page to a connected client, as far as its present permissions allow.
    pub(crate) fn deliver_page(&mut self, request: PageRequest, page: Vec<Stored>) {
        let PageRequest { session, last, .. } = request;
        if self.sessions.get(session).is_some_and(|entry| entry.conn.is_some()) {
            self.begin_turn();
            self.paging.reader(session).committed = last;
            self.load_page(request, page);
            self.refill_output(session.slot);
        }
    }

    /// Like [`Self::deliver_page`], after the session has taken over a page of a segment.
    pub(crate) fn deliver_taken_over(&mut self, session: SessionHandle) {
        if self.sessions.get(session).is_some_and(|entry| entry.conn.is_some()) {
            self.refill_output(session.slot);
        }
    }

    /// Adds bodies from the store to a session. Returns the last number that needs no further read.
    pub(crate) fn load_page(&mut self, request: PageRequest, page: Vec<Stored>) -> u64 {
        let (slot, seqs) = (request.session.slot, request.covered(page.last().map(|last| last.seq)));
        let Some(entry) = self.sessions.get_mut(request.session).filter(|entry| entry.sid() == Some(request.sid))
        else {
            return request.last;
        };
        let clock = self.shared.clock();
        let message = |stored: Stored| {
            (records::to_message_meta(Waiting::from(&stored), clock), Some(records::to_delivery(stored, clock)))
        };
        let page: Vec<Moving> = page.into_iter().map(message).collect();
        let lost = entry.session.load(&seqs, &page, &mut self.out);
        if lost > 0 {
            self.record_changes(slot);
            self.report_missing(slot, lost);
        }
        self.review_loaded_page(slot);
        *seqs.end()
    }

    /// They were damaged, never acknowledged to their publisher, or lost in a failover.
    fn report_missing(&self, slot: Slot, lost: usize) {
        self.counters.add(Counter::StoreLost, lost as u64);
        tracing::warn!(client = &*self.sessions.client_id(slot), lost, "queued messages were not found in the store");
    }

    /// Has a queue read in the background, if a start has only estimated it, or if stored messages have expired.
    pub(crate) fn recount_soon(&mut self, slot: Slot) {
        if let Some(session) = self.sessions.handle(slot).filter(|session| self.next_recount(*session).is_some())
            && self.paging.add_recount(session)
        {
            self.shared.mailboxes.get(self.worker).spawn(Task::RecountQueues);
        }
    }

    pub(crate) fn next_recount(&self, session: SessionHandle) -> Option<PageRequest> {
        let entry = self.sessions.get(session)?;
        let may_go_on = |next: &Recount| !matches!(next, Recount::Segment(_)) || !entry.is_moving();
        self.recount_request(session, entry.session.next_recount(self.turn.now).filter(may_go_on)?)
    }

    /// The read that must precede a listing of the client's messages after this number.
    pub(crate) fn recount_before_listing(&self, client_id: &str, after: u64) -> Option<PageRequest> {
        let (slot, entry) = self.sessions.find_entry(client_id)?;
        self.recount_request(entry.handle(slot), entry.session.uncounted_after(after)?)
    }

    /// Like [`Self::recount_before_listing`] for a move, which leaves the segments where they are.
    pub(crate) fn recount_before_moving(&self, client_id: &str, after: u64) -> Option<PageRequest> {
        let (slot, entry) = self.sessions.find_entry(client_id)?;
        self.recount_request(entry.handle(slot), entry.session.own_uncounted_after(after)?)
    }

    fn recount_request(&self, session: SessionHandle, recount: Recount) -> Option<PageRequest> {
        match recount {
            Recount::Uncounted(first, last) => {
                Some(PageRequest { last, is_committed: true, ..self.page_request(session, first)? })
            }
            Recount::Expired(first) | Recount::Segment(first) => self.page_request(session, first),
        }
    }

    pub(crate) fn recount_page(&mut self, request: PageRequest, page: Vec<Waiting>) {
        if self.sessions.get(request.session).is_none_or(|entry| entry.sid() != Some(request.sid)) {
            return;
        }
        self.begin_turn();
        let (slot, seqs) = (request.session.slot, request.covered(page.last().map(|last| last.seq)));
        let (clock, mut lost) = (self.shared.clock(), 0);
        let page: Vec<Moving> = page.into_iter().map(|one| (records::to_message_meta(one, clock), None)).collect();
        self.step_session(slot, |session, limits, now, out| {
            lost = session.recount(&seqs, &page, limits, now, out);
            session.pump(limits, now, out); // loaded messages may be first now
        });
        if lost > 0 {
            self.report_missing(slot, lost);
        }
    }

    /// Drops the bodies of an offline session that the store has.
    pub(crate) fn unload_bodies(&mut self, slot: Slot) {
        if let Some(entry) = self.sessions.at_mut(slot).filter(|entry| entry.sid().is_some()) {
            entry.session.unload(self.shared.settings.limits_of(&entry.session));
        }
    }

    /// A failed CONNECT, or a move without a client, must not leave all later bodies in memory.
    pub(super) fn stop_holding_bodies(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.session.holds_bodies()) else { return };
        let is_needed = entry.sid().is_none()
            || entry.session.is_history()
            || self.takeovers.is_moving_or_claimed(entry)
            || self.arrivals.get(entry.handle(slot)).is_some();
        if !is_needed
            && self.store_refusal().is_none()
            && let Some(entry) = self.sessions.at_mut(slot)
        {
            entry.session.stop_holding_bodies(self.shared.settings.limits_of(&entry.session));
        }
    }
}
