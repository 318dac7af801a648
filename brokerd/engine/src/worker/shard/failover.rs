//! The steps of a worker in a change of the view.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Audience, Candidate, Epoch, Replayed, Service, group_hash, is_sent_once};
use brokerd_base::router::{Matches, Subscriber};
use mqtt::{MessageId, ReasonCode};
use store::{Op, Receipts, SessionHead};

use crate::worker::mailbox::command::Command;
use crate::worker::parts::clean_will_rows::CleanWillRows;
use crate::worker::parts::outbox::Receivers;
use crate::worker::parts::outbox::outbox_receipts::OutboxReceipts;
use crate::worker::parts::takeover::recovered::RecoveredState;
use crate::worker::sessions::entry::{Entry, MoveState};
use crate::worker::sessions::table::Slot;
use crate::worker::shard::exclusive::{self, SessionSource};
use crate::worker::shard::{Shard, clean_wills, ended_members, handover, repeats, superseded};

impl Shard {
    pub(crate) fn apply_service_state(&mut self) {
        self.begin_turn();
        while self.deliver_next_slice() {} // the steps of a failover expect every routed message in its sessions
        if self.turn.service == Service::Refusing {
            let needs_majority =
                |entry: &Entry| entry.conn.is_some() && (entry.sid().is_some() || entry.session.owed() > 0);
            for slot in self.sessions.slots_where(needs_majority) {
                self.disconnect(slot, ReasonCode::ServerBusy);
            }
            self.refuse_rows(|row| {
                let has_publisher = matches!(row.receivers, Receivers::All { from: Some(_), .. });
                row.batch.is_none() && has_publisher && !is_sent_once(row.message.id) // nobody would repeat a will
            });
        }
        self.confirm_unreplicated();
        self.route_outbox();
        clean_wills::catch_up(self);
    }

    pub(crate) fn load_session(&mut self, head: SessionHead, receipts: &Arc<Receipts>) {
        let (client_id, epoch) = (Arc::<str>::from(&*head.client_id), Epoch(head.epoch));
        let existing = self.sessions.find(&client_id);
        let has_later = existing.and_then(|slot| self.sessions.at(slot)).is_some_and(|entry| entry.epoch > epoch);
        let has_ended = self.shared.cluster.clean_since(&client_id) > epoch;
        self.counters.add(Counter::SessionDiscarded, has_ended.into());
        if has_later || has_ended {
            // A later stored session may be a copy of this one, with the same jobs.
            let may_have_moved = existing.and_then(|slot| self.sessions.at(slot)?.sid()).is_some();
            if may_have_moved || !ended_members::end_orphan(self, &head) {
                self.push_op(Op::DropSession { sid: head.sid, epoch: head.epoch });
            }
            return;
        }
        if let Some(slot) = existing {
            self.drop_superseded(slot, false);
        }
        let was_connected = head.record.as_ref().is_some_and(|record| record.detached_at.is_none());
        let Some((slot, _)) = self.restore_session(head, MoveState::Loaded) else { return };
        let Some(handle) = self.sessions.handle(slot) else { return };
        exclusive::add_session(self, slot, SessionSource::OwnStore);
        self.delete_watermarks();
        self.recovered.add_session(handle, receipts.clone());
        if was_connected && self.presence.is_on() {
            self.recovered.add_connected(client_id, epoch);
        }
    }

    /// The stored watermarks are not valid for a session from another store. After a further failure, they would hide
    /// the messages of an offline store from it. Without them, the other sessions may get these messages twice.
    pub(super) fn delete_watermarks(&mut self) {
        self.outbox_receipts.retain_watermarks(&[], self.receiver_id(), &mut self.journal.ops);
        self.flush_soon();
    }

    /// A node that ran alone has begun its own session for each bridge. That session is later, but has fewer messages.
    fn prefer_longer_bridge_queue(&mut self, slot: Slot, other: &Candidate) {
        let is_passed = |entry: &&mut Entry| {
            entry.is_bridge() && entry.epoch <= other.epoch && to_candidate(entry).queued >= other.queued
        };
        if let Some(entry) = self.sessions.at_mut(slot).filter(is_passed) {
            entry.epoch = Epoch(self.shared.hybrid_clock.above(other.epoch.0));
            self.save_session(slot);
        }
    }

    /// Ends a session because another store has a later one. With `counts_loss`, that one may lack its messages.
    pub(crate) fn drop_superseded(&mut self, slot: Slot, counts_loss: bool) {
        let Some(session) = self.sessions.handle(slot) else { return };
        if self.sessions.at(slot).is_some_and(|entry| entry.conn.is_some()) {
            self.counters.inc(Counter::SessionTakenover);
            self.disconnect(slot, ReasonCode::SessionTakenOver);
        }
        let Some(Candidate { client_id, queued, .. }) = self.sessions.get(session).map(to_candidate) else { return };
        let counts_loss = counts_loss && store::segment_id(&client_id).is_none(); // a segment gets no new messages
        if counts_loss && superseded::set_aside(self, slot) {
            return;
        }
        if counts_loss && queued > 0 {
            tracing::warn!(
                client = &*client_id,
                lost = queued,
                "deleted a session, because another node has a later one"
            );
            self.counters.add(Counter::DeliveryDropped, queued);
            self.counters.add(Counter::DroppedSuperseded, queued);
        }
        self.drop_moved(slot);
    }

