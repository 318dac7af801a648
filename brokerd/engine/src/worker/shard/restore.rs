//! Restores stored sessions without the bodies of their messages, and loads these bodies when a client returns.

use brokerd_base::metrics::Counter;
use brokerd_base::registry::is_will;
use mqtt::session::{FullQueue, FullState};
use std::cmp::Reverse;
use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::registry::{Epoch, stored_will_id, will_id};
use brokerd_base::time::{Reading, wall_millis};
use mqtt::session::{Negotiated, Session, SessionSnapshot, Will};
use mqtt::{Time, Version};
use store::{Op, SessionHead, Sid, UnixMillis};

use crate::worker::journal::records;
use crate::worker::parts::groups::handovers::Handover;
use crate::worker::parts::sent_wills::RestoredWill;
use crate::worker::sessions::entry::{Entry, MoveState};
use crate::worker::sessions::history::SessionHistory;
use crate::worker::sessions::message_history::{self, HistoryState};
use crate::worker::sessions::replays::RetainedReplays;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::close::keep_for_claim;
use crate::worker::shard::exclusive::{self, SessionSource};
use crate::worker::shard::paging::PageRequest;
use crate::worker::shard::{Shard, clean_members, event_loop, gaps, redistribute};
use store::SessionDetails;

#[derive(Debug, Default)]
pub struct Restored {
    pub sessions: Vec<SessionHead>,
    pub delayed: Vec<store::Delayed>,
}

pub(crate) enum StoreNeed {
    Nothing,
    NewSid,
    Bodies(PageRequest),
}

#[derive(Clone, Copy, Debug)]
pub struct RestoredSession {
    pub sid: Sid,
    /// Since when the session is offline, or `None` if it was connected.
    pub detached_at: Option<Time>,
    pub last_seq: u64,
}

/// Declares that all restored QoS 2 identifiers come from an archive.
pub(crate) fn mark_archived_ids(shard: &mut Shard) {
    let slots: Vec<Slot> = shard.sessions.slots().collect();
    for slot in slots {
        let Some(entry) = shard.sessions.at_mut(slot) else { continue };
        let ids: Vec<_> = entry.session.unreleased().collect();
        if !ids.is_empty() {
            entry.session.mark_archived(&ids);
            shard.save_session(slot);
        }
    }
}

impl Shard {
    pub(crate) fn restore(&mut self, restored: Restored) {
        self.begin_turn();
        self.expect_adopted_members();
        if self.presence.is_on() || self.wakeup.is_importing {
            self.presence.add_interrupted(&restored.sessions);
        }
        if self.presence.is_on() && !self.wakeup.timers_started && !self.wakeup.is_importing {
            let was_connected = |head: &&SessionHead| head.record.as_ref().is_some_and(|it| it.detached_at.is_none());
            self.presence.unreported.extend(restored.sessions.iter().filter(was_connected).map(|head| head.sid));
        }
        for (done, head) in restored.sessions.into_iter().enumerate() {
            event_loop::split_long_turn(self, done);
            let Some((slot, _)) = self.restore_session(head, MoveState::Settled) else { continue };
            exclusive::add_session(self, slot, SessionSource::OwnStore);
            if self.journal.moves.is_store_shared {
                self.start_duplicate_filter(slot);
            }
        }
        self.restore_all_delayed(restored.delayed);
        self.flush();
    }

