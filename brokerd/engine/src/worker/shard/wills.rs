//! Publishes the wills of this worker's clients exactly once, and the events about them. Another node holds each will
//! and last event, in case this one fails.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::Identity;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{
    ClientEvent, Epoch, LastWill, Service, delayed_id, is_will, is_will_or_last_event, last_event_key, will_id,
};
use brokerd_base::router::{NodeTag, OnDelivered};
use brokerd_base::time::wall_millis;
use mqtt::message::SharedMessage;
use mqtt::session::{Closing, Negotiated, Will};
use mqtt::{Message, MessageId, Qos};
use tokio::sync::oneshot;

use crate::worker::mailbox::WorkerMailboxes;
use crate::worker::mailbox::command::Command;
use crate::worker::parts::authorizer::pending::{PendingKind, PendingPublish};
use crate::worker::parts::presence;
use crate::worker::parts::presence::{InterruptedClients, RECONNECT_GRACE_SECS};
use crate::worker::parts::sent_wills::{DueWill, RestoredWill, with_client};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::pipeline::{self, Origin};
use crate::worker::shard::{Shard, repeats, sources};
use crate::worker::turn::ConfirmWaiter;

/// Events in one turn, so that other clients do not wait long.
const MAX_EVENTS_PER_TURN: usize = 500;

impl Shard {
    /// The will that another node should hold for this CONNECT. A session in a shared or replicated store needs none,
    /// because the node that adopts the session also publishes its will.
    pub(crate) fn will_to_replicate(
        &self,
        negotiated: &Negotiated,
        identity: &Identity,
        epoch: Epoch,
    ) -> Option<LastWill> {
        let will = negotiated.will.as_ref()?;
        let is_adopted = self.wills_move_with_sessions() && negotiated.session_expiry > 0;
        (!is_adopted).then(|| last_will(&negotiated.client_id, identity, epoch, will, negotiated.session_expiry))
    }

    pub(super) const fn wills_move_with_sessions(&self) -> bool {
        self.journal.moves.is_store_shared || self.turn.service.is_replicated()
    }

    fn replicated_will(&self, entry: &Entry) -> Option<LastWill> {
        let session = &entry.session;
        let is_adopted = self.wills_move_with_sessions() && entry.sid().is_some();
        let will = session.will().filter(|_| !is_adopted && !entry.is_departing)?;
        let mut last = last_will(session.client_id(), &entry.identity, entry.will_epoch, will, session.expiry());
        if session.connection().is_none() {
            let left = session.next_timeout().map(|at| at.since(self.shared.now()));
            last.due_in = left.map(Duration::from_millis);
        }
        Some(last)
    }

    pub(crate) fn replicate_will(&self, slot: Slot) {
        if let Some(last) = self.sessions.at(slot).and_then(|entry| self.replicated_will(entry)) {
            self.shared.cluster.will_waits(last);
        }
    }

