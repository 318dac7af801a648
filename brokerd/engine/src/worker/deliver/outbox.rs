//! The outbox of a worker, in a cluster with replicas. A message that must arrive exactly once is committed here first,
//! together with its cause: the packet identifier of its publisher, the end of a will's delay, or its removal from a
//! queue. After a failure, the next owner of the store routes it again, and receivers recognize its identity.
//!
//! Other messages at QoS 1 pass through without a commit, if they have to wait for earlier ones or for the cluster.

use std::sync::Arc;
use std::time::Duration;

use mqtt::message::SharedMessage;
use mqtt::{MessageId, Qos};
use store::{Groups, Missed, Note, NoteKey, Op, Unsettled};

use super::route::Routed;
use crate::metrics::Metric;
use crate::registry::{Audience, Replayed, Service, group_hash, is_delayed, is_from_outbox, is_sent_once, outbox_id};
use crate::router::{Chosen, ForGroup, Mailboxes, OnDelivered, Outcome, Ticket};
use crate::worker::journal::records;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::mailbox::Mail;
use crate::worker::shard::outbox::{Outbox, Receivers, Row};
use crate::worker::shard::turn::Waiting;
use crate::worker::shard::workers::Workers;

/// Publishers are not read while more bytes than this wait.
const MAX_BYTES: usize = 8 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How often parked messages check whether their member has moved.
const PARKING_INTERVAL: Duration = Duration::from_millis(20);

/// Wills of clean sessions and events keep their identity instead, because a second node may send them.
fn needs_commit(message: &SharedMessage) -> bool {
    is_delayed(message.id) || message.qos == Qos::ExactlyOnce && !is_sent_once(message.id)
}

impl Shard {
    /// Whether a message has to go through the outbox.
    pub(super) fn must_queue(&self, message: &SharedMessage) -> bool {
        let must_wait = !self.turn.service.is_serving() || !(self.outbox.waiting.is_empty() || self.is_stopping);
        message.qos != Qos::AtMostOnce && (must_wait || needs_commit(message))
    }

    /// Takes a message in place of [`Shard::route`]. `ticket` is settled when all receivers have it.
    #[inline(never)]
    pub(super) fn queue(
        &mut self,
        message: &SharedMessage,
        retained_at: u64,
        (from, publisher): (Option<u32>, Option<u64>),
        ticket: Option<Ticket>,
    ) -> Routed {
        let is_stored = needs_commit(message);
        let is_full = self.is_outbox_full();
        self.counters.add(Metric::OutboxFull, is_full.into());
        if is_full && !is_stored && self.turn.service == Service::Refusing {
            // A will or an event has no publisher that could be paused, and a majority may be days away.
            self.shared.boxes.settled(self.worker, ticket.iter().map(|ticket| (ticket.token, Outcome::Full)).collect());
            return Routed { ticket, ..Routed::default() };
        }
        let receivers =
            Receivers::All { retained_at, from: from.and_then(|slot| self.sessions.handle(slot)), publisher, ticket };
        let row = if is_stored {
            self.store_row(message, receivers)
        } else {
            Row { message: message.clone(), receivers, batch: None }
        };
        self.push_row(row);
        if self.is_outbox_full() {
            self.turn.under_pressure = from;
        }
        Routed { ticket, is_all_here: is_stored, is_in_outbox: is_stored }
    }

    /// The same for a message that is committed in this turn, whatever its QoS.
    pub(super) fn queue_stored(&mut self, message: &SharedMessage, retained_at: u64, ticket: Option<Ticket>) -> Routed {
        let row = self.store_row(message, Receivers::All { retained_at, from: None, publisher: None, ticket });
        self.push_row(row);
        Routed { ticket, is_all_here: true, is_in_outbox: true }
    }

    pub(super) const fn is_outbox_full(&self) -> bool {
        self.outbox.bytes > MAX_BYTES
    }

    /// Takes a message for another member of a group. With `moving`, it first waits until that session has moved.
    pub(super) fn queue_for_group(
        &mut self,
        message: &SharedMessage,
        for_group: &ForGroup,
        moving: Option<SessionHandle>,
        done: Option<&Arc<OnDelivered>>,
    ) {
        self.note_receipt(message, for_group);
        let hops = if moving.is_some() { 0 } else { for_group.hops };
        let row = self.store_row(message, Receivers::Group(ForGroup { hops, ..for_group.clone() }));
        self.receipt(done.cloned());
        match moving {
            None => self.push_row(row),
            Some(session) => {
                if self.outbox.parked.is_empty() {
                    self.later(PARKING_INTERVAL, Self::unpark);
                }
                self.outbox.bytes += row.message.heap_size();
                self.outbox.parked.push((session, row));
            }
        }
    }

