//! Publishes the wills of this worker's clients exactly once, and the events about them. Another node holds each will
//! and last event, in case this one fails.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{Identity, Principal};
use brokerd_base::metrics::Metric;
use brokerd_base::registry::{
    ClientEvent, Epoch, EventDetails, LastWill, Service, delayed_id, event_id, held_event, is_will, kept_will_id,
    order_text, will_id,
};
use brokerd_base::router::OnDelivered;
use brokerd_base::time::wall_millis;
use brokerd_config::HIDDEN_EVENTS;
use mqtt::session::{Closing, Negotiated, Will};
use mqtt::{Message, MessageId, Qos, Version};
use store::{Op, State, Store};

use crate::worker::journal::records;
use crate::worker::mailbox::{Boxes, Mail};
use crate::worker::parts::authorizer::pending::{Kind, Publication};
use crate::worker::parts::client_log::ending;
use crate::worker::parts::presence::{FILTERS, Former, NODE_FAILED, RETURN, disconnect_cause, event_message};
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::Shard;
use crate::worker::turn::Waiting;

/// Events in one turn, so that other clients do not wait long.
pub(crate) const MAX_EVENTS_PER_TURN: usize = 500;

impl Shard {
    /// The will that another node should hold for this CONNECT. For a session in a shared or replicated store there is none, because
    /// the node that adopts the session also publishes its will.
    pub(crate) fn to_entrust(&self, negotiated: &Negotiated, identity: &Identity, epoch: Epoch) -> Option<LastWill> {
        let will = negotiated.will.as_ref()?;
        let is_adopted = self.wills_move_with_sessions() && negotiated.session_expiry > 0;
        (!is_adopted).then(|| last_will(&negotiated.client_id, identity, epoch, will, negotiated.session_expiry))
    }