    /// Restores a session with its subscriptions and timers. Returns its slot and the version of its routes.
    pub(super) fn restore_session(&mut self, head: SessionHead, stay: MoveState) -> Option<(Slot, u64)> {
        let record = head.record?; // without a record, the session was never confirmed to its client
        let clock = self.shared.clock();
        let client_id: Arc<str> = (*head.client_id).into();
        if self.sessions.find(&client_id).is_some() {
            return None; // after an import, the client may already have a new session
        }
        let (was_connected, detached_at) = (record.detached_at.is_none(), record.detached_at.unwrap_or(clock.wall));
        let (has_will, has_messages) =
            (record.will.is_some(), !head.queue.is_empty() || !record.details.segments.is_empty());
        let unsent_jobs = records::unsent_jobs(&record, &head.queue);
        let (identity, mut kept, mut details) = records::from_record(record, clock);
        // An MQTT 3 client cannot choose its expiry. A session that was stored with a shorter default gets today's, unless
        // it has overflowed.
        if kept.version != Version::V5 && kept.expiry > 0 && details.full_queue.is_none() {
            kept.expiry = kept.expiry.max(self.shared.settings.server.session_expiry);
        }
        details.unsent_jobs = unsent_jobs;
        let gap_marks = std::mem::take(&mut details.gap_marks);
        let messages = head.queue.iter().map(|waiting| records::to_message_meta(*waiting, clock));
        let mut session = Session::restore(client_id, kept, head.received, messages, clock.now);
        head.tail.iter().for_each(|tail| session.append_uncounted(tail));
        session.restore_holders(|seq| {
            let id = head.queue.get(head.queue.binary_search_by_key(&seq, |it| it.seq).ok()?)?.shared?;
            Some(self.queue_space.restored_holders.entry(id).or_default().clone())
        });
        // No message has a time, but all have waited since the previous process ended.
        let is_own = !self.wakeup.timers_started && !self.wakeup.is_importing && details.full_queue.is_none();
        if let Some(last_run) = self.shared.time.last_run.filter(|_| is_own) {
            session.assume_waiting_since(clock.to_time(last_run));
        }
        if message_history::recognize(&mut session, &identity) {
            HistoryState { resumed_at: wall_millis(), ..HistoryState::of(&session) }.write(&mut session);
        }
        self.counters.inc(Counter::SessionRestored);
        let (slot, version) =
            self.insert_offline(session, identity, details, Some(head.sid), (Epoch(head.epoch), stay), detached_at);
        gaps::restore(self, slot, &gap_marks);
        if has_messages {
            self.unload_bodies(slot); // it has none, but this joins its entries into runs
            self.recount_soon(slot);
        }
        // A second copy of each will could use up the working space. The record is saved when its will is published.
        let lacks_space = has_will && self.shared.store.as_ref().is_some_and(|store| store.is_out_of_room());
        let can_wait =
            !self.journal.moves.is_store_shared && (lacks_space || self.presence.unreported.contains(&head.sid));
        if !can_wait && (was_connected || stay != MoveState::Loaded) {
            self.save_session(slot); // the store may still show it as connected
        }
        Some((slot, version))
    }

    /// Inserts an offline session, and adds its subscriptions and timers. Returns its slot and the version of its
    /// routes.
    pub(super) fn insert_offline(
        &mut self,
        mut session: Session,
        identity: Identity,
        details: SessionDetails,
        sid: Option<Sid>,
        (epoch, stay): (Epoch, MoveState),
        detached_at: UnixMillis,
    ) -> (Slot, u64) {
        // A crash may lie several restarts or moves back, and no record shows it.
        session.skip_packet_ids(platform::random() as u16);
        details.segments.iter().for_each(|segment| session.insert_segment(*segment));
        if store::segment_id(session.client_id()).is_some() {
            self.shared.holds_segments.store(true, std::sync::atomic::Ordering::Relaxed);
        }
        session.restore_unsent(&details.unsent_jobs);
        session.mark_archived(&details.archived_ids);
        session.restore_digests(&details.digests);
        if let Some(store::FullQueueTimes { full_since, waiting_since }) = details.full_queue {
            let clock = self.shared.clock();
            session.assume_waiting_since(clock.to_time(waiting_since));
            session.set_full_queue(Some(FullQueue {
                since: clock.to_time(full_since),
                state: FullState::Relieved(clock.now),
            }));
        }
        self.needs_sweep |= !session.is_at_rest();
        self.shared.histories.register(&mut session, &identity, self.turn.now);
        if store::successor_id(session.client_id()).is_some() {
            self.shared.superseded.notify_one();
        }
        let gone_for = self.shared.clock().wall.saturating_sub(detached_at);
        let history = SessionHistory::restore(
            details.times.unwrap_or_default(),
            details.drops,
            wall_millis().saturating_sub(gone_for),
        );
        let slot = self.insert_session(session, identity, history);
        if let Some(entry) = self.sessions.at_mut(slot) {
            (entry.epoch, entry.will_epoch, entry.move_state) = (epoch, epoch, stay);
            entry.replays = RetainedReplays::restore(details.retained_cursors);
            self.members.former.set(entry.handle(slot), details.former_groups);
            self.members.unsent.set(entry.handle(slot), details.unsent_jobs);
            self.segments.add(entry.handle(slot), entry.session.segments());
        }
        self.sessions.set_sid(slot, sid);
        if let Some(entry) = self.sessions.at(slot) {
            if let Some(sid) = sid.filter(|_| entry.session.is_history() && self.journal.moves.is_store_shared) {
                self.journal.history_writes.add_history(sid);
            }
            self.needs_sweep |= entry.is_unreachable(self.authorizer.policy());
        }
        self.offline.add();
        let version = self.index_all(slot);
        self.arm_timer(slot);
        (slot, version)
    }