    /// Deletes a session's will, or leaves it to another node.
    pub(super) fn delete_will(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| entry.session.will().is_some()) else {
            return;
        };
        entry.session.cancel_will();
        let (client_id, epoch) = (entry.session.client_id().clone(), entry.will_epoch);
        self.withdraw_will(&client_id, epoch);
    }

    pub(super) fn withdraw_will(&mut self, client_id: &Arc<str>, epoch: Epoch) {
        let id = will_id(client_id, epoch);
        self.shared.cluster.withdraw(client_id, epoch);
        self.wills.take_restored(id);
        self.forget_delayed(id);
    }

    /// Publishes the will of a lost connection. If this node is not in sync with all others, it may have been
    /// suspended. Its client may then have reconnected to another node, so a node without replicas queries its peers
    /// first. With replicas, another node has sent the will in that case, and receivers drop this duplicate. But after
    /// a power cut, a client may have returned before the store with its will was loaded.
    pub(super) fn send_own_will(&mut self, mut will: DueWill) {
        let restored = self.wills.take_restored(will_id(&will.client_id, will.epoch));
        if let Some(RestoredWill::StoredAt(stored_at)) = restored
            && will.message.retain
            && is_outdated_on_its_topic(self, &will, stored_at)
        {
            will.message.retain = false;
        }
        let may_be_back = || match self.turn.service.is_replicated() {
            true => restored.is_some(),
            false => self.shared.forward.may_have_been_away(),
        };
        if self.is_stopping || !may_be_back() {
            return self.send_will(will);
        }
        let (cluster, client_id, epoch) = (self.shared.cluster.clone(), will.client_id.clone(), will.epoch);
        self.decide_will(&client_id, false); // the will of an earlier connection is void by now
        self.wills.record_sent(will_id(&client_id, epoch), &client_id);
        self.wills.add_undecided(will);
        self.spawn(async move { Command::DecideWill { is_due: !cluster.is_back(&client_id, epoch).await, client_id } });
    }

    /// Publishes or withdraws a will after other nodes were asked about its client.
    pub(super) fn decide_will(&mut self, client_id: &str, is_due: bool) {
        let Some(will) = self.wills.take_undecided(client_id) else { return };
        if is_due {
            self.send_will(will);
        } else {
            self.withdraw_will(&will.client_id, will.epoch);
        }
    }

    /// Publishes a client's will, unless another node has done so or the client has lost the permission.
    pub(super) fn send_will(&mut self, mut will: DueWill) {
        sources::keep_copy_for_database(self, &will);
        will.identity = self.authorizer.policy().detach_login(&will.identity, &mut will.message);
        if !self.authorizer.must_await_permission(&will.client_id, &will.identity, &will.message, false) {
            return self.publish_will(will);
        }
        let DueWill { client_id, identity, epoch, message, is_stored } = will;
        let kind = PendingKind::Will { epoch, is_stored, is_outdated: false };
        self.await_permission(&client_id, PendingPublish { kind, message, identity, since: self.turn.now });
    }

    pub(super) fn publish_will(&mut self, mut will: DueWill) {
        self.begin_turn(); // a connection can end without a packet, and peers may have joined since the last one
        let (client_id, epoch, is_stored) = (will.client_id.clone(), will.epoch, will.is_stored);
        let (is_replicated, id) = (self.turn.service.is_replicated(), will_id(&client_id, epoch));
        // No other node sends the will of a replicated session, so the outbox takes it like a delayed message.
        let is_for_outbox = is_stored && is_replicated;
        will.message.id =
            if is_for_outbox { with_client(delayed_id(&self.shared.node, epoch.0), &client_id) } else { id };
        // A previous owner of the store may have sent the will only to some nodes.
        if self.is_published_elsewhere(will.message.id) && !is_for_outbox {
            if is_stored {
                repeats::complete_will(self, &client_id, &will.identity, &will.message);
            }
        } else {
            let row = (is_stored && !is_replicated).then(|| sources::row_of_due_will(self, &will));
            let is_awaited = route_will(self, id, will);
            if is_awaited || self.is_stopping && sources::outlast_workers(self) {
                row.into_iter().for_each(|row| self.push_op(store::Op::PutDelayed(Box::new(row))));
                self.sources.wills.insert(id, is_awaited.then(|| client_id.clone()));
                if is_awaited {
                    return self.wills.record_sent(id, &client_id);
                }
                self.end_wait_for_will(id);
                return self.shared.cluster.withdraw(&client_id, epoch);
            }
        }
        self.forget_delayed(id);
        // A paused node has not routed the will yet.
        if !is_replicated || !is_stored && self.turn.may_route {
            self.shared.cluster.withdraw(&client_id, epoch);
        }
    }

    pub(super) fn publish_connected(&mut self, slot: Slot) {
        let Some(event) = self.sessions.at(slot).and_then(|entry| self.presence.connected(entry)) else { return };
        self.publish_client_event(slot, event);
        if let Some(last) = self.sessions.at(slot).and_then(|entry| self.presence.last_will(entry)) {
            self.shared.cluster.will_waits(last);
        }
    }

    /// Publishes which subscriptions a client has made or ended.
    pub(super) fn publish_subscriptions<'f>(
        &mut self,
        slot: Slot,
        event: &str,
        filters: impl Iterator<Item = (&'f Arc<str>, Qos)>,
    ) {
        if let Some(event) = self.sessions.at(slot).and_then(|entry| self.presence.event(entry, event)) {
            presence::with_filters(&event, filters)
                .into_iter()
                .for_each(|event| self.publish_client_event(slot, event));
        }
    }

    fn publish_client_event(&mut self, slot: Slot, event: ClientEvent) {
        if let Some(entry) = self.sessions.at(slot) {
            let (scope, number) = (self.presence.scope_of(entry), self.presence.next_event_number());
            let message = self.event_message(event, scope.as_deref(), entry.will_epoch, Some(number));
            self.publish_event(message, None);
        }
    }

    /// Publishes that a connection has ended. `event` was made before that.
    pub(super) fn publish_disconnected(&mut self, slot: Slot, event: Option<ClientEvent>, closing: Closing) {
        let Some((event, entry)) = event.zip(self.sessions.at(slot)) else { return };
        let (epoch, scope) = (entry.will_epoch, self.presence.scope_of(entry));
        let event = self.presence.disconnected(event, closing);
        let held = last_event_key(&event.client);
        let (cluster, forward) = (self.shared.cluster.clone(), self.shared.forward.clone());
        let withdraw = OnDelivered::patient(move |outcome| {
            if !(outcome.is_refusal() && forward.service() == Service::Refusing) {
                cluster.withdraw(&held, epoch);
            }
        });
        // The holder keeps the event until all receivers have it.
        let is_kept = !self.is_stopping;
        self.publish_event(self.event_message(event, scope.as_deref(), epoch, None), is_kept.then(|| withdraw.clone()));
    }

    /// The last event of a connection has no number.
    fn event_message(&self, event: ClientEvent, scope: Option<&str>, epoch: Epoch, number: Option<u64>) -> Message {
        self.presence.with_scope(presence::to_message(event, epoch, number, self.shared.settings.presence), scope)
    }

    fn publish_event(&mut self, message: Message, done: Option<Arc<OnDelivered>>) {
        if !mqtt::topic::valid_name(message.topic()) || !self.shared.cluster.is_first_copy(message.id) {
            return; // the client id is too long for a topic, or the client has connected to another node
        }
        self.begin_turn(); // as for a will
        self.counters.inc(Counter::PresenceEvents);
        // Without a holder, only the record of the session would repeat the event. So all workers store it first.
        let may_have_record = self.shared.store.is_some() && !self.turn.service.is_replicated() && !self.is_stopping;
        if may_have_record && is_will_or_last_event(message.id) && self.shared.cluster.is_alone() {
            self.journal.begin_transaction();
        }
        // No publisher waits for an event, but peers must confirm it, so that it survives a broken link.
        let waiter = match done {
            Some(withdrawal) => {
                ConfirmWaiter::LastEvent { withdrawal, is_refusable: self.turn.service.is_replicated() }
            }
            None => ConfirmWaiter::Event,
        };
        let ticket = |shard: &mut Self, count| Some(shard.turn.add_waiter(waiter, count));
        let to_pause = self.backpressure.slot_to_pause();
        let message = Arc::new(message);
        let key = if self.shared.index.groups().goes_by_publisher() { presence::key_of(&message) } else { None };
        let _ = pipeline::publish(self, Origin::PresenceEvent { key }, &message, message.topic(), ticket); // never refused
        self.backpressure.set_slot_to_pause(to_pause);
    }

    /// Delays the events, so that clients that reconnect soon get no `disconnected` event, as in a cluster.
    pub(super) fn schedule_failure_events(&self, former: InterruptedClients) {
        if !former.is_empty() {
            self.schedule(Duration::from_secs(RECONNECT_GRACE_SECS.into()), Command::PublishInterrupted(former));
        }
    }

    pub(super) fn publish_failure_events(&mut self, mut former: InterruptedClients) {
        self.begin_turn();
        if self.is_stopping {
            return;
        }
        let must_publish = reports_failures(self);
        for (client_id, epoch) in former.split_off(former.len().saturating_sub(MAX_EVENTS_PER_TURN)) {
            if let Some(slot) = self.sessions.find(&client_id) {
                take_unreported(self, slot);
            }
            if must_publish {
                self.publish_failure_event(&client_id, epoch);
            }
        }
        if !former.is_empty() {
            self.schedule(Duration::ZERO, Command::PublishInterrupted(former));
        }
    }

    fn publish_failure_event(&mut self, client_id: &Arc<str>, epoch: Epoch) {
        if let Some(entry) = self.sessions.by_id(client_id)
            && let Some(event) = self.presence.interrupted(entry, epoch)
        {
            let message = self.event_message(event, self.presence.scope_of(entry).as_deref(), epoch, None);
            self.publish_event(message, None);
        }
    }

    pub(super) fn redeliver_will(&mut self, will: &SharedMessage) {
        self.begin_turn();
        // Two nodes often send the same event, so only a full disk justifies another delivery.
        let may_lack_event = || repeats::queued_ids(self).is_some() && self.shared.cluster.has_seen(will.id);
        if !is_will(will.id) && !may_lack_event() {
            return;
        }
        let mut subscribers = self.local_subscribers(will.topic());
        subscribers.retain(|one| {
            self.sessions.handle(Slot(one.session)).is_some_and(|it| self.recovered.is_recently_recovered(it))
        });
        self.deliver_local(will, &subscribers, None, true);
    }

    /// Publishes the will or the last event of a failed node's client.
    pub(super) fn send_held_will(&mut self, last: LastWill, done: oneshot::Sender<()>) {
        self.begin_turn();
        if last.event_of().is_some() {
            let Some(event) = ClientEvent::from_json(last.will.message.payload()) else { return };
            let event = ClientEvent { at: wall_millis(), ..event };
            let message = self.event_message(event, last.will.message.metadata().client_scope, last.epoch, None);
            if !repeats::complete_broadcast(self, &message, presence::key_of(&message).unwrap_or(0)) {
                self.publish_event(message, None);
            }
            return;
        }
        let (client_id, mut message) = (last.client_id, last.will.publish(self.turn.now));
        message.id = will_id(&client_id, last.epoch);
        let owner = Identity::of_stored_owner(last.user.as_deref(), last.ip);
        let identity = self.authorizer.policy().detach_login(&owner, &mut message);
        if !repeats::complete_will(self, &client_id, &identity, &message) {
            self.send_will(DueWill {
                client_id: client_id.clone(),
                identity,
                epoch: last.epoch,
                message,
                is_stored: false,
            });
        }
        self.wills.add_waiter(&client_id, &Arc::new(done));
    }

    /// The wills and last events of up to `limit` sessions, and the slot to continue from. Skips pages without any.
    pub(crate) fn wills_to_replicate(&self, from: u32, limit: usize) -> (Vec<LastWill>, Option<u32>) {
        const MAX_PAGES: usize = 16;
        let (mut wills, mut next) = (Vec::new(), Some(from));
        for _ in 0..MAX_PAGES {
            let Some(from) = next.filter(|_| wills.is_empty()) else { break };
            next = self.sessions.visit_page(from, limit, |_, entry| {
                wills.extend(self.replicated_will(entry).into_iter().chain(self.presence.last_will(entry)));
            });
        }
        (wills, next)
    }

    /// Publishes `disconnected` for some restored sessions that had a connection. Returns whether more are left.
    pub(crate) fn publish_missed_disconnects(&mut self) -> bool {
        let (interrupted, has_more) = self.presence.take_interrupted(MAX_EVENTS_PER_TURN);
        interrupted.into_iter().for_each(|(client_id, epoch)| self.publish_failure_event(&client_id, epoch));
        has_more
    }
}

