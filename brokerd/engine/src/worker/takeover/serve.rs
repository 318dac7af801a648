//! Transfers a session to the node that its client has connected to, where nodes have separate stores. The session
//! stays here until that node has it, and accepts late messages.

use std::time::Duration;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::{Fetch, Fetched, MovingMessage, MovingPage};
use brokerd_base::time::Reading;
use mqtt::ReasonCode;
use mqtt::session::{Delivery, Moving, Stage};
use platform::hash::HashMap;
use store::{Sid, Store, StoreError};
use tokio::sync::oneshot;

use super::relay;
use crate::worker::journal::records;
use crate::worker::sessions::arrival::gap_marker;
use crate::worker::sessions::entry::Stay;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::handle::Handle;
use crate::worker::shard::mailbox::Mail;
use crate::worker::shard::workers::Workers;

const PAGE: usize = 1_024;
/// Bytes per page. Larger messages are split.
const PAGE_BYTES: usize = MovingPage::BYTES;
/// How long a session stays after it moved, and how long its new owner may take to request it.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// How long it stays after the last request, if the transfer did not end: its client was refused and tries again.
const UNFINISHED: Duration = Duration::from_secs(15);
/// How many milliseconds the transfer waits for the routing of the client's own publications.
pub(super) const ROUTING: u64 = 1_000;

/// A page whose message bodies may still have to be read from the store.
struct Draft {
    page: MovingPage,
    sid: Option<Sid>,
    messages: Vec<Moving>,
    has_more: bool,
    /// The page lacks the messages that went to other members of a group. Until that is committed, the replica has them only in
    /// this session, which a failover would delete in favour of the new copy.
    needs_commit: bool,
    /// Whether the store is known to have its messages.
    is_stored: bool,
    clock: Reading,
}

pub(crate) async fn hand_over(shard: Handle, fetch: Fetch, answer: oneshot::Sender<Fetched>) {
    let draft = shard.borrow_mut().draft(&fetch);
    let fetched = match draft {
        Ok(draft) if draft.needs_commit && !is_committed(&shard).await => Fetched::Busy,
        // For a head request, the offset refers to the record, so messages start at 0.
        Ok(draft) => fill(&shard, draft, if fetch.is_head { 0 } else { fetch.offset }).await,
        Err(fetched) => fetched,
    };
    let _ = answer.send(fetched); // the caller may have given up
}

/// Like [`hand_over`], for a batch. All pages share one wait for the store.
pub(super) async fn pages(shard: Handle, fetches: Vec<Fetch>) -> Vec<Fetched> {
    let drafts: Vec<_> = fetches.iter().map(|fetch| shard.borrow_mut().draft(fetch)).collect();
    let has_messages = drafts.iter().flatten().any(|draft| !draft.messages.is_empty());
    let store = shard.borrow().shared.store.clone();
    if has_messages
        && let Some(store) = store
        && settled(&shard, &store).await.is_err()
    {
        return Vec::new();
    }
    let mut pages = Vec::with_capacity(drafts.len());
    for draft in drafts {
        pages.push(match draft {
            Ok(mut draft) if !draft.needs_commit => {
                (draft.page.marks, draft.is_stored) = (Vec::new(), true);
                fill(&shard, draft, 0).await
            }
            Ok(_) => Fetched::Busy,
            Err(fetched) => fetched,
        });
    }
    pages
}

pub(super) async fn is_committed(shard: &Handle) -> bool {
    let committed = shard.borrow_mut().when_committed();
    super::resume::in_time(shard, committed).await.is_ok_and(|committed| committed == Ok(true))
}