    fn index_all(&mut self, slot: Slot) -> u64 {
        let entry = self.sessions.at(slot);
        let granted: Vec<_> = entry.map(|entry| entry.session.subscriptions().cloned().collect()).unwrap_or_default();
        let version = granted.iter().map(|granted| self.add_to_index(slot, granted)).max();
        redistribute::add_source(self, slot, self.shared.store.is_some());
        version.unwrap_or(0)
    }

    /// Restores a stored will as a session that has already ended, so that its timer publishes the will.
    pub(super) fn restore_will(&mut self, mut kept: store::Delayed) {
        let (client_id, epoch) = (Arc::<str>::from(&*kept.client_id), Epoch(kept.id.sequence));
        let own = stored_will_id(&self.shared.node, epoch);
        let id = will_id(&client_id, epoch);
        let existing = self.sessions.by_id(&client_id);
        if existing.is_some_and(|entry| entry.will_epoch > epoch) {
            Arc::make_mut(&mut kept.message).retain = false; // it must not replace a message of the later connection
        }
        // Version 0.5.0 wrote the row before it replaced the record.
        if existing.is_some_and(|entry| entry.will_epoch == epoch && entry.session.will().is_some()) {
            return self.push_op(Op::DropDelayed(kept.id));
        }
        // The session outlives its will. Or the client has had a later connection, which has ended with that process too.
        let is_of_this_store = kept.id == own || self.journal.moves.is_store_shared;
        let has_ended =
            |entry: &Entry| is_of_this_store && entry.conn.is_none() && entry.history.last_connection().is_none();
        // Only 0.5.0 names a row after its client. A retained will cannot wait for space, or the client might return first.
        let was_due = kept.id == id && (existing.is_some() || !kept.message.retain);
        if was_due || existing.is_some_and(has_ended) {
            if kept.id != own {
                self.sources.renamed_rows.insert(id, kept.id);
            }
            return self.queue_restored(store::Delayed { id, ..kept }, self.shared.clock());
        }
        if existing.is_some() {
            return self.push_op(Op::DropDelayed(kept.id)); // its client has reconnected
        }
        let is_foreign = kept.id != own;
        let is_imported = is_foreign && self.turn.service.is_replicated();
        if is_imported {
            self.delayed.forget_restored(kept.id);
            if self.shared.cluster.has_seen(id) {
                return self.push_op(Op::DropDelayed(kept.id)); // its holder has published it
            }
        }
        if is_foreign {
            self.push_op(Op::PutDelayed(Box::new(store::Delayed { id: own, ..kept.clone() })));
            self.push_op(Op::DropDelayed(kept.id));
        }
        self.wills
            .add_restored(id, if is_imported { RestoredWill::Imported } else { RestoredWill::StoredAt(kept.due) });
        let clock = self.shared.clock();
        let expiry = kept.expires_at.and_then(|at| u32::try_from(at.saturating_sub(kept.due) / 1000).ok());
        let session = SessionSnapshot {
            version: Version::V5,
            expiry: 0,
            detached_at: Some(clock.now),
            will: Some(Will { message: Arc::unwrap_or_clone(kept.message), delay: 0, expiry }),
            subscriptions: Vec::new(),
            first_serial: 1,
            serials: 0,
            last_seq: 0,
        };
        let session = Session::restore(client_id, session, [], [], clock.now);
        let identity = records::identity(kept.principal, kept.ip);
        self.insert_offline(
            session,
            identity,
            SessionDetails::default(),
            None,
            (epoch, MoveState::Settled),
            clock.wall,
        );
    }

    /// The first message after `after` without a body, if the session is still offline.
    pub(crate) fn next_unloaded_message(&mut self, session: SessionHandle, after: u64) -> Option<PageRequest> {
        let entry = self.sessions.get(session).filter(|entry| entry.conn.is_none())?;
        if self.takeovers.is_moving_or_claimed(entry) {
            redistribute::add_source(self, session.slot, true); // the move or the CONNECT may fail
            return None;
        }
        let entry = self.sessions.get_mut(session)?;
        let request = entry.session.missing_after(after).and_then(|first| self.page_request(session, first));
        if request.is_none() {
            self.members.set_unread_jobs(session, false);
        }
        request
    }

