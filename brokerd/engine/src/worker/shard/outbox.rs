//! Routes messages through the outbox, in a cluster with replicas.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::{
    Audience, Replayed, Service, group_hash, is_delayed, is_from_outbox, is_sent_once, outbox_id,
};
use brokerd_base::router::{Chosen, ForGroup, Mailboxes, OnDelivered, Outcome, Ticket};
use mqtt::message::SharedMessage;
use mqtt::{MessageId, Qos};
use store::{Groups, Missed, Note, NoteKey, Op, Unsettled};

use crate::worker::journal::records;
use crate::worker::mailbox::Mail;
use crate::worker::parts::outbox::{Receivers, Row};
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::route::Routed;
use crate::worker::shard::{Shard, wills};
use crate::worker::turn::Waiting;

/// How often parked messages check whether their member has moved.
const PARKING_INTERVAL: Duration = Duration::from_millis(20);

impl Shard {
    /// A row is routed in a later turn, which cannot pause its publisher any more.
    #[cold]
    pub(crate) fn full_peers(&self, topic: &str) -> Option<brokerd_base::router::PeerSet> {
        let mut matches = brokerd_base::router::Matches::default();
        self.shared.index.matches(topic, &mut matches);
        let peers = matches.remote.union(self.shared.index.groups().sole_peers(topic, self.turn.living));
        self.shared.forward.is_any_congested(peers).then_some(peers)
    }

    /// Whether a message has to go through the outbox.
    pub(crate) fn must_queue(&self, message: &SharedMessage) -> bool {
        let must_wait = !self.turn.may_route || self.outbox.has_waiting() && !self.is_stopping;
        message.qos != Qos::AtMostOnce && (must_wait || needs_commit(message))
    }

    /// Takes a message in place of [`Shard::route`]. `ticket` is settled when all receivers have it.
    #[inline(never)]
    pub(crate) fn queue(
        &mut self,
        message: &SharedMessage,
        retained_at: u64,
        (from, publisher): (Option<u32>, Option<u64>),
        ticket: Option<Ticket>,
    ) -> Routed {
        let is_stored = needs_commit(message);
        let is_full = self.outbox.is_full();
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
        self.outbox.push(row);
        if self.shared.forward.is_congested()
            && let Some(peers) = self.full_peers(message.topic())
        {
            self.pause_feeder(from, peers);
        } else if self.outbox.is_full() {
            self.turn.under_pressure = from;
        }
        Routed { ticket, is_all_here: is_stored, is_in_outbox: is_stored }
    }

    /// The same for a message that is committed in this turn, whatever its QoS.
    pub(crate) fn queue_stored(&mut self, message: &SharedMessage, retained_at: u64, ticket: Option<Ticket>) -> Routed {
        let row = self.store_row(message, Receivers::All { retained_at, from: None, publisher: None, ticket });
        self.outbox.push(row);
        Routed { ticket, is_all_here: true, is_in_outbox: true }
    }