    /// Takes a will or last event that this node has held for a failed one. That node may have sent it to some nodes only.
    /// Returns whether this node is one of them. The message then goes to the others, which drop a second copy.
    pub(super) fn complete_broadcast(&mut self, message: &mqtt::Message) -> bool {
        let has_seen = self.turn.service.is_replicated() && self.shared.elsewhere.has_seen(message.id);
        if has_seen {
            self.push_row(Row { message: Arc::new(message.clone()), receivers: Receivers::Peers, batch: None });
            self.route_outbox();
        }
        has_seen
    }

    fn unpark(&mut self) {
        let sessions = &self.sessions;
        let has_moved =
            |(session, _): &mut (SessionHandle, Row)| sessions.get(*session).is_none_or(|entry| !entry.is_moving());
        let rows: Vec<(SessionHandle, Row)> = self.outbox.parked.extract_if(.., has_moved).collect();
        if !self.outbox.parked.is_empty() {
            self.later(PARKING_INTERVAL, Self::unpark);
        }
        self.outbox.waiting.extend(rows.into_iter().map(|(_, row)| row));
        self.route_outbox();
    }

    fn push_row(&mut self, row: Row) {
        self.outbox.bytes += row.message.heap_size();
        self.outbox.waiting.push_back(row);
    }

    fn store_row(&mut self, message: &SharedMessage, receivers: Receivers) -> Row {
        self.outbox.last += 1;
        let mut message = (**message).clone();
        message.id = outbox_id(self.shared.origin, self.worker, self.outbox.last);
        let (expires_at, message) = (records::expiry(&message, self.shared.clock()), Arc::new(message));
        let (retained_at, publisher, group) = match &receivers {
            Receivers::All { retained_at, publisher, .. } => (*retained_at, publisher.unwrap_or(0), None),
            Receivers::Group(for_group) => (0, for_group.key, Some((*for_group.group).into())),
            Receivers::Peers => (0, 0, None),
        };
        self.outbox.stored.insert(self.outbox.last, group.is_none());
        let unsettled = Unsettled { message: message.clone(), expires_at, retained_at, publisher, group };
        self.note(Op::PutNote(Box::new(Note::Outbox(unsettled))));
        Row { message, receivers, batch: Some(self.journal.last() + 1) }
    }

    /// Routes the messages whose commit has been answered, unless the node is paused.
    pub(crate) fn route_outbox(&mut self) {
        while let Some((_, number)) = self.outbox.deleting.pop_front_if(|(batch, _)| self.journal.has_answered(*batch))
        {
            self.outbox.stored.remove(&number);
        }
        if self.outbox.waiting.is_empty() {
            return;
        }
        self.begin_turn();
        let (was_full, under_pressure) = (self.is_outbox_full(), self.turn.under_pressure);
        while self.turn.service.is_serving()
            && let Some(row) =
                self.outbox.waiting.pop_front_if(|row| row.batch.is_none_or(|batch| self.journal.has_answered(batch)))
        {
            self.outbox.bytes -= row.message.heap_size();
            self.route_row(row);
        }
        self.turn.under_pressure = under_pressure;
        if was_full && !self.is_outbox_full() {
            self.resume_paused();
        }
    }

    fn route_row(&mut self, Row { mut message, receivers, batch }: Row) {
        if batch.is_none() && !is_sent_once(message.id) {
            self.identify(Arc::make_mut(&mut message)); // later messages have overtaken its number
        }
        let id = message.id;
        match receivers {
            Receivers::Peers => self.hand_to_peers(&message, 0, self.turn.up, None, None, |_, _| None),
            Receivers::All { ticket, .. } if !self.shared.elsewhere.is_current(id) => {
                self.shared.boxes.settled(self.worker, ticket.iter().map(|it| (it.token, Outcome::Done)).collect());
            }
            Receivers::Group(for_group) => {
                let (boxes, worker) = (self.shared.boxes.clone(), self.worker);
                let done = OnDelivered::patient(move |outcome| {
                    let settle = move |shard: &mut Self| {
                        shard.count_not_kept(outcome.is_refusal().into());
                        shard.settle_row(id);
                    };
                    boxes.of(worker).post(Mail::Ask(Box::new(settle)));
                });
                self.choose_again(&message, &ForGroup { floor: self.outbox.floor(), ..for_group }, Some(&done));
            }
            Receivers::All { retained_at, from, publisher, ticket } => {
                let from = from.filter(|from| self.sessions.get(*from).is_some()).map(|from| from.slot);
                let wait = |shard: &mut Self, remaining| {
                    Some(shard.turn.wait(shard.worker, Waiting::Outbox { id, ticket, remaining, worst: Outcome::Done }))
                };
                let routed = self.route_now(&message, message.topic(), retained_at, from, publisher, wait);
                if batch.is_some() {
                    self.hear_one(id);
                }
                if routed.ticket.is_none() {
                    self.settle_row(id);
                    self.confirm_with_batch(ticket); // all receivers are in it
                }
            }
        }
    }

