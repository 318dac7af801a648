//! Routes messages through the outbox, in a cluster with replicas.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Service, group_hash, is_from_outbox, is_sent_once};
use brokerd_base::router::{GroupDelivery, GroupTarget, Mailboxes, OnDelivered, Outcome, Ticket};
use mqtt::message::SharedMessage;
use mqtt::{MessageId, Qos};

use crate::worker::mailbox::command::Command;
use crate::worker::parts::outbox::{OutboxRow, Receivers, needs_commit};
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::groups::first_hop;
use crate::worker::shard::member_state::space_in;
use crate::worker::shard::route::{Envelope, RoutingResult};
use crate::worker::shard::{Shard, doubtful_wills, event_loop, handover, observe, repeats, wills};
use crate::worker::turn::ConfirmWaiter;

/// How often parked messages check whether their member has moved.
const PARKING_INTERVAL: Duration = Duration::from_millis(20);

/// Whether the disk can take new rows of this size.
pub(super) fn has_space_for_rows(shard: &Shard, bytes: usize) -> bool {
    shard.shared.store.as_deref().is_none_or(|store| bytes + shard.uncommitted_rows.node_bytes() <= space_in(store))
}

/// Refuses a new message whose row would not fit on the disk. Ask this before the rules run, because the publisher repeats it.
pub(super) fn space_refusal(shard: &Shard, message: &mqtt::Message) -> Option<mqtt::ReasonCode> {
    let needs_row = message.qos == Qos::ExactlyOnce && shard.turn.service.is_replicated();
    if !needs_row || has_space_for_rows(shard, message.heap_size()) {
        return None;
    }
    shard.counters.inc(Counter::OutboxFull);
    Some(mqtt::ReasonCode::QuotaExceeded)
}

/// Routes the wills and events that wait behind uncommitted rows. The workers may have ended when those are committed.
pub(super) fn route_waiting_wills(shard: &mut Shard) {
    if !shard.turn.may_route {
        return;
    }
    let is_repeat = |row: &OutboxRow| matches!(row.receivers, Receivers::Peers { .. });
    for (done, row) in shard.outbox.take_if(|row| is_unstored_will(row) || is_repeat(row)).into_iter().enumerate() {
        event_loop::split_long_turn(shard, done);
        if shard.turn.may_route {
            shard.route_row(row);
        } else {
            shard.outbox.push(row);
        }
    }
}

/// Also true for the other messages that nobody would send again.
fn is_unstored_will(row: &OutboxRow) -> bool {
    row.batch.is_none() && matches!(row.receivers, Receivers::All { .. }) && row.message.is_unrepeatable()
}

/// Leaves the wills and events of a paused node to the next owner of its store, because their holders may stop too.
pub(super) fn store_unrouted_wills(shard: &mut Shard) {
    route_waiting_wills(shard); // a pause may have ended during the stop
    for mut row in shard.outbox.take_if(is_unstored_will) {
        if has_space_for_rows(shard, row.message.heap_size()) {
            row = shard.store_row(&row.message, row.receivers);
            shard.shared.has_saved_jobs.store(true, Ordering::Release);
        }
        shard.outbox.push(row);
    }
}

impl Shard {
    /// The receiving peers, if one is congested. A row is routed in a later turn, which cannot pause its publisher.
    #[cold]
    fn full_peers(&self, topic: &str) -> Option<brokerd_base::router::PeerSet> {
        let mut matches = brokerd_base::router::Matches::default();
        self.shared.index.matches(topic, &mut matches);
        let peers = matches.remote.union(self.shared.index.groups().peers_of_orphaned_groups(topic, self.turn.alive));
        self.shared.forward.is_any_congested(peers).then_some(peers)
    }

    /// Whether a message has to go through the outbox.
    pub(super) fn needs_outbox(&self, message: &SharedMessage) -> bool {
        let must_wait = !self.turn.may_route || self.outbox.has_waiting() && !self.is_stopping;
        message.qos != Qos::AtMostOnce && (must_wait || needs_commit(message))
    }

