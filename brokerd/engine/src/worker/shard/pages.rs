//! The pages in which a departing session goes to its new node.

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Fetch, Fetched, MovingPage};
use brokerd_base::time::Reading;
use mqtt::ReasonCode;
use mqtt::session::Moving;
use store::Sid;

use crate::worker::parts::takeover::arrivals::gap_marker;
use crate::worker::sessions::entry::MoveState;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, ended_members, open_publications};

pub(crate) const PAGE_MESSAGES: usize = 1_024;
/// Bytes per page. Larger messages are split.
pub(crate) const PAGE_BYTES: usize = MovingPage::BYTES;

/// A page whose message bodies may still have to be read from the store.
pub(crate) struct DraftPage {
    pub(crate) page: MovingPage,
    pub(crate) sid: Option<Sid>,
    pub(crate) messages: Vec<Moving>,
    pub(crate) has_more: bool,
    /// The page lacks the messages that went to other members of a group. Until that is committed, the replica has them only in
    /// this session, which a failover would delete in favour of the new copy.
    pub(crate) needs_commit: bool,
    /// Whether the store is known to have its messages.
    pub(crate) is_stored: bool,
    pub(crate) clock: Reading,
    pub(crate) form: store::legacy::Form,
}

impl Shard {
    pub(crate) fn draft_page(&mut self, fetch: &Fetch) -> Result<DraftPage, Fetched> {
        self.begin_turn();
        if self.takeovers.is_busy(&fetch.client_id, fetch.epoch) || self.awaits_late_messages(&fetch.client_id) {
            return Err(Fetched::Busy); // it is still arriving here, and can move on afterwards
        }
        self.takeovers.supersede(&fetch.client_id, fetch.epoch);
        if self.turn.service.is_replicated() {
            let entry = self.sessions.by_id(&fetch.client_id);
            // "Not here" would count as proof that there is no session.
            if !self.turn.service.is_serving()
                || entry.is_some_and(|entry| entry.move_state != MoveState::Settled || entry.epoch >= fetch.epoch)
            {
                return Err(Fetched::Busy);
            }
        } else if fetch.is_head {
            let is_later = self.sessions.by_id(&fetch.client_id).map(|entry| entry.epoch >= fetch.epoch);
            if is_later == Some(true) || !self.takeovers.may_begin_fetch(fetch) {
                // The claim has lost, but its node may not know that yet. A search that found nothing would end with an
                // empty session.
                let is_search = fetch.after == Fetch::NO_MESSAGE && is_later.is_some();
                return Err(if is_search { Fetched::Busy } else { Fetched::NotHere });
            }
        }
        let found = self.sessions.find_entry(&fetch.client_id).filter(|(_, entry)| entry.epoch < fetch.epoch);
        let (slot, entry) = found.ok_or(Fetched::NotHere)?;
        let (session, is_connected) = (entry.handle(slot), entry.conn.is_some());
        // The request may continue a transfer from a failed node. If none has begun here, this session is outdated.
        let has_begun = self.takeovers.has_fetch_begun(&fetch.client_id, fetch.epoch);
        if !(fetch.is_head || fetch.is_drained || has_begun) {
            return Err(Fetched::NotHere);
        }
        if is_connected {
            self.counters.inc(Counter::SessionTakenover);
            self.disconnect(slot, ReasonCode::SessionTakenOver);
        } else if self.wakeup.timers_started {
            self.handle_timeout(slot); // it may have expired before its timer has run
        }
        if self.sessions.get(session).is_none() {
            return Err(Fetched::NotHere); // it has ended
        }
        self.mark_departing(slot);
        let waited = self.takeovers.record_fetch(fetch, self.turn.now);
        if fetch.is_drained {
            self.leave_groups(slot); // this is the last fetch, and every node knows the member on its new node
        }
        let clock = self.shared.clock();
        if fetch.is_head && open_publications::must_wait(self, session, waited) {
            return Err(Fetched::Busy);
        }
        let mut page = MovingPage { wall: clock.wall, ..MovingPage::default() };
        if fetch.is_head {
            self.write_session_record(slot, fetch, clock, &mut page);
        }
        if fetch.is_head || fetch.is_drained {
            page.marks.extend(self.shared.forward.unreachable(0).into_iter().map(gap_marker));
        }
        let entry = self.sessions.get(session).ok_or(Fetched::NotHere)?;
        let (messages, has_more) = match page.record_missing {
            0 => entry.session.own_page(fetch.after, PAGE_MESSAGES, PAGE_BYTES),
            _ => (Vec::new(), true),
        };
        let is_member = ended_members::may_have_jobs(self, slot);
        let needs_commit = is_member && self.turn.service.is_replicated() && fetch.after != Fetch::NO_MESSAGE;
        Ok(DraftPage {
            page,
            sid: entry.sid(),
            messages,
            has_more,
            needs_commit,
            is_stored: false,
            clock,
            form: fetch.form,
        })
    }

    /// Adds the session without its messages. The record may span several pages, because clients may have many
    /// subscriptions. The remaining data follows with its last chunk.
    fn write_session_record(&mut self, slot: Slot, fetch: &Fetch, clock: Reading, page: &mut MovingPage) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let write = || {
            let mut record = Vec::new();
            let mut whole = self.members.record_of(entry, slot, self.authorizer.policy(), clock);
            self.indexing.remove_unchecked(entry.handle(slot), &mut whole.subscriptions);
            store::encode_session_as(&whole, fetch.form, &mut record);
            record.into()
        };
        let record = self.takeovers.encoded_record(&fetch.client_id, fetch.offset, write);
        page.record = record.slice(..record.len().min(PAGE_BYTES));
        page.record_missing = record.len() - page.record.len();
        if page.record_missing == 0 {
            page.epoch = entry.epoch;
            page.received = entry.session.received_ids().map(mqtt::PacketId::get).collect();
            page.marks = self.watermarks_of(slot);
            page.unfetched = self.takeovers.late_message_sources().fetch_position(&fetch.client_id);
        }
    }
}
