//! Decides which messages of a stored queue are in memory, and takes in the pages that the caller reads from the store.

use std::ops::RangeInclusive;

use super::entry::Entry;
use super::outbound::{Bodies, Outbound};
use super::queue_bound::drop_as_expired;
use super::{Change, Moving, Outputs, QueueLimits, Session, SessionLimits};
use crate::Time;

/// A page ends once its messages have this size.
pub const PAGE_BYTES: usize = 1 << 20;
/// A queue of up to this many pages is loaded before CONNACK, and one of twice as many stays in memory while its client is
/// connected. So a burst causes no reads.
const SHORT_QUEUE_PAGES: usize = 4;
/// A moving session keeps this many pages, to compare late messages with them.
const RECENT_PAGES: usize = 32;

/// Stored messages whose sizes and times the caller must read for [`Session::recount`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recount {
    /// Those between two numbers, which a start has not read. The store has had them since.
    Uncounted(u64, u64),
    /// Some have expired, from this number on.
    Expired(u64),
    /// A segment begins with this number. The caller must read it for [`Session::take_over`] instead.
    Segment(u64),
}

impl Recount {
    fn of(run: &Entry) -> Self {
        if run.is_uncounted() { Self::Uncounted(run.seq, run.last_seq()) } else { Self::Segment(run.seq) }
    }
}

impl QueueLimits {
    /// A dropped message counts with the average size of its run. Small runs keep that error far below the limit.
    pub(super) fn run_bytes(&self) -> usize {
        (self.bytes / 16).min(PAGE_BYTES)
    }

    /// Whether a queue of this length and size is read page by page.
    pub(super) const fn is_long(&self, messages: usize, bytes: usize) -> bool {
        self.exceeds(SHORT_QUEUE_PAGES, messages, bytes)
    }

    const fn exceeds(&self, pages: usize, messages: usize, bytes: usize) -> bool {
        self.page > 0 && (messages > pages * self.page || bytes > pages * PAGE_BYTES)
    }
}

impl Session {
    /// Appends the end of a restored queue, of which only the first and the last number are known.
    pub fn append_uncounted(&mut self, seqs: &RangeInclusive<u64>) {
        let outbound = &mut self.outbound;
        if seqs.is_empty() {
            return;
        }
        let average = outbound.queue.bytes().checked_div(outbound.queue.len()).unwrap_or(0);
        outbound.queue.push_unranked(Entry::uncounted(seqs, average));
        outbound.last_seq = outbound.last_seq.max(*seqs.end());
    }

    /// False while the length and the size of the queue are estimates.
    #[must_use]
    pub fn is_counted(&self) -> bool {
        self.outbound.queue.unread_runs().next().is_none()
    }

    /// What the queue costs in memory and in a scan. An entry can stand for a thousand stored messages.
    #[must_use]
    pub fn entry_count(&self) -> usize {
        self.outbound.queue.entry_count()
    }

    /// Whether the client can connect before the bodies are loaded, and get them page by page.
    #[must_use]
    pub fn is_deep(&self, limits: &SessionLimits) -> bool {
        let queue = &self.outbound.queue;
        // A client must get in while no node can read a segment.
        let has_segments = limits.queue.page > 0 && self.segments().next().is_some();
        !queue.has_ranked() && (has_segments || limits.queue.is_long(queue.len(), queue.bytes()))
    }

    /// Drops the bodies that the store has. Only for a session without a connection.
    pub fn unload(&mut self, limits: &SessionLimits) {
        self.outbound.entries_mut().for_each(Entry::unload);
        if !self.is_history()
            && let Some(queue) = self.outbound.queue.existing()
        {
            queue.rewrite(&(0..=u64::MAX), limits.queue.run_bytes(), |entries| entries);
        }
    }

    /// Drops the stored bodies after the number `done` that a moving session does not need for the end of its move. Returns the
    /// next value of `done`.
    pub fn unload_older(&mut self, done: u64, limits: &SessionLimits) -> u64 {
        let newest = self.outbound.queue.unranked().back().map_or(0, |last| last.seq);
        let older = done + 1..=newest.saturating_sub((RECENT_PAGES * limits.queue.page) as u64);
        if limits.queue.page == 0 || older.is_empty() {
            return done;
        }
        self.outbound.queue.rewrite(&older, limits.queue.run_bytes(), |mut entries| {
            entries.iter_mut().for_each(Entry::unload);
            entries
        });
        *older.end()
    }

