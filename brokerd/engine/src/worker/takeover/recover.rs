//! The workers' part in a change of the view: they pause, load sessions, take replayed messages, and resume. The crate
//! `handoff` calls these steps in order.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::{Audience, Candidate, Epoch, Replayed, Service, is_sent_once, outbox_id};
use brokerd_base::router::{ForGroup, Mailboxes, Matches, Outcome, Subscriber, Terms, Ticket};
use mqtt::message::SharedMessage;
use mqtt::{MessageId, ReasonCode};
use store::{Op, Receipts, SessionHead};
use tokio::sync::oneshot;

use crate::worker::sessions::entry::{Entry, Stay};
use crate::worker::shard::Shard;
use crate::worker::shard::outbox::Receivers;
use crate::worker::shard::recovered::Recovered;
use crate::worker::shard::turn::Waiting;
use crate::worker::shard::workers::Workers;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Workers {
    /// Runs a step on all workers at once. Those that have ended give no result.
    pub(crate) async fn on_each<T: Send + 'static>(
        &self,
        step: impl Fn(&mut Shard) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let ask = |worker| {
            let step = step.clone();
            self.ask_a_piece(worker, move |shard| {
                shard.begin_turn();
                step(shard)
            })
        };
        let mut results = Vec::new();
        for answer in self.numbers().map(ask).collect::<Vec<_>>() {
            results.extend(answer.await);
        }
        results
    }

    /// The same with a part of `items` for each worker, chosen by a client id.
    pub(super) async fn on_parts<I: Send + 'static, T: Send + 'static>(
        &self,
        items: Vec<I>,
        client_id: fn(&I) -> &str,
        step: impl Fn(&mut Shard, Vec<I>) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let mut parts: Vec<Vec<I>> = self.numbers().map(|_| Vec::new()).collect();
        items.into_iter().for_each(|item| parts[usize::from(self.worker_of(client_id(&item)))].push(item));
        let parts = Arc::new(parking_lot::Mutex::new(parts));
        let take = move |shard: &mut Shard| {
            let part = std::mem::take(&mut parts.lock()[usize::from(shard.worker)]);
            step(shard, part)
        };
        self.on_each(take).await
    }

    /// Acts on a new [`Service`].
    pub fn follow_service(&self) {
        self.numbers().for_each(|worker| drop(self.ask_a_piece(worker, Shard::follow_service)));
    }

    /// Completes when no persistent session is about to begin or move, and all routed messages are in their queues.
    pub async fn quiesce(&self) {
        while self.on_each(|shard| shard.claims.takeovers.connect_queue().has_in_progress()).await.contains(&true) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.on_each(Shard::flush).await; // what the other workers have just handed over
    }

    /// Takes the messages that offline stores have missed, each with the shared groups that have got it.
    pub async fn take_missed(&self) -> Vec<(Replayed, Vec<Arc<str>>)> {
        self.on_each(|shard| shard.outbox.take_missed()).await.into_iter().flatten().collect()
    }

    /// The stored messages that the workers still have in their outboxes, and will route themselves.
    pub async fn outbox_rows(&self) -> Vec<MessageId> {
        let list = |shard: &mut Shard| -> Vec<MessageId> {
            shard.outbox.open_rows().map(|number| outbox_id(shard.shared.origin, shard.worker, number)).collect()
        };
        self.on_each(list).await.into_iter().flatten().collect()
    }

    /// Returns whether everything that the workers have changed is committed.
    pub async fn commit(&self) -> bool {
        let mut is_committed = true;
        for committed in self.on_each(Shard::when_committed).await {
            is_committed &= committed.await == Ok(true);
        }
        is_committed
    }

    /// Names this node's ownership of its store, before anything is loaded.
    pub async fn begin_tenure(&self, tenure: u64) {
        self.on_each(move |shard| shard.outbox.proofs.begin_tenure(tenure)).await;
    }

    /// Loads stored sessions. They take messages, but wait for [`Self::resume`] in all else.
    pub async fn load_sessions(&self, heads: Vec<SessionHead>, receipts: Arc<Receipts>) {
        let load = move |shard: &mut Shard, heads: Vec<SessionHead>| {
            heads.into_iter().for_each(|head| shard.load_session(head, &receipts))
        };
        self.on_parts(heads, |head| &head.client_id, load).await;
    }

    pub async fn load_delayed(&self, delayed: Vec<store::Delayed>) {
        self.on_parts(delayed, |kept| &kept.client_id, |shard, delayed| shard.recovered.add_delayed(delayed)).await;
    }

    /// Returns whether every peer knows the present routes of this node, or sends it all messages.
    pub async fn await_routes(&self, version: u64) -> bool {
        let (known_tx, known) = oneshot::channel();
        let wait = move |shard: &mut Shard| {
            let ticket = shard.turn.wait(shard.worker, Waiting::Arrived(known_tx));
            if shard.shared.forward.when_live(version, ticket) {
                shard.settled(vec![(ticket.token, Outcome::Done)]);
            }
        };
        self.ask(0, wait).await;
        known.await != Ok(Outcome::TimedOut)
    }

    /// The stored sessions that another store may have too: those that were loaded or moving, or else `all`.
    pub async fn candidates(&self, all: bool) -> Vec<Candidate> {
        let list = move |shard: &mut Shard| {
            let mut found = Vec::new();
            shard.sessions.walk(0, usize::MAX, |_, entry| {
                found.extend((entry.sid().is_some() && (all || entry.is_moving())).then(|| candidate(entry)));
            });
            found
        };
        self.on_each(list).await.into_iter().flatten().collect()
    }

    /// Compares sessions of another store with those here, and deletes the own ones that lose. Returns the others that lose.
    pub async fn contest(&self, theirs: Vec<Candidate>, wins_ties: bool, counts_loss: bool) -> Vec<Candidate> {
        let contest = move |shard: &mut Shard, mut theirs: Vec<Candidate>| {
            theirs.retain(|other| {
                let Some(slot) = shard.sessions.find(&other.client_id) else { return false };
                if counts_loss {
                    shard.prefer_longer_bridge_queue(slot, other);
                }
                let Some(own) = shard.sessions.at(slot).map(candidate) else { return false };
                let wins = (own.epoch, own.queued, wins_ties) > (other.epoch, other.queued, !wins_ties);
                if !wins {
                    shard.lose(slot, counts_loss);
                }
                wins
            });
            theirs
        };
        self.on_parts(theirs, |candidate| &candidate.client_id, contest).await.into_iter().flatten().collect()
    }

    /// Deletes sessions that have lost against those of another store.
    pub async fn concede(&self, losers: Vec<Candidate>, counts_loss: bool) {
        let concede = move |shard: &mut Shard, losers: Vec<Candidate>| {
            for Candidate { client_id, epoch, .. } in losers {
                let has_lost = |slot: &u32| shard.sessions.at(*slot).is_some_and(|entry| entry.epoch == epoch);
                if let Some(slot) = shard.sessions.find(&client_id).filter(has_lost) {
                    shard.lose(slot, counts_loss);
                }
            }
        };
        self.on_parts(losers, |candidate| &candidate.client_id, concede).await;
    }

    /// Delivers messages to the plain subscribers that lack them. Returns the shared groups that have got them here: the
    /// place of each message, and the hash of the group.
    pub async fn replay(&self, messages: Arc<[Replayed]>) -> Vec<(usize, u64)> {
        self.on_each(move |shard| shard.replay(&messages)).await.into_iter().flatten().collect()
    }

    /// The shared groups that match a topic and have a member on any node.
    pub async fn groups(&self, messages: Vec<SharedMessage>) -> Vec<Vec<Arc<str>>> {
        let list = move |shard: &mut Shard| {
            let groups = |message: &SharedMessage| {
                let (terms, mut chosen) = (
                    Terms { topic: message.topic(), key: 0, peers: shard.shared.forward.up(), here: true },
                    Vec::new(),
                );
                shard.shared.index.groups().choose(&terms, &mut chosen);
                chosen.into_iter().map(|chosen| chosen.group).collect()
            };
            messages.iter().map(groups).collect()
        };
        self.ask(0, list).await.unwrap_or_default()
    }

    /// Puts messages into an outbox, each for one member of a group. The last value is the key of the publisher.
    pub async fn pass_to_groups(&self, messages: Vec<(SharedMessage, Arc<str>, u64)>) {
        let pass = move |shard: &mut Shard| {
            shard.begin_turn();
            for (message, group, key) in messages {
                shard.redispatch(&message, &ForGroup { group, key, hops: 0, floor: 0 }, None);
            }
        };
        self.ask(0, pass).await;
    }

    /// Ends the waits for messages that a former member did not acknowledge.
    pub fn settle_tickets(&self, tickets: Vec<(Ticket, Outcome)>) {
        for worker in self.numbers() {
            let own = tickets.iter().filter(|(ticket, _)| ticket.worker == worker);
            self.boxes.settled(worker, own.map(|(ticket, outcome)| (ticket.token, *outcome)).collect());
        }
    }

    /// Ends a change of the view. Outboxes that are not in `origins` never route a message again. `None` means that any
    /// may, because a store is offline.
    pub async fn resume(&self, origins: Option<Vec<u64>>) {
        let origins: Option<Arc<[u64]>> = origins.map(Into::into);
        self.on_each(move |shard| shard.resume(origins.as_deref())).await;
    }

    /// Closes all connections, and removes the stored sessions from memory, because this node has been fenced. The store
    /// keeps them.
    pub async fn evict(&self) {
        self.on_each(Shard::close_all).await;
        self.quiesce().await;
        self.on_each(Shard::evict).await;
    }
}