    /// All receivers have answered.
    pub(crate) fn settle_row(&mut self, id: MessageId) {
        if is_from_outbox(id) && self.outbox.stored.contains_key(&id.sequence) {
            self.note(Op::DropNote(NoteKey::Outbox(id)));
            self.outbox.deleting.push_back((self.journal.last() + 1, id.sequence));
        }
    }

    /// Refuses the waiting messages that `is_refused` selects.
    pub(crate) fn refuse_rows(&mut self, is_refused: impl Fn(&Row) -> bool) {
        let mut refused = Vec::new();
        for row in std::mem::take(&mut self.outbox.waiting) {
            if !is_refused(&row) {
                self.outbox.waiting.push_back(row);
                continue;
            }
            self.outbox.bytes -= row.message.heap_size();
            if let Receivers::All { ticket: Some(ticket), .. } = row.receivers {
                refused.push((ticket.token, Outcome::Full));
            }
        }
        self.shared.boxes.settled(self.worker, refused);
        self.resume_paused();
    }

    /// Notes that a group has got a message. The commit of the delivery contains the receipt.
    pub(super) fn note_receipt(&mut self, message: &SharedMessage, for_group: &ForGroup) {
        let (id, stream) = (message.id, (message.id.origin, message.id.worker));
        if message.qos != Qos::ExactlyOnce || !is_from_outbox(id) {
            return;
        }
        let settled = self.outbox.receipts.extract_if((stream, 0, 0)..(stream, for_group.floor, 0), |_| true);
        let key = |(_, sequence, group)| Op::DropNote(NoteKey::Receipt(MessageId { sequence, ..id }, group));
        self.journal.ops.extend(settled.map(key));
        let group = group_hash(&for_group.group);
        self.outbox.receipts.insert((stream, id.sequence, group));
        self.note(Op::PutNote(Box::new(Note::Receipt(id, group))));
    }

    /// Why the node cannot take a message at QoS 1 or 2 for this topic now.
    pub(crate) fn cluster_trouble(&self, topic: &str) -> Option<mqtt::ReasonCode> {
        match self.turn.service {
            Service::Refusing => Some(mqtt::ReasonCode::ImplementationSpecificError),
            Service::Degraded if self.may_concern_offline_store(topic) => Some(mqtt::ReasonCode::QuotaExceeded),
            _ => None,
        }
    }

    /// The round in which the store returns replays the message. Its note outlives this process.
    #[cold]
    pub(super) fn keep_for_offline_store(&mut self, message: &SharedMessage, publisher: u64, served: &[Chosen]) {
        let Outbox { missed, missed_bytes: bytes, .. } = &mut self.outbox;
        if *bytes > MAX_BYTES {
            return self.counters.inc(Metric::DroppedPeerDown);
        }
        *bytes += message.heap_size();
        let replayed = Replayed { message: message.clone(), publisher, retained_at: 0, audience: Audience::Recovered };
        let served: Vec<Arc<str>> = served.iter().map(|chosen| chosen.group.clone()).collect();
        missed.push((replayed, served.clone()));
        self.note(Op::PutNote(Box::new(Note::Missed(Missed {
            message: message.clone(),
            expires_at: records::expiry(message, self.shared.clock()),
            publisher,
            is_only_for_groups: false,
            groups: Groups::AllBut(served),
            node: None,
        }))));
    }

    pub(super) fn may_concern_offline_store(&self, topic: &str) -> bool {
        let Some(offline) = self.shared.forward.offline() else { return true };
        let (mut matches, groups) = (crate::router::Matches::default(), self.shared.index.groups());
        self.shared.index.matches(topic, &mut matches);
        let terms = |peers, here| crate::router::Terms { topic, key: 0, peers, here };
        groups.choose(&terms(offline, false), &mut matches.shared);
        let has_no_other = |chosen: &Chosen| groups.choose_in(&chosen.group, &terms(self.turn.living, true)).is_none();
        !matches.remote.intersection(offline).is_empty() || matches.shared.iter().any(has_no_other)
    }
}

impl Workers {
    /// Completes when the messages that are now in the outboxes are settled. Those for one group only do not count: they
    /// may wait for the move that waits here.
    pub(crate) async fn await_outboxes(&self) {
        for worker in self.numbers() {
            let last = self.ask(worker, |shard| shard.outbox.last).await.unwrap_or(0);
            let has_open =
                move |shard: &mut Shard| shard.outbox.stored.range(..=last).any(|(_, is_for_all)| *is_for_all);
            while self.ask(worker, has_open).await == Some(true) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}
