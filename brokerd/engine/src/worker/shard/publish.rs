//! Accepts or refuses a publication of a client or an operator, and answers it. `pipeline` does the rest.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use brokerd_access::auth::{Action, Identity, Principal, Verdict};
use brokerd_base::metrics::Counter;
use brokerd_base::router::Ticket;
use brokerd_config::DenyAction;
use mqtt::message::SharedMessage;
use mqtt::{Message, MessageId, Qos, ReasonCode, Version, topic};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::worker::parts::client_log::refusal::{MessageFault, RefusedMessage};
use crate::worker::parts::delayed::OPERATOR_CLIENT_ID;
use crate::worker::sessions::access::cert_chain;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::settings::custom_queues::RETAINED_LIMIT_FOR_BRIDGES;
use crate::worker::shard::outbox::space_refusal;
use crate::worker::shard::pipeline::{self, Origin, Refusal};
use crate::worker::shard::route::{RoutingResult, is_bridge_status};
use crate::worker::shard::{Shard, refusals};
use crate::worker::turn::{AckToken, ConfirmWaiter};

/// The message id if there are subscribers, and a receiver for the result if some of them still have to confirm.
type OperatorResult = (Option<MessageId>, Option<oneshot::Receiver<bool>>);

impl Shard {
    /// Routes a client's publication.
    pub(super) fn publish(&mut self, slot: Slot, mut message: SharedMessage, token: Option<AckToken>) {
        self.count_received(&message);
        if let Some(own) = Arc::get_mut(&mut message) {
            self.assign_id(own);
        }
        if self.message_events.names_publishers() {
            self.add_publisher(slot, &mut message);
        }
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        entry.history.received += 1;
        // Only a store or a link can delay the message.
        if token.is_some() && (self.shared.store.is_some() || !self.turn.up.is_empty()) {
            entry.record_publish(self.turn.now);
        }
        let session = entry.handle(slot);
        let is_v5 = entry.session.version() == Version::V5;
        let topic = message.topic(); // call this once, because it validates UTF-8 each time
        let is_allowed = self.authorizer.may_publish(entry, topic, message.qos, message.retain);
        if !self.count_authz_decision(is_allowed) {
            return self.deny_publish(session, token, &message);
        }
        if message.has_control_character() && token.is_some() && self.refuse_control_character(session, token, &message)
        {
            return;
        }
        if token.is_some()
            && self.turn.service.is_replicated()
            && let Some(reason) = self.cluster_refusal(topic).or_else(|| space_refusal(self, &message))
        {
            self.record_refusal_event(slot, &message, reason);
            return self.refuse_unstored(session, token, reason);
        }
        if self.intake.is_echo.is_some() && !message.properties().is_empty() && self.drops_as_echo(slot, &message) {
            return self.ack_publish(session, token, ReasonCode::Success);
        }
        if topic::is_delayed(topic) {
            return self.publish_delayed(slot, &message, token);
        }
        if let Some(reason) = token.and_then(|_| self.store_refusal_of(&message)) {
            self.record_refusal_event(slot, &message, reason);
            return self.refuse_unstored(session, token, reason);
        }
        if token.is_some() && self.shared.index.has_full_queues() {
            if self.hits_full_queue(topic, message.tenant(), Some(slot)) {
                self.record_refusal_event(slot, &message, ReasonCode::QuotaExceeded);
                return self.refuse_publish(session, token, ReasonCode::QuotaExceeded);
            }
            if let Some(reason) = refusals::refusal_of_peer(self, &message, &message) {
                self.record_refusal_event(slot, &message, reason);
                return self.refuse_unstored(session, token, reason);
            }
        }
        let origin = Origin::Client { slot, awaits_ack: token.is_some(), is_v5 };
        let wait = |shard: &mut Self, count| token.map(|token| shard.publish_ticket(session, token, count));
        match pipeline::publish(self, origin, &message, topic, wait) {
            Ok(routed) => self.after_routing(session, token, &message, &routed),
            Err(refusal) => self.answer_refusal(session, token, &message, refusal),
        }
        self.out.messages.give_back(message);
    }

    #[inline(never)]
    fn drops_as_echo(&self, slot: Slot, message: &Message) -> bool {
        // A bridge of this broker decides by itself which retained messages it fetches back.
        let is_fetched = message.retain && self.sessions.at(slot).is_some_and(|entry| entry.is_bridge());
        let is_echo = !is_fetched && self.intake.is_echo.as_ref().is_some_and(|is_echo| is_echo(message));
        self.counters.add(Counter::MessagesDropped, is_echo.into());
        is_echo
    }