    /// Whether new messages keep their bodies for a CONNECT or a move: see [`Self::missing_after`].
    #[must_use]
    pub fn holds_bodies(&self) -> bool {
        self.outbound.bodies == Bodies::Held
    }

    /// Ends [`Self::holds_bodies`], because the CONNECT or the move is over.
    pub fn stop_holding_bodies(&mut self, limits: &SessionLimits) {
        self.outbound.bodies = Bodies::InStore;
        if self.connection.is_none() {
            self.unload(limits);
        }
    }

    /// The first message after `after` without a body. Messages that arrive from now on keep theirs.
    pub fn missing_after(&mut self, after: u64) -> Option<u64> {
        self.outbound.hold_bodies();
        if self.is_history() {
            return None; // it gets no connection
        }
        self.outbound.first_without_body_after(after)
    }

    /// The first number of the page that the connected client needs now or soon.
    #[must_use]
    pub fn next_page(&self, limits: &SessionLimits) -> Option<u64> {
        let outbound = &self.outbound;
        if self.connection.is_none() || !outbound.may_need_page(&limits.queue) {
            return None;
        }
        let in_flight = outbound.in_flight.iter().filter(|one| one.is_body_missing()).map(|one| one.entry.seq);
        in_flight.min().or_else(|| {
            let mut bytes = 0;
            let is_near = |entry: &&Entry| {
                let before = bytes;
                bytes += entry.size;
                before < PAGE_BYTES
            };
            let mut ahead = outbound.queue.unranked().iter().take(limits.queue.page.max(1)).take_while(is_near);
            ahead.find(|entry| entry.body.is_none()).map(|entry| entry.seq)
        })
    }

    /// The next part of the queue that must be read, although no client waits for it.
    #[must_use]
    pub fn next_recount(&self, now: Time) -> Option<Recount> {
        let is_due = |entry: &&Entry| entry.run.is_some() && entry.expires_at.is_some_and(|at| at <= now);
        let expired = || self.outbound.queue.unranked().iter().find(is_due).map(|run| Recount::Expired(run.seq));
        // A replica is the only copy of its messages.
        let in_replica = || self.segments().find(|it| it.replica_sid.is_some()).map(|it| Recount::Segment(it.first));
        self.outbound.queue.first_uncounted().map(Recount::of).or_else(in_replica).or_else(expired)
    }

    /// What must be counted before the messages after this number can be listed or removed.
    #[must_use]
    pub fn uncounted_after(&self, seq: u64) -> Option<Recount> {
        let queue = &self.outbound.queue;
        queue.unread_runs().next().filter(|_| queue.after_seq(seq, 1).is_empty()).map(Recount::of)
    }

    /// Like [`Self::uncounted_after`], for [`Self::own_page`].
    #[must_use]
    pub fn own_uncounted_after(&self, seq: u64) -> Option<Recount> {
        let queue = &self.outbound.queue;
        queue.first_uncounted().filter(|run| queue.between(seq, run.seq, 1).is_empty()).map(Recount::of)
    }

    /// Restores bodies. `page` is sorted, and has all that the store has with these numbers. Returns how many messages the store
    /// lacks, which leave the session.
    pub fn load(&mut self, seqs: &RangeInclusive<u64>, page: &[Moving], out: &mut Outputs) -> usize {
        let mut page = Page { messages: page, lost: Vec::new() };
        let is_lacking = |entry: &Entry| entry.body.is_none() && seqs.contains(&entry.seq);
        let outbound = &mut self.outbound;
        if let Some(in_flight) = outbound.in_flight.existing() {
            let lacking = in_flight.iter_mut().filter(|one| !one.is_released && is_lacking(&one.entry));
            lacking.for_each(|one| _ = page.complete(&mut one.entry));
            if !page.lost.is_empty() {
                in_flight.retain(|one| one.is_released || !is_lacking(&one.entry));
            }
        }
        if let Some(queue) = outbound.queue.existing() {
            queue.ranked_mut().filter(|entry| is_lacking(entry)).for_each(|entry| _ = page.complete(entry));
            queue.rewrite(seqs, 0, |entries| page.expand(entries));
            if !page.lost.is_empty() {
                drop(queue.extract(is_lacking));
            }
        }
        page.record_losses(out)
    }