    /// Takes a message for another member of a group. With `moving`, it first waits until that session has moved.
    pub(crate) fn queue_for_group(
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
            None => self.outbox.push(row),
            Some(session) => {
                if !self.outbox.has_parked() {
                    self.later(PARKING_INTERVAL, Self::unpark);
                }
                self.outbox.park(session, row);
            }
        }
    }

    /// Takes a will or last event that this node has held for a failed one. That node may have sent it to some nodes only.
    /// Returns whether this node is one of them. The message then goes to the others, which drop a second copy.
    pub(crate) fn complete_broadcast(&mut self, message: &mqtt::Message) -> bool {
        let has_seen = self.turn.service.is_replicated() && self.shared.elsewhere.has_seen(message.id);
        if has_seen {
            self.outbox.push(Row { message: Arc::new(message.clone()), receivers: Receivers::Peers, batch: None });
            self.route_outbox();
        }
        has_seen
    }

    pub(crate) fn unpark(&mut self) {
        self.outbox.unpark(|member| self.sessions.get(member).is_none_or(|entry| !entry.is_moving()));
        if self.outbox.has_parked() {
            self.later(PARKING_INTERVAL, Self::unpark);
        }
        self.route_outbox();
    }

    pub(crate) fn store_row(&mut self, message: &SharedMessage, receivers: Receivers) -> Row {
        let number = self.outbox.open_row(!matches!(receivers, Receivers::Group(_)));
        let mut message = (**message).clone();
        message.id = outbox_id(self.shared.origin, self.worker, number);
        let (expires_at, message) = (records::expiry(&message, self.shared.clock()), Arc::new(message));
        let (retained_at, publisher, group) = match &receivers {
            Receivers::All { retained_at, publisher, .. } => (*retained_at, publisher.unwrap_or(0), None),
            Receivers::Group(for_group) => (0, for_group.key, Some((*for_group.group).into())),
            Receivers::Peers => (0, 0, None),
        };

        let unsettled = Unsettled { message: message.clone(), expires_at, retained_at, publisher, group };
        self.note(Op::PutNote(Box::new(Note::Outbox(unsettled))));
        Row { message, receivers, batch: Some(self.journal.last() + 1) }
    }

    /// Routes the messages whose commit has been answered, unless the node is paused.
    pub(crate) fn route_outbox(&mut self) {
        self.outbox.close_deleted(|batch| self.journal.has_answered(batch));
        if !self.outbox.has_waiting() {
            return;
        }
        self.begin_turn();
        let (was_full, under_pressure) = (self.outbox.is_full(), self.turn.under_pressure);
        while self.turn.may_route
            && let Some(row) = self.outbox.pop(|batch| self.journal.has_answered(batch))
        {
            self.route_row(row);
        }
        self.turn.under_pressure = under_pressure;
        if was_full && !self.outbox.is_full() {
            self.resume_paused();
        }
    }

    pub(crate) fn route_row(&mut self, Row { mut message, receivers, batch }: Row) {
        if batch.is_none() && !is_sent_once(message.id) {
            self.identify(Arc::make_mut(&mut message)); // later messages have overtaken its number
        }
        let id = message.id;
        match receivers {
            Receivers::Peers => {
                wills::repeat_for_recovered(&self.shared.boxes, &message);
                self.hand_to_peers(&message, 0, self.turn.up, None, None, |_, _| None);
            }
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
        if is_from_outbox(id) && self.outbox.settle(id.sequence, self.journal.last() + 1) {
            self.note(Op::DropNote(NoteKey::Outbox(id)));
        }
    }

    /// Refuses the waiting messages that `is_refused` selects.
    pub(crate) fn refuse_rows(&mut self, is_refused: impl Fn(&Row) -> bool) {
        let refused = self.outbox.refuse(is_refused).iter().map(|ticket| (ticket.token, Outcome::Full)).collect();
        self.shared.boxes.settled(self.worker, refused);
        self.resume_paused();
    }

    /// Notes that a group has got a message. The commit of the delivery contains the receipt.
    pub(crate) fn note_receipt(&mut self, message: &SharedMessage, for_group: &ForGroup) {
        if message.qos == Qos::ExactlyOnce && is_from_outbox(message.id) {
            self.outbox.proofs.add_receipt(
                message.id,
                group_hash(&for_group.group),
                for_group.floor,
                &mut self.journal.ops,
            );
            self.flush_soon();
        }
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
    pub(crate) fn keep_for_offline_store(&mut self, message: &SharedMessage, publisher: u64, served: &[Chosen]) {
        let replayed = Replayed { message: message.clone(), publisher, retained_at: 0, audience: Audience::Recovered };
        let served: Vec<Arc<str>> = served.iter().map(|chosen| chosen.group.clone()).collect();
        if !self.outbox.keep_missed((replayed, served.clone())) {
            return self.counters.inc(Metric::DroppedPeerDown);
        }
        self.note(Op::PutNote(Box::new(Note::Missed(Missed {
            message: message.clone(),
            expires_at: records::expiry(message, self.shared.clock()),
            publisher,
            is_only_for_groups: false,
            groups: Groups::AllBut(served),
            node: None,
        }))));
    }

    pub(crate) fn may_concern_offline_store(&self, topic: &str) -> bool {
        let Some(offline) = self.shared.forward.offline() else { return true };
        let (mut matches, groups) = (brokerd_base::router::Matches::default(), self.shared.index.groups());
        self.shared.index.matches(topic, &mut matches);
        let terms = |peers, here| brokerd_base::router::Terms { topic, key: 0, peers, here };
        groups.choose(&terms(offline, false), &mut matches.shared);
        let has_no_other = |chosen: &Chosen| groups.choose_in(&chosen.group, &terms(self.turn.living, true)).is_none();
        !matches.remote.intersection(offline).is_empty() || matches.shared.iter().any(has_no_other)
    }
}

/// Wills of clean sessions and events keep their identity instead, because a second node may send them.
fn needs_commit(message: &SharedMessage) -> bool {
    is_delayed(message.id) || message.qos == Qos::ExactlyOnce && !is_sent_once(message.id)
}