async fn fill(shard: &Handle, mut draft: Draft, offset: usize) -> Fetched {
    if let Err(error) = read_bodies(shard, &mut draft).await {
        tracing::warn!(%error, "cannot read a session that is to be transferred");
        return Fetched::Busy; // the other node asks again until its deadline
    }
    let Draft { mut page, messages, has_more, clock, .. } = draft;
    let (mut room, mut is_cut, mut lost) = (PAGE_BYTES - page.record.len(), false, 0);
    for (message, body) in messages {
        let (packet_id, is_released) = match message.stage {
            Stage::Queued => (0, false),
            Stage::Sent(id) => (id.get(), false),
            Stage::Released(id) => (id.get(), true),
        };
        let entry = body.map(|delivery| relay::encode(&records::entry(delivery, || clock))).unwrap_or_default();
        if entry.is_empty() && !is_released {
            lost += 1;
            page.up_to = message.seq;
            continue;
        }
        let message = MovingMessage { seq: message.seq, packet_id, is_released, entry, missing: 0 };
        if !page.add(message, offset, &mut room) {
            is_cut = true;
            break;
        }
    }
    if lost > 0 {
        shard.borrow().counters.add(Metric::StoreLost, lost);
        tracing::warn!(lost, "queued messages of a session that is transferred were not found in the store");
    }
    page.is_last = !has_more && !is_cut;
    Fetched::Page(Box::new(page))
}

/// Reads missing message bodies from the store. Bodies that the store lacks were damaged.
async fn read_bodies(shard: &Handle, draft: &mut Draft) -> Result<(), StoreError> {
    let lacks = |(message, body): &&Moving| body.is_none() && !matches!(message.stage, Stage::Released(_));
    let Some(first) = draft.messages.iter().find(lacks).map(|(message, _)| message.seq) else { return Ok(()) };
    let store = shard.borrow().shared.store.clone();
    let (Some(store), Some(sid)) = (store, draft.sid) else { return Ok(()) };
    if !draft.is_stored {
        settled(shard, &store).await?;
    }
    let read = store.fetch(sid, first - 1, PAGE, PAGE_BYTES).await?;
    let last = read.last().map(|stored| stored.seq);
    let clock = draft.clock;
    let mut bodies: HashMap<u64, Delivery> =
        read.into_iter().map(|stored| (stored.seq, records::delivery(stored, clock))).collect();
    for (message, body) in &mut draft.messages {
        if body.is_none() {
            *body = bodies.remove(&message.seq);
        }
    }
    // Messages that were not read this time go into the next page.
    let unread = last.and_then(|last| draft.messages.iter().position(|one| lacks(&one) && one.0.seq > last));
    if let Some(unread) = unread {
        draft.messages.truncate(unread);
        draft.has_more = true;
    }
    Ok(())
}

/// Waits until the store has committed all current changes of this worker.
pub(crate) async fn settled(shard: &Handle, store: &Store) -> Result<(), StoreError> {
    let submitted = {
        let mut shard = shard.borrow_mut();
        shard.submit();
        shard.journal.when_submitted()
    };
    if let Some(submitted) = submitted {
        let _ = submitted.await; // cannot fail while this task runs
    }
    store.flush().await
}