    /// Stores the session from now on under `place`, or stops storing it. Send the returned jobs once it has its connection.
    pub(super) fn set_persistent(&mut self, slot: Slot, place: Option<Sid>, is_wanted: bool) -> Option<Handover> {
        if !is_wanted {
            let jobs = clean_members::take_stored_jobs(self, slot);
            self.unstore_session(slot);
            return jobs;
        }
        if let Some(entry) = self.sessions.at_mut(slot)
            && place.is_some()
        {
            entry.session.keep(true);
            self.sessions.set_sid(slot, place);
        }
        None
    }

    /// Handles a session number that the store reserved after the CONNECT had been refused. The claim deleted the
    /// client's earlier stored session, so that session must end.
    pub(crate) fn drop_late_reserved_sid(&mut self, client_id: &str, sid: Sid, epoch: Epoch) {
        self.begin_turn();
        if let Some(slot) = self.sessions.find_if(client_id, |entry| entry.sid().is_some_and(|kept| kept < sid)) {
            self.prepare_existing_session(slot, true);
        }
        self.push_op(Op::DropSession { sid, epoch: epoch.0 });
    }

    /// What the store has to provide before the session gets its connection. Messages up to `after` have their bodies.
    pub(crate) fn store_need(&mut self, negotiated: &Negotiated, after: u64) -> StoreNeed {
        self.begin_turn();
        let existing = self.sessions.find(&negotiated.client_id).filter(|_| !negotiated.clean_start);
        if let Some(slot) = existing {
            keep_for_claim(self, slot);
        }
        let found = existing.and_then(|slot| Some((slot, self.sessions.at_mut(slot)?)));
        let Some((slot, entry)) = found.filter(|(_, entry)| !entry.is_replaced_at_connect(self.turn.now)) else {
            return if negotiated.session_expiry == 0 { StoreNeed::Nothing } else { StoreNeed::NewSid };
        };
        let session = entry.handle(slot);
        // Without an expiry interval, the session leaves the store now. Jobs must be loaded to move to other members.
        let is_paged = negotiated.session_expiry > 0
            && entry.session.is_deep(self.shared.settings.limits_of(&entry.session))
            && !self.members.has_unread_jobs(session);
        if is_paged || entry.sid().is_none() {
            return StoreNeed::Nothing;
        }
        let request = entry.session.missing_after(after).and_then(|first| self.page_request(session, first));
        request.map_or(StoreNeed::Nothing, StoreNeed::Bodies)
    }

    pub(super) fn age_restored_sessions(&mut self, millis: u64, restored_sessions: &[RestoredSession]) {
        self.begin_turn();
        for RestoredSession { sid, detached_at, last_seq } in restored_sessions {
            let Some(slot) = self.sessions.find_by_sid(*sid) else { continue };
            let Some(entry) = self.sessions.at_mut(slot) else { continue };
            if entry.session.age(millis, *detached_at, *last_seq) {
                self.save_session(slot);
                self.arm_timer(slot);
            }
        }
        self.flush();
    }

    /// Restores the latest will of a client first, so that [`Self::restore_will`] recognizes its earlier ones.
    pub(super) fn restore_all_delayed(&mut self, mut rows: Vec<store::Delayed>) {
        rows.sort_by_key(|row| is_will(row.id).then_some(Reverse(row.id.sequence)));
        let clock = self.shared.clock();
        rows.into_iter().for_each(|row| self.restore_delayed(row, clock));
    }

    /// Rows keep their order only with the same `clock`, because two readings can differ by a millisecond.
    pub(super) fn restore_delayed(&mut self, kept: store::Delayed, clock: Reading) {
        if !self.delayed.add_restored(kept.id) {
            return;
        }
        if is_will(kept.id) {
            return self.restore_will(kept);
        }
        self.queue_restored(kept, clock);
    }

    fn queue_restored(&mut self, kept: store::Delayed, clock: Reading) {
        let mut message = Arc::unwrap_or_clone(kept.message);
        message.expires_at = kept.expires_at.map(|at| clock.to_time(at));
        let identity = self.authorizer.policy().detach_login(&records::identity(kept.principal, kept.ip), &mut message);
        self.delayed.add_to_budget(message.heap_size());
        message.id = kept.id;
        self.delayed.push(clock.to_time(kept.due), message, (*kept.client_id).into(), identity);
    }
}