/// Otherwise, the holders of the events have published them.
fn reports_failures(shard: &Shard) -> bool {
    shard.turn.service.is_replicated() || shard.shared.cluster.others().is_empty()
}

/// Ends the wait for a client that was connected at the last crash. Returns its id and epoch, if there was such a wait.
fn take_unreported(shard: &mut Shard, slot: Slot) -> Option<(Arc<str>, Epoch)> {
    let entry = shard.sessions.at(slot)?;
    shard.presence.unreported.take(&entry.sid()?)?;
    let (client_id, epoch) = (entry.session.client_id().clone(), entry.epoch);
    let lacks_space =
        entry.session.will().is_some() && shard.shared.store.as_ref().is_some_and(|it| it.is_out_of_room());
    if !lacks_space && !entry.is_departing {
        shard.save_session(slot);
    }
    Some((client_id, epoch))
}

/// Publishes the `disconnected` event for the last crash early, because the session or the node ends.
pub(super) fn report_failure_now(shard: &mut Shard, slot: Slot) {
    if let Some((client_id, epoch)) = take_unreported(shard, slot)
        && reports_failures(shard)
    {
        shard.publish_failure_event(&client_id, epoch);
    }
}

/// Returns whether the source of the will has to wait for the confirmations of its receivers.
fn route_will(shard: &mut Shard, id: MessageId, will: DueWill) -> bool {
    let DueWill { client_id, identity, message, is_stored, .. } = will;
    let has_store = shard.shared.store.is_some();
    let is_awaited = !shard.is_stopping && (has_store || !shard.shared.cluster.is_alone());
    let qos = message.qos;
    // Such a will is not routed, but stored. A store with space takes it in the commit that deletes its stored source.
    let needs_row = has_store && mqtt::topic::is_delayed(message.topic());
    let wait = |shard: &mut Shard, count| is_awaited.then(|| shard.turn.add_waiter(ConfirmWaiter::Will { id }, count));
    let routed = shard.publish_will_or_delayed(&client_id, &identity, message, wait);

    let is_only_in_store = !shard.turn.service.is_replicated() && !sources::has_holder(shard, is_stored);
    if is_only_in_store && shard.is_stored_with_this_turn(qos, &routed) {
        if let Some(ticket) = routed.ticket {
            shard.turn.cancel_wait(ticket);
        }
        return false;
    }
    if needs_row
        && (sources::has_holder(shard, is_stored) || shard.store_refusal().is_some())
        && let Some(ticket) = wait(shard, 1)
    {
        shard.confirm_with_batch(Some(ticket));
        return true;
    }
    routed.ticket.is_some()
}