    /// Takes a message in place of [`Shard::route`]. `ticket` is settled when all receivers have it.
    #[inline(never)]
    pub(super) fn route_via_outbox(&mut self, envelope: &Envelope<'_>, ticket: Option<Ticket>) -> RoutingResult {
        let Envelope { message, retained_at, from, publisher, .. } = *envelope;
        let is_stored = needs_commit(message);
        let is_full = self.outbox.is_full();
        self.counters.add(Counter::OutboxFull, is_full.into());
        if is_full && !is_stored && self.turn.service == Service::Refusing {
            // A will or an event has no publisher that could be paused, and the quorum may be lost for days.
            self.shared
                .mailboxes
                .settled(self.worker, ticket.iter().map(|ticket| (ticket.token, Outcome::Full)).collect());
            return RoutingResult { ticket, ..RoutingResult::default() };
        }
        // The publisher's session may have ended when the row is routed.
        let publisher = publisher.or_else(|| self.key_of_publisher(from));
        let receivers =
            Receivers::All { retained_at, from: from.and_then(|slot| self.sessions.handle(slot)), publisher, ticket };
        self.turn.is_urgent |= self.is_urgent(message, from);
        let row = if is_stored {
            self.store_row(message, receivers)
        } else {
            OutboxRow { message: message.clone(), receivers, batch: None }
        };
        self.outbox.push(row);
        if self.shared.forward.is_congested()
            && let Some(peers) = self.full_peers(message.topic())
        {
            self.pause_for_peers(from, peers);
        } else if self.outbox.is_full() {
            self.backpressure.set_slot_to_pause(from);
        }
        RoutingResult { ticket, is_all_local: is_stored, is_in_outbox: is_stored, has_rule_outputs: false }
    }

    /// Like [`Self::route_via_outbox`], but commits the message in this turn, whatever its QoS.
    pub(super) fn store_in_outbox(&mut self, envelope: &Envelope<'_>, ticket: Option<Ticket>) -> RoutingResult {
        let Envelope { message, topic, retained_at, publisher, .. } = *envelope;
        let row = self.store_row(message, Receivers::All { retained_at, from: None, publisher, ticket });
        self.outbox.push(row);
        if self.births.is_on() {
            observe::accepted(self, message, topic, None);
        }
        RoutingResult { ticket, is_all_local: true, is_in_outbox: true, has_rule_outputs: false }
    }

    /// Takes a message for another member of a group. With `moving`, it first waits until that session has moved.
    pub(super) fn queue_for_group(
        &mut self,
        message: &SharedMessage,
        for_group: &GroupDelivery,
        moving: Option<SessionHandle>,
        done: Option<&Arc<OnDelivered>>,
    ) {
        self.record_group_receipt(message, for_group);
        let hops = if moving.is_some() { first_hop(for_group.hops) } else { for_group.hops };
        let row = self.store_row(message, Receivers::Group(GroupDelivery { hops, ..for_group.clone() }));
        self.confirm_after_commit(done.cloned());
        match moving {
            None => self.outbox.push(row),
            Some(session) => {
                if !self.outbox.has_parked() {
                    self.schedule(PARKING_INTERVAL, Command::Unpark);
                }
                self.outbox.park(session, row);
            }
        }
    }

    pub(super) fn unpark_rows(&mut self) {
        self.outbox.unpark(|member| self.sessions.get(member).is_none_or(|entry| !entry.is_moving()));
        if self.outbox.has_parked() {
            self.schedule(PARKING_INTERVAL, Command::Unpark);
        }
        self.route_outbox();
    }

    fn store_row(&mut self, message: &SharedMessage, receivers: Receivers) -> OutboxRow {
        self.turn.is_urgent |= !matches!(receivers, Receivers::All { from: Some(_), .. });
        let batch = self.journal.last_batch() + 1;
        let (row, put) = self.outbox.store(message, receivers, batch, self.shared.clock());
        self.uncommitted_rows.add(batch, message.heap_size());
        self.push_op(put);
        row
    }

    /// Routes the messages whose commit has been answered, unless the node is paused.
    pub(super) fn route_outbox(&mut self) {
        self.outbox.forget_deleted(|batch| self.journal.is_batch_finished(batch));
        self.uncommitted_rows.forget(|batch| self.journal.is_batch_finished(batch));
        if !self.outbox.has_waiting() {
            return;
        }
        self.begin_turn();
        let (was_full, to_pause) = (self.outbox.is_full(), self.backpressure.slot_to_pause());
        while self.turn.may_route
            && let Some(row) = self.outbox.pop(|batch| self.journal.is_batch_finished(batch))
        {
            self.route_row(row);
        }
        self.backpressure.set_slot_to_pause(to_pause);
        if was_full && !self.outbox.is_full() {
            self.resume_paused();
        }
    }