    pub(crate) fn replay_messages(&mut self, messages: &[Replayed]) -> Vec<(usize, u64)> {
        let (mut matches, mut receipts) = (Matches::default(), Vec::new());
        for (place, Replayed { message, publisher, audience, .. }) in messages.iter().enumerate() {
            receipts.extend(self.outbox_receipts.served_groups(message.id).map(|group| (place, group)));
            if let Some(queued) = repeats::queued_ids(self) {
                receipts.extend(queued.groups_with(message.id).iter().map(|group| (place, group_hash(group))));
            }
            if *audience == Audience::Nobody || !self.shared.cluster.is_current(message.id) {
                continue;
            }
            matches.clear();
            self.shared.index.matches(message.topic(), &mut matches);
            matches.local.retain(|one| one.worker == self.worker);
            matches.local.sort_unstable_by_key(|one| (one.session, one.serial));
            let of_sessions = matches.local.chunk_by(|one, next| one.session == next.session);
            let was_refused = *audience == Audience::Everybody && self.outbox_receipts.refusals.take(message.id);
            let lacking = of_sessions.filter(|of| {
                let slot = Slot(of[0].session);
                self.needs_replay(slot, message.id, *audience)
                    || was_refused && self.sessions.at(slot).is_some_and(|entry| entry.sid().is_some())
            });
            let subscribers: Vec<Subscriber> = lacking.flatten().copied().collect();
            self.deliver_local(message, &subscribers, self.find_publisher(&subscribers, *publisher), true);
            if *audience == Audience::Everybody {
                self.advance_watermark(message.id);
            }
        }
        // The publishers of a failed node's outbox, or of messages for an offline store, cannot learn of a refusal.
        if self.journal.ops.iter().any(Op::grows) {
            self.push_op(Op::use_whole_reserve());
            self.push_op(Op::must_fit());
        }
        receipts
    }

    /// Whether a session lacks a replayed message. Call this once for each replay.
    fn needs_replay(&mut self, slot: Slot, id: MessageId, audience: Audience) -> bool {
        let Some(entry) = self.sessions.at(slot) else { return false };
        let handle = entry.handle(slot);
        let Some(lacks) = self.recovered.needs_replay(handle, entry.session.client_id(), id, audience) else {
            return audience == Audience::Everybody && !self.arrivals.has_received(id);
        };
        self.arrivals.forget_watermarks(handle); // it may have been a newcomer on its previous node too
        lacks
    }

    pub(crate) fn resume_after_round(&mut self, origins: Option<&[u64]>) {
        let (delayed, connected) = self.recovered.finish(origins.is_none());
        let changes = self.recovered.view_changes();
        self.schedule(self.shared.settings.dedup_window, Command::ForgetRecovered(changes));
        for slot in self.sessions.slots_where(Entry::is_moving) {
            self.confirm_ownership(slot);
            if let Some(entry) = self.sessions.at(slot).filter(|entry| entry.is_departing) {
                self.queue_unclaimed(entry.handle(slot)); // its registrar may name the node that has claimed it
            }
        }
        self.restore_all_delayed(delayed);
        self.schedule_failure_events(connected);
        let Some(origins) = origins else { return };
        self.outbox_receipts.retain_watermarks(origins, self.receiver_id(), &mut self.journal.ops);
        self.outbox_receipts.prune_by_origin(origins, &mut self.journal.ops);
        self.flush_soon();
    }

    pub(crate) fn close_all(&mut self) {
        for slot in self.sessions.slots_where(|entry| entry.conn.is_some()) {
            self.disconnect(slot, ReasonCode::ServerBusy);
        }
    }

    pub(crate) fn evict_sessions(&mut self) {
        self.submit();
        for slot in self.sessions.slots_where(|entry| entry.sid().is_some()) {
            if let Some((client_id, _)) = self.evict_session(slot) {
                self.takeovers.end_departure(&client_id);
            }
        }
        // The next owner of the store routes its outbox, and keeps the messages for offline stores. The majority has sent the
        // wills of clean sessions.
        self.journal.unreplicated.clear();
        handover::evict(self);
        self.refuse_rows(|_| true);
        self.outbox.clear();
        self.shared.queued_wills.clear();
        self.reassignments.clear();
        self.outbox_receipts = OutboxReceipts::default();
        self.recovered = RecoveredState::default();
        self.evict_pending();
        self.delayed.clear();
        self.clean_will_rows = CleanWillRows::default();
    }

    pub(crate) fn resolve_conflicts(
        &mut self,
        mut theirs: Vec<Candidate>,
        wins_ties: bool,
        counts_loss: bool,
    ) -> Vec<Candidate> {
        theirs.retain_mut(|other| {
            let Some(slot) = self.sessions.find(&other.client_id) else { return false };
            if counts_loss {
                self.prefer_longer_bridge_queue(slot, other);
            }
            let Some(own) = self.sessions.at(slot).map(to_candidate) else { return false };
            let wins = (own.epoch, own.queued, wins_ties) > (other.epoch, other.queued, !wins_ties);
            if !wins {
                self.drop_superseded(slot, counts_loss);
            } else if self.sessions.at(slot).is_some_and(|entry| entry.sid().is_none() && entry.clean_start) {
                other.queued = Candidate::ENDED_BY_CLEAN_START;
            }
            wins
        });
        theirs
    }

    pub(crate) const fn begin_tenure(&mut self, tenure: u64) {
        self.outbox_receipts.begin_tenure(tenure);
    }

    pub(crate) fn load_delayed(&mut self, delayed: Vec<store::Delayed>) {
        self.recovered.add_delayed(delayed);
    }
}

pub(crate) fn to_candidate(entry: &Entry) -> Candidate {
    let (in_flight, _, queued, _) = entry.session.depths();
    Candidate { client_id: entry.session.client_id().clone(), epoch: entry.epoch, queued: (in_flight + queued) as u64 }
}