fn candidate(entry: &Entry) -> Candidate {
    let (in_flight, _, queued, _) = entry.session.depths();
    Candidate { client_id: entry.session.client_id().clone(), epoch: entry.epoch, queued: (in_flight + queued) as u64 }
}

impl Shard {
    pub(crate) fn slots_where(&self, is_wanted: impl Fn(&Entry) -> bool) -> Vec<u32> {
        let mut slots = Vec::new();
        self.sessions.walk(0, usize::MAX, |slot, entry| slots.extend(is_wanted(entry).then_some(slot)));
        slots
    }

    fn follow_service(&mut self) {
        self.begin_turn();
        if self.turn.service == Service::Refusing {
            let needs_majority =
                |entry: &Entry| entry.conn.is_some() && (entry.sid().is_some() || entry.session.owed() > 0);
            for slot in self.slots_where(needs_majority) {
                self.say_and_drop(slot, ReasonCode::ServerBusy);
            }
            self.refuse_rows(|row| {
                let has_publisher = matches!(row.receivers, Receivers::All { from: Some(_), .. });
                row.batch.is_none() && has_publisher && !is_sent_once(row.message.id) // nobody would repeat a will
            });
        }
        self.confirm_undecided();
        self.route_outbox();
    }

    fn load_session(&mut self, head: SessionHead, receipts: &Arc<Receipts>) {
        let (client_id, epoch) = (Arc::<str>::from(&*head.client_id), Epoch(head.epoch));
        let existing = self.sessions.find(&client_id);
        let has_later = existing.and_then(|slot| self.sessions.at(slot)).is_some_and(|entry| entry.epoch > epoch);
        let has_ended = self.shared.elsewhere.clean_since(&client_id) > epoch;
        self.counters.add(Metric::SessionDiscarded, has_ended.into());
        if has_later || has_ended {
            return self.note(Op::DropSession { sid: head.sid, epoch: head.epoch }); // a clean start has ended it
        }
        if let Some(slot) = existing {
            self.lose(slot, false);
        }
        let was_connected = head.record.as_ref().is_some_and(|record| record.detached_at.is_none());
        let Some(handle) = self.restore_session(head, Stay::Loaded).and_then(|(slot, _)| self.sessions.handle(slot))
        else {
            return;
        };
        self.hold_exclusives(handle.slot);
        self.delete_watermarks();
        self.recovered.add_session(handle, receipts.clone());
        if was_connected && self.ruling.has_events {
            self.recovered.add_connected(client_id, epoch);
        }
    }