    #[inline(always)]
    fn after_routing(
        &mut self,
        session: SessionHandle,
        token: Option<AckToken>,
        message: &Message,
        routed: &RoutingResult,
    ) {
        // Only QoS 2 has an identifier to store.
        if let Some(token) = token
            && routed.is_all_local
            && message.qos == Qos::ExactlyOnce
        {
            self.step_session(session.slot, |session, _, _, out| session.received(token.0, out));
        }
        if self.is_store_behind() {
            self.backpressure.set_slot_to_pause(Some(session.slot));
        }
        match token.filter(|_| routed.ticket.is_none()) {
            // A held acknowledgement would block the later messages to this client, whose PUBACKs the batch may wait for.
            Some(token) if self.journal.delay.delays_current_batch() => self.wait_for_batch(session, token),
            token => self.ack_publish(session, token, ReasonCode::Success),
        }
    }

    /// A ticket that acknowledges a publication after `count` confirmations.
    #[inline]
    fn publish_ticket(&mut self, session: SessionHandle, token: AckToken, count: u32) -> Ticket {
        self.turn.add_waiter(ConfirmWaiter::Routed { session, token, since: Instant::now() }, count)
    }

    /// Acknowledges a publication once the batch of this turn is confirmed.
    fn wait_for_batch(&mut self, session: SessionHandle, token: AckToken) {
        let ticket = self.publish_ticket(session, token, 1);
        self.confirm_with_batch(Some(ticket));
    }

    #[cold]
    fn answer_refusal(&mut self, session: SessionHandle, token: Option<AckToken>, message: &Message, refusal: Refusal) {
        let Some(entry) = self.sessions.get_mut(session) else { return };
        let (cause, reason) = match refusal {
            Refusal::OutputRefused(reason) => {
                self.record_refusal_event(session.slot, message, reason);
                return self.refuse_publish(session, token, reason);
            }
            Refusal::RejectedByRule => (MessageFault::RejectedByRule, refusal.reason()),
            Refusal::RetainedLimit if entry.is_bridge() => (MessageFault::RetainedLimit, RETAINED_LIMIT_FOR_BRIDGES),
            Refusal::RetainedLimit => (MessageFault::RetainedLimit, refusal.reason()),
            // PUBACK has no code for a size, and 0x97 would make a bridge try for ever.
            Refusal::RetainedPayload => (MessageFault::RetainedPayload, ReasonCode::ImplementationSpecificError),
        };
        if matches!(cause, MessageFault::RejectedByRule) {
            entry.history.record_refusal("publish", message.topic(), "rejected", cause.text());
        } else {
            entry.history.record_refusal("publish", message.topic(), "limit", cause.text());
            self.record_refusal_event(session.slot, message, ReasonCode::QuotaExceeded);
        }
        self.refuse_message(session, token, RefusedMessage { topic: message.topic(), reason, cause });
    }

    /// Most subscribers would not get the message, or not all of it. Returns whether it is refused.
    #[cold]
    fn refuse_control_character(&mut self, session: SessionHandle, token: Option<AckToken>, message: &Message) -> bool {
        let Some(reason) = self.shared.settings.control_character_refusal(message) else { return false };
        let Some(entry) = self.sessions.get_mut(session) else { return false };
        if entry.session.version() != Version::V5 && self.shared.settings.deny_action == DenyAction::Ignore {
            return false; // bridges still get it
        }
        let refused = RefusedMessage { topic: message.topic(), reason, cause: MessageFault::ControlCharacter };
        entry.history.record_refusal("publish", refused.topic, "refused", refused.cause.text());
        self.counters.inc(Counter::MessagesDropped);
        self.counters.inc(Counter::DroppedControlCharacter);
        self.refuse_message(session, token, refused);
        true
    }