/// Whether another node has set the topic of a will since an earlier process has stored that will. The client has probably
/// returned there, and its session may have ended too.
fn is_outdated_on_its_topic(shard: &Shard, will: &DueWill, stored_at: u64) -> bool {
    let id = will_id(&will.client_id, will.epoch);
    let Some(stamp) = shard.shared.retained.stamp(will.message.topic()) else { return false };
    let writer = NodeTag::of_message(MessageId { origin: stamp.node, ..id });
    let is_from_other_node = writer != NodeTag::of_name(&shard.shared.node) && stamp.node != id.origin;
    is_from_other_node && stamp.hlc / 1000 > stored_at && !shard.shared.cluster.is_alone()
}

fn last_will(client_id: &Arc<str>, identity: &Identity, epoch: Epoch, will: &Will, session_expiry: u32) -> LastWill {
    let user = identity.stored_owner().map(Into::into);
    let (client_id, will) = (client_id.clone(), will.clone());
    LastWill { client_id, epoch, user, ip: identity.ip(), will, session_expiry, due_in: None }
}

/// Delivers the duplicate of a will or last event to the sessions that have just failed over. A failing node may have sent the
/// original here, although its replica never got it.
pub(crate) fn redeliver_to_recovered(boxes: &WorkerMailboxes, will: &mqtt::message::SharedMessage) {
    for mailbox in boxes.iter().filter(|_| is_will_or_last_event(will.id)) {
        mailbox.send(Command::RedeliverWill(will.clone()));
    }
}