    /// Stores the will of a session that ends with its connection, if no other node could publish it. It is stored as a
    /// delayed message, due when the next process starts. The client may connect even if the store has failed.
    pub(crate) fn keep_will(&mut self, slot: u32) {
        let is_up = |store: &Arc<Store>| !matches!(store.state(), State::Down(_));
        let has_store = self.shared.store.as_ref().is_some_and(is_up) && self.store_trouble().is_none();
        if !has_store || !self.turn.service.is_serving() || !self.shared.elsewhere.is_alone() {
            return;
        }
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.sid().is_none()) else { return };
        let Some(will) = entry.session.will() else { return };
        let now = self.shared.clock().wall;
        let kept = store::Delayed {
            id: kept_will_id(&self.shared.node, entry.will_epoch),
            due: now,
            message: Arc::new(will.message.clone()),
            expires_at: will.expiry.map(|seconds| now.saturating_add(u64::from(seconds) * 1000)),
            client_id: (&**entry.session.client_id()).into(),
            principal: records::principal(&entry.identity),
            ip: records::ip(&entry.identity),
        };
        self.note(Op::PutDelayed(Box::new(kept)));
    }

    pub(crate) const fn wills_move_with_sessions(&self) -> bool {
        self.journal.moves.is_store_shared || self.turn.service.is_replicated()
    }

    pub(crate) fn entrusted(&self, entry: &Entry) -> Option<LastWill> {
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

    pub(crate) fn will_waits(&self, slot: u32) {
        if let Some(last) = self.sessions.at(slot).and_then(|entry| self.entrusted(entry)) {
            self.shared.elsewhere.will_waits(last);
        }
    }

    /// Deletes a session's will, or leaves it to another node.
    pub(crate) fn delete_will(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| entry.session.will().is_some()) else {
            return;
        };
        entry.session.cancel_will();
        let (client_id, epoch) = (entry.session.client_id().clone(), entry.will_epoch);
        self.withdraw_will(&client_id, epoch);
    }

    pub(crate) fn withdraw_will(&mut self, client_id: &Arc<str>, epoch: Epoch) {
        self.shared.elsewhere.withdraw(client_id, epoch);
        self.forget_delayed(kept_will_id(&self.shared.node, epoch));
    }

    /// Forgets stored wills whose delivery is in progress. The node stops, and receivers get them before it ends.
    pub(crate) fn forget_wills_under_way(&mut self) {
        let under_way = self.turn.waiting.values().filter_map(|one| match one {
            Waiting::Released { id, .. } if is_will(*id) => Some(*id),
            _ => None,
        });
        let wills: Vec<MessageId> = under_way.collect();
        wills.into_iter().for_each(|id| self.forget_delayed(id));
    }

    /// Publishes the will of a lost connection. If this node is not in sync with all others, it may have been
    /// suspended. Its client may then have reconnected elsewhere, so a node without replicas asks first. With replicas,
    /// another node has sent the will in that case, and receivers drop this copy.
    pub(crate) fn send_own_will(
        &mut self,
        client_id: &Arc<str>,
        identity: &Identity,
        epoch: Epoch,
        will: Message,
        is_stored: bool,
    ) {
        if self.is_stopping || self.turn.service.is_replicated() || !self.shared.forward.may_have_been_away() {
            return self.send_will(client_id, identity, epoch, will, is_stored);
        }
        self.decide_will(client_id, false); // the will of an earlier connection is void by now
        let id = kept_will_id(&self.shared.node, epoch);
        self.claims.wills.sent(id, client_id);
        self.claims.wills.doubted.insert(client_id.clone(), (identity.clone(), epoch, will));
        let (elsewhere, boxes, worker) = (self.shared.elsewhere.clone(), self.shared.boxes.clone(), self.worker);
        let client_id = client_id.clone();
        drop(self.runtime.spawn(brokerd_base::boxed(async move {
            let is_back = elsewhere.is_back(&client_id, epoch).await;
            let decide = move |shard: &mut Self| {
                shard.begin_turn();
                shard.decide_will(&client_id, !is_back);
            };
            boxes.of(worker).post(Mail::Ask(Box::new(decide)));
        })));
    }

    /// Publishes or withdraws a will after other nodes were asked about its client.
    pub(crate) fn decide_will(&mut self, client_id: &str, is_due: bool) {
        let Some((client_id, (identity, epoch, will))) = self.claims.wills.doubted.remove_entry(client_id) else {
            return;
        };
        if is_due {
            self.send_will(&client_id, &identity, epoch, will, false);
        } else {
            self.withdraw_will(&client_id, epoch);
        }
    }

    /// Publishes a client's will, unless another node has done so or the client has lost the right to.
    pub(crate) fn send_will(
        &mut self,
        client_id: &Arc<str>,
        identity: &Identity,
        epoch: Epoch,
        mut will: Message,
        is_stored: bool,
    ) {
        let identity = self.rules.detach_login(identity, &mut will);
        if !self.must_await_permission(client_id, &identity, &will, false) {
            return self.publish_will(client_id, &identity, epoch, will, is_stored);
        }
        let kind = Kind::Will { epoch, is_stored, is_outdated: false };
        self.await_permission(client_id, Publication { kind, message: will, identity, since: self.turn.now });
    }

    pub(crate) fn publish_will(
        &mut self,
        client_id: &Arc<str>,
        identity: &Identity,
        epoch: Epoch,
        mut will: Message,
        is_stored: bool,
    ) {
        let (is_replicated, id) = (self.turn.service.is_replicated(), kept_will_id(&self.shared.node, epoch));
        // No other node sends the will of a replicated session. So it is a delayed message that is due now.
        will.id =
            if is_stored && is_replicated { delayed_id(&self.shared.node, epoch.0) } else { will_id(client_id, epoch) };
        self.publish_once(id, client_id, identity, will);
        // With replicas, the other node keeps a will until all receivers have it.
        let is_under_way = self.claims.wills.client_of(id).is_some() || !self.turn.may_route;
        if !(is_replicated && (is_stored || is_under_way)) {
            self.shared.elsewhere.withdraw(client_id, epoch);
        }
    }

    /// Returns an event of a connected client. `None` if nobody wants to know.
    pub(crate) fn event(&self, slot: u32, event: &str) -> Option<ClientEvent> {
        if !self.ruling.has_events {
            return None;
        }
        let entry = self.sessions.at(slot).filter(|entry| !entry.is_bridge())?;
        Some(ClientEvent {
            event: event.to_owned(),
            client: entry.session.client_id().to_string(),
            at: wall_millis(),
            node: self.shared.node.to_string(),
            address: entry.conn.as_ref()?.connected.peername(),
            user: entry.username().map(str::to_owned),
            details: EventDetails {
                protocol: Some(match entry.session.version() {
                    Version::V31 => 3,
                    Version::V311 => 4,
                    Version::V5 => 5,
                }),
                connected_at: Some(entry.history.since()),
                ..EventDetails::default()
            },
            ..ClientEvent::default()
        })
    }

    pub(crate) fn tell_connected(&mut self, slot: u32) {
        let Some((mut event, entry)) = self.event(slot, "connected").zip(self.sessions.at(slot)) else { return };
        let (details, connection) = (&mut event.details, entry.session.connection());
        (details.keepalive, details.is_bridge) = connection.map(|it| (it.keep_alive, it.is_bridge)).unzip();
        (details.clean_start, details.session_expiry) = (Some(entry.clean_start), Some(entry.session.expiry()));
        self.tell_event(slot, &event);
        if let Some(last) = self.sessions.at(slot).and_then(|entry| self.event_to_entrust(slot, entry)) {
            self.shared.elsewhere.will_waits(last);
        }
    }

    /// The event that another node publishes if this one fails.
    pub(crate) fn event_to_entrust(&self, slot: u32, entry: &Entry) -> Option<LastWill> {
        let event = self.event(slot, "disconnected")?;
        let event = ClientEvent { reason: Some(NODE_FAILED.to_owned()), ..event };
        let message = event_message(&event, &event.topic());
        mqtt::topic::valid_name(message.topic()).then(|| LastWill {
            client_id: held_event(&event.client),
            epoch: entry.will_epoch,
            user: None,
            ip: entry.identity.ip(),
            will: Will { message, delay: RETURN, expiry: None },
            session_expiry: u32::MAX,
            due_in: None,
        })
    }

    /// Tells which subscriptions a client has made or ended.
    pub(crate) fn tell_subscriptions<'f>(
        &mut self,
        slot: u32,
        event: &str,
        filters: impl IntoIterator<Item = (&'f Arc<str>, Qos)>,
    ) {
        let Some(mut event) = self.event(slot, event) else { return };
        let mut bytes = 0;
        for (filter, qos) in filters {
            event.details.qos.push(qos as u8);
            bytes += filter.len();
            event.filters.push(mqtt::topic::abbreviate_queue(filter).to_owned());
            if bytes >= FILTERS {
                self.tell_event(slot, &event);
                event.filters.clear();
                event.details.qos.clear();
                bytes = 0;
            }
        }
        if !event.filters.is_empty() {
            self.tell_event(slot, &event);
        }
    }

    pub(crate) fn tell_event(&mut self, slot: u32, event: &ClientEvent) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let epoch = entry.will_epoch;
        self.last_event += 1;
        self.publish_event(event.clone(), epoch, Some(self.last_event), None);
    }

    /// Tells that a connection has ended. `event` was made before that.
    pub(crate) fn tell_disconnected(&mut self, slot: u32, event: Option<ClientEvent>, closing: Closing) {
        let Some((event, entry)) = event.zip(self.sessions.at(slot)) else { return };
        let epoch = entry.will_epoch;
        let mut event = ClientEvent { reason: Some(ending(closing).1), ..event };
        event.details.cause = Some(disconnect_cause(closing, self.ruling.is_discarding));
        let held = held_event(&event.client);
        let (elsewhere, forward) = (self.shared.elsewhere.clone(), self.shared.forward.clone());
        let withdraw = OnDelivered::patient(move |outcome| {
            if !(outcome.is_refusal() && forward.service() == Service::Refusing) {
                elsewhere.withdraw(&held, epoch);
            }
        });
        // With replicas, the other node keeps the event until all receivers have it.
        self.publish_event(
            event,
            epoch,
            None,
            (self.turn.service.is_replicated() && !self.is_stopping).then(|| withdraw.clone()),
        );
    }

    /// The last event of a connection has no number.
    pub(crate) fn publish_event(
        &mut self,
        event: ClientEvent,
        epoch: Epoch,
        number: Option<u64>,
        done: Option<Arc<OnDelivered>>,
    ) {
        let message = self.numbered(event, epoch, number);
        if !mqtt::topic::valid_name(message.topic()) || !self.shared.elsewhere.is_first_copy(message.id) {
            return; // the client id is too long for a topic, or the client has connected to another node
        }
        self.counters.inc(Metric::PresenceEvents);
        // Nobody waits for an event, but peers must confirm it, so that it outlives a broken link.
        let ticket = |shard: &mut Self, count| Some(shard.turn.wait(shard.worker, Waiting::redispatched(done, count)));
        let under_pressure = self.turn.under_pressure;
        let message = Arc::new(message);
        self.route(&message, message.topic(), 0, None, None, ticket);
        self.turn.under_pressure = under_pressure;
    }

    pub(crate) fn numbered(&self, event: ClientEvent, epoch: Epoch, number: Option<u64>) -> Message {
        let (id, mut topic) = (event_id(&event.client, epoch, number.map(|number| number as u32)), event.topic());
        if !self.shared.settings.presence {
            topic = topic.replacen("$presence/", HIDDEN_EVENTS, 1);
        }
        let mut message = event_message(&ClientEvent { order: order_text(epoch, number), ..event }, &topic);
        message.id = id;
        message
    }

    /// Clients that connect again soon have no event about the failure, as in a cluster.
    pub(crate) fn tell_failure_soon(&self, former: Former) {
        if !former.is_empty() {
            self.later(Duration::from_secs(RETURN.into()), |shard| shard.tell_failure(former));
        }
    }

    pub(crate) fn tell_failure(&mut self, mut former: Former) {
        self.begin_turn();
        if self.is_stopping || !(self.turn.service.is_replicated() || self.shared.elsewhere.others().is_empty()) {
            return;
        }
        for (client_id, epoch) in former.split_off(former.len().saturating_sub(MAX_EVENTS_PER_TURN)) {
            self.tell_failure_of(&client_id, epoch);
        }
        if !former.is_empty() {
            self.later(Duration::ZERO, |shard| shard.tell_failure(former));
        }
    }

    pub(crate) fn tell_failure_of(&mut self, client_id: &Arc<str>, epoch: Epoch) {
        let entry = self.sessions.find(client_id).and_then(|slot| self.sessions.at(slot));
        let Some(entry) = entry.filter(|entry| entry.epoch == epoch && entry.conn.is_none() && !entry.is_bridge())
        else {
            return; // it has connected again, or its session has ended
        };
        let event = ClientEvent {
            event: "disconnected".to_owned(),
            client: client_id.to_string(),
            at: wall_millis(),
            node: self.shared.node.to_string(),
            address: entry.identity.ip().to_string(),
            user: entry.username().map(str::to_owned),
            reason: Some(NODE_FAILED.to_owned()),
            ..ClientEvent::default()
        };
        self.publish_event(event, epoch, None, None);
    }
}