    fn publish_delayed(&mut self, slot: Slot, message: &Message, token: Option<AckToken>) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        if let Some(conn) = &entry.conn {
            entry.identity.note_chain(|| cert_chain(&conn.connected, &conn.transport));
        }
        let session = entry.handle(slot);
        let (client_id, identity) = (entry.session.client_id().clone(), entry.identity.clone());
        let reason = self.schedule_delayed(client_id, identity, message);
        if reason == ReasonCode::QuotaExceeded {
            self.record_refusal_event(slot, message, reason);
            if token.is_some() {
                return self.refuse_publish(session, token, reason);
            }
        }
        // The packet identifier belongs into the message's commit, although earlier acknowledgements may still wait.
        if let Some(token) = token.filter(|_| reason == ReasonCode::Success) {
            self.step_session(slot, |session, _, _, out| session.received(token.0, out));
            if self.needs_own_commit(Some(slot)) {
                return self.wait_for_batch(session, token);
            }
        }
        if reason == ReasonCode::TopicNameInvalid {
            let refused = RefusedMessage { topic: message.topic(), reason, cause: MessageFault::InvalidDelay };
            return self.refuse_message(session, token, refused);
        }
        self.ack_publish(session, token, reason);
    }

    /// Refuses a publication without permission. A bridge's status message never closes the connection, because bridges
    /// send it right after connecting.
    #[cold]
    fn deny_publish(&mut self, session: SessionHandle, token: Option<AckToken>, message: &Message) {
        let (topic, verdict) = (message.topic(), self.authorizer.publish_verdict());
        let is_notice = self.sessions.at(session.slot).is_some_and(|it| is_bridge_status(it.identity.own_topic(topic)));
        if !is_notice {
            self.log().report_denied(session.slot, Action::Publish(topic), message.qos, message.retain);

            self.record_denial(session.slot, Action::Publish(topic), (message.qos, message.retain), verdict);
        }
        self.counters.inc(Counter::PublishAuthError);
        self.counters.inc(Counter::MessagesDropped);
        let is_v5 = self.sessions.at(session.slot).is_some_and(|entry| entry.session.version() == Version::V5);
        // A normal acknowledgement would lose a message that is allowed after the outage.
        if !is_v5 && token.is_some() && verdict == Verdict::Failed {
            self.log().closed(session.slot, &"a source of permissions has not answered about its message");
            return self.refuse_publish(session, token, ReasonCode::NotAuthorized);
        }
        let reason = ReasonCode::NotAuthorized;
        if is_notice {
            return self.ack_publish(session, token, reason);
        }
        let cause = MessageFault::Denied { qos: message.qos, retain: message.retain };
        self.refuse_message(session, token, RefusedMessage { topic, reason, cause });
    }

    pub(super) fn count_received(&self, message: &Message) {
        let by_qos = match message.qos {
            Qos::AtMostOnce => Counter::MessagesQos0Received,
            Qos::AtLeastOnce => Counter::MessagesQos1Received,
            Qos::ExactlyOnce => Counter::MessagesQos2Received,
        };
        for metric in [Counter::PublishReceived, Counter::MessagesReceived, Counter::MessagesPublish, by_qos] {
            self.counters.inc(metric);
        }
        self.counters.add(Counter::PayloadReceived, message.payload().len() as u64);
    }

    pub(crate) fn publish_for_operator(
        &mut self,
        mut message: Message,
        expires_in: Option<u32>,
    ) -> Result<OperatorResult, ReasonCode> {
        self.begin_turn();
        if self.wakeup.is_importing {
            return Err(ReasonCode::ServerBusy);
        }
        if let Some(reason) = self.shared.settings.control_character_refusal(&message) {
            return Err(reason);
        }
        if let Some(reason) = self
            .store_refusal_of(&message)
            .or_else(|| self.cluster_refusal(message.topic()))
            .or_else(|| space_refusal(self, &message))
            .filter(|_| message.qos != Qos::AtMostOnce)
        {
            return Err(reason);
        }
        self.assign_id(&mut message);
        message.expires_at = expires_in.map(|seconds| self.turn.now.after_secs(seconds.into()));
        let message = Arc::new(message);
        let (result_tx, result) = oneshot::channel();
        let mut result_tx = Some(result_tx);
        let mut wait =
            |shard: &mut Self, count| Some(shard.turn.add_waiter(ConfirmWaiter::Operator(result_tx.take()?), count));
        let mut id = Some(message.id);
        if topic::is_delayed(message.topic()) {
            let nobody = Identity::new(Principal::Anonymous, IpAddr::V4(Ipv4Addr::UNSPECIFIED));
            match self.schedule_delayed(OPERATOR_CLIENT_ID.into(), nobody, &message) {
                ReasonCode::Success => {}
                reason => return Err(reason),
            }
        } else {
            let topic = message.topic();
            if message.qos != Qos::AtMostOnce
                && self.shared.index.has_full_queues()
                && let Some(reason) = (self.hits_full_queue(topic, "", None).then_some(ReasonCode::QuotaExceeded))
                    .or_else(|| refusals::refusal_of_peer(self, &message, &message))
            {
                return Err(reason);
            }
            let has_subscribers = self.has_subscribers(topic);
            let routed =
                pipeline::publish(self, Origin::Operator, &message, topic, &mut wait).map_err(Refusal::reason)?;
            if !has_subscribers && !routed.has_rule_outputs {
                id = None;
            }
            if routed.ticket.is_some() {
                return Ok((id, Some(result)));
            }
        }
        // A client's acknowledgement waits for the turn's batch in the store anyway. This answer must wait for it
        // explicitly.
        if message.qos == Qos::AtMostOnce || self.shared.store.is_none() {
            return Ok((id, None));
        }
        let ticket = wait(self, 1);
        self.confirm_with_batch(ticket);
        Ok((id, Some(result)))
    }

    fn has_subscribers(&self, topic: &str) -> bool {
        let mut matches = brokerd_base::router::Matches::default();
        self.shared.index.matches(topic, &mut matches);
        let elsewhere = matches.remote.intersection(self.turn.up).union(self.turn.flood);
        let has_any = !matches.local.is_empty() || !matches.shared.is_empty() || !elsewhere.is_empty();
        has_any && !self.is_only_for_histories(topic, &matches)
    }
}