    fn route_row(&mut self, OutboxRow { mut message, receivers, batch }: OutboxRow) {
        if batch.is_none() && !is_sent_once(message.id) {
            self.assign_id(Arc::make_mut(&mut message)); // later messages have overtaken its number
        }
        let id = message.id;
        match receivers {
            Receivers::Peers { key_for_groups } => {
                wills::redeliver_to_recovered(&self.shared.mailboxes, &message);
                self.send_to_peers(&message, None, self.turn.up, None, None, |_, _| None);
                if let Some(key) = key_for_groups {
                    repeats::repeat_for_groups(self, &message, key);
                }
            }
            Receivers::All { ticket, .. } if !self.shared.cluster.is_current(id) => {
                self.shared.mailboxes.settled(self.worker, ticket.iter().map(|it| (it.token, Outcome::Done)).collect());
            }
            Receivers::Group(for_group) => {
                let for_group = GroupDelivery { floor: self.outbox.lowest_open_number(), ..for_group };
                handover::send_row(self, message, for_group);
            }
            Receivers::All { retained_at, from, publisher, ticket } => {
                let from = from.filter(|from| self.sessions.get(*from).is_some()).map(|from| from.slot);
                if let Some(stamp) = retained_at.filter(|_| message.is_unrepeatable()) {
                    doubtful_wills::retain_if_missing(self, &message, stamp);
                }
                let is_unrepeatable = message.is_unrepeatable();
                let wait = |shard: &mut Self, count| {
                    Some(shard.turn.add_waiter(ConfirmWaiter::Outbox { id, ticket, is_unrepeatable }, count))
                };
                let envelope = Envelope { message: &message, topic: message.topic(), retained_at, from, publisher };
                let routed = self.route_now(&envelope, wait);
                if batch.is_some() {
                    self.advance_watermark(id);
                }
                if routed.ticket.is_none() {
                    self.delete_routed_row(id);
                    self.confirm_with_batch(ticket); // that batch covers all receivers
                }
            }
        }
    }

    /// Deletes a row after all receivers have answered.
    pub(super) fn delete_routed_row(&mut self, id: MessageId) {
        if let Some(deletion) = self.outbox.begin_delete(id, self.journal.last_batch() + 1) {
            self.push_op(deletion);
        }
    }

    /// Refuses the waiting messages that `is_refused` selects.
    pub(super) fn refuse_rows(&mut self, is_refused: impl Fn(&OutboxRow) -> bool) {
        let refused = self.outbox.refuse(is_refused).iter().map(|ticket| (ticket.token, Outcome::Full)).collect();
        self.shared.mailboxes.settled(self.worker, refused);
        self.resume_paused();
    }

    /// Records that a group has received a message. The commit of the delivery contains the receipt.
    pub(super) fn record_group_receipt(&mut self, message: &SharedMessage, for_group: &GroupDelivery) {
        // Many wills fall due at once, so their duplicates could displace other jobs.
        let needs_receipt = message.qos == Qos::ExactlyOnce || message.has_unrepeatable_mark();
        if needs_receipt && is_from_outbox(message.id) {
            let group = group_hash(&for_group.group);
            self.outbox_receipts.add_receipt(message.id, group, for_group.floor, &mut self.journal.ops);
            self.flush_soon();
        }
    }

    /// Why the node cannot take a message at QoS 1 or 2 for this topic now.
    pub(super) fn cluster_refusal(&self, topic: &str) -> Option<mqtt::ReasonCode> {
        match self.turn.service {
            Service::Refusing => Some(mqtt::ReasonCode::ImplementationSpecificError),
            Service::Degraded if self.may_concern_offline_store(topic) => Some(mqtt::ReasonCode::QuotaExceeded),
            _ => None,
        }
    }

    #[cold]
    pub(super) fn keep_for_offline_store(&mut self, message: &SharedMessage, publisher: u64, served: &[GroupTarget]) {
        match self.outbox.record_missed(message, publisher, served, self.shared.clock()) {
            Some(put) => self.push_op(put),
            None => self.counters.inc(Counter::DroppedPeerDown),
        }
    }

    pub(super) fn may_concern_offline_store(&self, topic: &str) -> bool {
        let Some(offline) = self.shared.forward.offline() else { return true };
        let (mut matches, groups) = (brokerd_base::router::Matches::default(), self.shared.index.groups());
        self.shared.index.matches(topic, &mut matches);
        let terms = |peers, here| brokerd_base::router::SelectionInput { topic, key: 0, peers, here };
        groups.choose(&terms(offline, false), &mut matches.shared);
        let has_no_other =
            |chosen: &GroupTarget| groups.choose_in(&chosen.group, &terms(self.turn.alive, true)).is_none();
        let wanting = matches.remote.intersection(offline);
        if self.shared.index.peers_with_only_histories(topic, wanting) != wanting {
            return true;
        }
        if !wanting.is_empty() {
            self.shared.histories.has_skipped_offline.store(true, std::sync::atomic::Ordering::Relaxed);
        }
        matches.shared.iter().any(has_no_other)
    }
}