impl Shard {
    fn draft(&mut self, fetch: &Fetch) -> Result<Draft, Fetched> {
        self.begin_turn();
        if self.claims.takeovers.is_busy(&fetch.client_id, fetch.epoch) || self.lacks_late(&fetch.client_id) {
            return Err(Fetched::Busy); // it is still arriving here, and can move on afterwards
        }
        self.claims.pending.superseded(&fetch.client_id, fetch.epoch);
        if self.turn.service.is_replicated() {
            let entry = self.sessions.find(&fetch.client_id).and_then(|slot| self.sessions.at(slot));
            // "Not here" would count as proof that there is no session.
            if !self.turn.service.is_serving()
                || entry.is_some_and(|entry| entry.stay != Stay::Settled || entry.epoch >= fetch.epoch)
            {
                return Err(Fetched::Busy);
            }
        } else if fetch.is_head && !self.claims.takeovers.may_begin(fetch) {
            return Err(Fetched::NotHere);
        }
        let slot = self.sessions.find(&fetch.client_id).ok_or(Fetched::NotHere)?;
        let entry = self.sessions.at(slot).filter(|entry| entry.epoch < fetch.epoch);
        let (session, is_connected) =
            entry.map(|entry| (entry.handle(slot), entry.conn.is_some())).ok_or(Fetched::NotHere)?;
        // The other node may want the rest of a transfer to one that has died. Without such a transfer, this session is outdated.
        let has_begun = self.claims.takeovers.has_begun(&fetch.client_id, fetch.epoch);
        if !(fetch.is_head || fetch.is_drained || has_begun) {
            return Err(Fetched::NotHere);
        }
        if is_connected {
            self.counters.inc(Metric::SessionTakenover);
            self.say_and_drop(slot, ReasonCode::SessionTakenOver);
        } else if self.wakeup.has_begun {
            self.session_due(slot); // it may have expired before its timer has run
        }
        if self.sessions.get(session).is_none() {
            return Err(Fetched::NotHere); // it has ended
        }
        self.depart(slot);
        let waited = self.claims.takeovers.asked(fetch, self.turn.now);
        if fetch.is_drained {
            self.leave_groups(slot); // this is the last fetch, and every node knows the member on its new node
        }
        let clock = self.shared.clock();
        // A QoS 2 PUBLISH counts as received only after its routing.
        let is_owed = self.sessions.get(session).is_some_and(|entry| entry.session.owed() > 0);
        if fetch.is_head && is_owed && waited < ROUTING {
            return Err(Fetched::Busy);
        }
        let mut page = MovingPage { wall: clock.wall, ..MovingPage::default() };
        if fetch.is_head {
            self.write_head(slot, fetch, clock, &mut page);
        }
        if fetch.is_head || fetch.is_drained {
            page.marks.extend(self.shared.forward.unreachable(0).into_iter().map(gap_marker));
        }
        let entry = self.sessions.get(session).ok_or(Fetched::NotHere)?;
        let (messages, has_more) = match page.record_missing {
            0 => entry.session.page(fetch.after, PAGE, PAGE_BYTES),
            _ => (Vec::new(), true),
        };
        let is_member = entry.session.shared_subscriptions().next().is_some();
        let needs_commit = is_member && self.turn.service.is_replicated() && fetch.after != Fetch::NO_MESSAGE;
        Ok(Draft { page, sid: entry.sid(), messages, has_more, needs_commit, is_stored: false, clock })
    }

    /// Adds the session without its messages. The record may span several pages, because clients may have many
    /// subscriptions. The remaining data follows with its last piece.
    fn write_head(&mut self, slot: u32, fetch: &Fetch, clock: Reading, page: &mut MovingPage) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let write = || {
            let mut record = Vec::new();
            store::encode_session(&records::record(entry, clock), &mut record);
            record.into()
        };
        let record = self.claims.takeovers.record(&fetch.client_id, fetch.offset, write);
        page.record = record.slice(..record.len().min(PAGE_BYTES));
        page.record_missing = record.len() - page.record.len();
        if page.record_missing == 0 {
            page.epoch = entry.epoch;
            page.received = entry.session.received_ids().map(mqtt::PacketId::get).collect();
            page.marks = self.watermarks_of(slot);
            page.unfetched = self.claims.takeovers.late().unfetched(&fetch.client_id);
        }
    }

    pub(crate) fn await_fetches(&mut self, session: SessionHandle) {
        self.members_away(session.slot);
        let (client_id, now) = (self.sessions.client_id(session.slot), self.turn.now);
        if let Some(entry) = self.sessions.get_mut(session).filter(|entry| entry.sid().is_none()) {
            entry.session.number();
        }
        self.claims.takeovers.leaves(&client_id, now);
        self.look_after(session, TIMEOUT);
    }

    pub(super) fn look_after(&self, session: SessionHandle, patience: Duration) {
        self.later(patience, move |shard| {
            shard.begin_turn();
            let now = shard.turn.now;
            let is_there = shard.sessions.get_mut(session).is_some_and(|entry| entry.is_departing);
            if !is_there {
                return;
            }
            let client_id = shard.sessions.client_id(session.slot);
            let takeovers = &shard.claims.takeovers;
            let patience = if takeovers.is_told(&client_id) { TIMEOUT } else { UNFINISHED };
            match takeovers.silence(&client_id, now) {
                Some(silence) if silence < patience => shard.look_after(session, patience - silence),
                _ => shard.queue_unclaimed(session),
            }
        });
    }
}

impl Workers {
    pub(crate) async fn page_of(&self, fetch: Fetch) -> Fetched {
        let worker = self.boxes.worker_of(&fetch.client_id);
        let (answer, page) = oneshot::channel();
        self.boxes.of(worker).post(Mail::Fetch(Box::new(fetch), answer));
        page.await.unwrap_or(Fetched::NotHere) // a worker that has ended has no sessions
    }
}