fn last_will(client_id: &Arc<str>, identity: &Identity, epoch: Epoch, will: &Will, session_expiry: u32) -> LastWill {
    let user = match &identity.principal {
        Principal::Anonymous => None,
        Principal::User(name) => Some(name.as_ref().into()),
    };
    let (client_id, will) = (client_id.clone(), will.clone());
    LastWill { client_id, epoch, user, ip: identity.ip(), will, session_expiry, due_in: None }
}

/// Gives the second copy of a will to the sessions that have just failed over. A failing node may have sent the first one
/// here, although its replica never got it.
pub(crate) fn repeat_for_recovered(boxes: &Boxes, will: &mqtt::message::SharedMessage) {
    for mailbox in boxes.iter().filter(|_| is_will(will.id)) {
        let will = will.clone();
        mailbox.post(Mail::Ask(Box::new(move |shard: &mut Shard| {
            shard.begin_turn();
            let mut matches = brokerd_base::router::Matches::default();
            shard.shared.index.matches(will.topic(), &mut matches);
            let is_recent = |slot| shard.sessions.handle(slot).is_some_and(|it| shard.recovered.is_recent(it));
            matches.local.retain(|one| one.worker == shard.worker && is_recent(one.session));
            matches.local.sort_unstable_by_key(|one| (one.session, one.serial));
            shard.deliver_here(&will, &matches.local, None, true);
        })));
    }
}