    /// The stored watermarks do not speak for a session from another store. After a further failure, they would hide the
    /// messages of an offline store from it. Without them, the other sessions may get these messages twice.
    pub(super) fn delete_watermarks(&mut self) {
        self.outbox.proofs.retain_watermarks(&[], self.receiver(), &mut self.journal.ops);
        self.flush_soon();
    }

    /// A node that has run alone has begun its own session for each bridge. That one is later, but has fewer messages.
    fn prefer_longer_bridge_queue(&mut self, slot: u32, other: &Candidate) {
        let is_passed = |entry: &&mut Entry| {
            entry.is_bridge() && entry.epoch <= other.epoch && candidate(entry).queued >= other.queued
        };
        if let Some(entry) = self.sessions.at_mut(slot).filter(is_passed) {
            entry.epoch = Epoch(self.shared.hybrid.above(other.epoch.0));
            self.save(slot);
        }
    }

    /// Deletes a session because another store has a later one.
    fn lose(&mut self, slot: u32, counts_loss: bool) {
        let Some(session) = self.sessions.handle(slot) else { return };
        if self.sessions.at(slot).is_some_and(|entry| entry.conn.is_some()) {
            self.counters.inc(Metric::SessionTakenover);
            self.say_and_drop(slot, ReasonCode::SessionTakenOver);
        }
        let Some(Candidate { client_id, queued, .. }) = self.sessions.get(session).map(candidate) else { return };
        if counts_loss && queued > 0 {
            tracing::warn!(
                client = &*client_id,
                lost = queued,
                "deleted a session, because another node has a later one"
            );
            self.counters.add(Metric::DeliveryDropped, queued);
            self.counters.add(Metric::DroppedSuperseded, queued);
        }
        self.drop_moved(slot);
    }