    /// Like [`Self::load`] for a page without bodies. Makes the numbers of the queue exact, and drops the expired messages.
    pub fn recount(
        &mut self,
        seqs: &RangeInclusive<u64>,
        page: &[Moving],
        limits: &SessionLimits,
        now: Time,
        out: &mut Outputs,
    ) -> usize {
        let mut page = Page { messages: page, lost: Vec::new() };
        if let Some(queue) = self.outbound.queue.existing() {
            queue.rewrite(seqs, limits.queue.run_bytes(), |entries| {
                let mut entries = page.expand(entries);
                entries.extract_if(.., |entry| entry.is_expired(now)).for_each(|entry| drop_as_expired(&entry, out));
                entries
            });
        }
        out.fills = true;
        page.record_losses(out)
    }
}

impl Outbound {
    /// Whether only the store gets the body of a new message, although the client is connected.
    pub(super) fn is_too_long_for_memory(&self, limits: &QueueLimits) -> bool {
        limits.exceeds(2 * SHORT_QUEUE_PAGES, self.queue.len(), self.queue.bytes())
    }

    /// Looks only at the next message, and at the one a page ahead, because each acknowledgement asks.
    pub(super) fn may_need_page(&self, limits: &QueueLimits) -> bool {
        let list = self.queue.unranked();
        let ahead = list.get(limits.page.saturating_sub(1)).or_else(|| list.back());
        list.front().into_iter().chain(ahead).any(|entry| entry.body.is_none())
            || usize::from(self.sent) < self.in_flight.len()
    }

    fn first_without_body_after(&self, after: u64) -> Option<u64> {
        let in_flight = self.in_flight.iter().filter(|one| one.is_body_missing() && one.entry.seq > after);
        in_flight.map(|one| one.entry.seq).chain(self.queue.first_without_body(after)).min()
    }
}

/// Messages from the store. It may have more than the queue, because some deletions wait.
struct Page<'a> {
    messages: &'a [Moving],
    lost: Vec<u64>,
}

impl<'a> Page<'a> {
    fn find(&mut self, seq: u64) -> Option<&'a Moving> {
        let at = self.messages.binary_search_by_key(&seq, |(meta, _)| meta.seq);
        at.inspect_err(|_| self.lost.push(seq)).ok().map(|at| &self.messages[at])
    }

    /// Gives a single message its body. Returns false if it is lost.
    fn complete(&mut self, entry: &mut Entry) -> bool {
        let Some((_, body)) = self.find(entry.seq) else { return false };
        if let Some(body) = body {
            entry.load(body.clone());
        }
        true
    }

    /// Returns one entry for each message.
    fn expand(&mut self, entries: Vec<Entry>) -> Vec<Entry> {
        let mut singles = Vec::with_capacity(self.messages.len());
        for mut entry in entries {
            if entry.is_uncounted() {
                let members =
                    self.messages.iter().filter(|(meta, _)| (entry.seq..=entry.last_seq()).contains(&meta.seq));
                singles.extend(members.map(|stored| member_of(&entry, stored)));
            } else if entry.run.is_some() {
                singles.extend(entry.seqs().filter_map(|seq| Some(member_of(&entry, self.find(seq)?))));
            } else if entry.body.is_some() || self.complete(&mut entry) {
                singles.push(entry);
            }
        }
        singles
    }

    fn record_losses(self, out: &mut Outputs) -> usize {
        out.changes.extend(self.lost.iter().map(|seq| Change::Gone { seq: *seq }));
        self.lost.len()
    }
}

fn member_of(run: &Entry, (meta, body): &Moving) -> Entry {
    let mut entry =
        Entry::without_body(meta.seq, meta.qos, meta.size, meta.expires_at.map(|at| run.plausible_expiry(at)));
    if let Some(body) = body {
        entry.load(body.clone());
    }
    entry
}