    fn replay(&mut self, messages: &[Replayed]) -> Vec<(usize, u64)> {
        let (mut matches, mut receipts) = (Matches::default(), Vec::new());
        for (place, Replayed { message, publisher, audience, .. }) in messages.iter().enumerate() {
            receipts.extend(self.outbox.proofs.groups(message.id).map(|group| (place, group)));
            if *audience == Audience::Nobody || !self.shared.elsewhere.is_current(message.id) {
                continue;
            }
            matches.clear();
            self.shared.index.matches(message.topic(), &mut matches);
            matches.local.retain(|one| one.worker == self.worker);
            matches.local.sort_unstable_by_key(|one| (one.session, one.serial));
            let of_sessions = matches.local.chunk_by(|one, next| one.session == next.session);
            let lacking = of_sessions.filter(|of| self.lacks_replayed(of[0].session, message.id, *audience));
            let subscribers: Vec<Subscriber> = lacking.flatten().copied().collect();
            self.deliver_here(message, &subscribers, self.own_among(&subscribers, *publisher), true);
            if *audience == Audience::Everybody {
                self.hear_one(message.id);
            }
        }
        receipts
    }

    /// Whether a session lacks a replayed message. Call this once for each replay.
    fn lacks_replayed(&mut self, slot: u32, id: MessageId, audience: Audience) -> bool {
        let Some(entry) = self.sessions.at(slot) else { return false };
        let handle = entry.handle(slot);
        let Some(lacks) = self.recovered.lacks(handle, entry.session.client_id(), id, audience) else {
            return audience == Audience::Everybody && !self.arrivals.has_heard(id);
        };
        self.arrivals.forget_watermarks(handle); // it may have been a newcomer on its previous node too
        lacks
    }

    fn resume(&mut self, origins: Option<&[u64]>) {
        let (delayed, connected) = self.recovered.finish(origins.is_none());
        let changes = self.recovered.changes();
        self.later(self.shared.settings.arrival, move |shard| shard.recovered.forget_recent(changes));
        for slot in self.slots_where(Entry::is_moving) {
            self.settle_stay(slot);
            if let Some(entry) = self.sessions.at(slot).filter(|entry| entry.is_departing) {
                self.queue_unclaimed(entry.handle(slot)); // its registrar may name the node that has claimed it
            }
        }
        delayed.into_iter().for_each(|kept| self.restore_delayed(kept));
        self.tell_failure_soon(connected);
        let Some(origins) = origins else { return };
        self.outbox.proofs.retain_watermarks(origins, self.receiver(), &mut self.journal.ops);
        self.outbox.proofs.retain_receipts(origins, &mut self.journal.ops);
        self.flush_soon();
    }

    fn close_all(&mut self) {
        for slot in self.slots_where(|entry| entry.conn.is_some()) {
            self.say_and_drop(slot, ReasonCode::ServerBusy);
        }
    }

    fn evict(&mut self) {
        self.submit();
        for slot in self.slots_where(|entry| entry.sid().is_some()) {
            if let Some((client_id, _)) = self.take_away(slot) {
                self.claims.takeovers.end_departure(&client_id);
            }
        }
        // The next owner of the store routes its outbox, and keeps the messages for offline stores. The majority has sent the
        // wills of clean sessions.
        self.journal.undecided.clear();
        self.refuse_rows(|_| true);
        self.outbox.clear();
        self.recovered = Recovered::default();
        crate::worker::deliver::undecided::evict(self);
        self.delayed.taken_up.clear();
        self.delayed.heap.drain().for_each(|held| self.shared.delayed.give_back(held.message.heap_size()));
    }
}
