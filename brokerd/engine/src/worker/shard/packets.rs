//! Passes packets to their session, and performs what the session requests. Re-authentication runs in a task.

use std::time::Duration;

use brokerd_access::auth::{Conversation, Credentials, Identity, LoginStatus, Step};
use brokerd_base::metrics::Counter;
use brokerd_base::registry::Epoch;
use mqtt::packet::{AckKind, Packet};
use mqtt::session::{Closing, Event, Verdict};
use tokio::time::timeout;

use crate::worker::mailbox::command::Command;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;
use crate::worker::turn::AckToken;

impl Shard {
    pub(super) fn handle_packet(&mut self, slot: Slot, packet: Packet<'_>) {
        self.count_packet(&packet);
        if let Packet::Ack(ack) = &packet
            && self.message_events.is_notable_ack(ack.kind)
        {
            if ack.kind != AckKind::PubRel {
                self.record_ack_event(slot, ack.kind, ack.packet_id);
            } else if let Some(entry) = self.sessions.at_mut(slot) {
                entry.confirmed_at = self.turn.now.0 as u8; // its PUBCOMP frees a place in the window
            }
        }
        self.step_session(slot, |session, limits, now, out| session.packet(packet, limits, now, out));
        // Acknowledgements cause no event.
        if !self.out.events.is_empty() {
            self.handle_events(slot);
        }
    }

    pub(super) fn handle_events(&mut self, slot: Slot) {
        let mut events = std::mem::take(&mut self.out.events);
        for event in events.drain(..) {
            match event {
                Event::Publish(message, token) => self.publish(slot, message, token.map(AckToken)),
                Event::Subscribe(packet_id, requested) => self.subscribe(slot, Some(packet_id), requested),
                Event::SubscribeLong(long) => self.handle_large_subscribe(slot, long),
                Event::Unsubscribe(gone) => self.unsubscribe(slot, &gone),
                Event::UnsubscribeLong(long) => self.handle_large_unsubscribe(slot, long),
                Event::Authenticate { begins, data } => self.authenticate(slot, begins, data),
                Event::Close(Closing::Violation(violation)) => self.handle_violation(slot, violation, &[]),
                Event::Close(closing) => self.close(slot, closing),
            }
        }
        self.out.events = events;
    }

    fn count_packet(&self, packet: &Packet<'_>) {
        self.counters.inc(match packet {
            Packet::Ack(ack) => match ack.kind {
                AckKind::PubAck => Counter::PubackReceived,
                AckKind::PubRec => Counter::PubrecReceived,
                AckKind::PubRel => Counter::PubrelReceived,
                AckKind::PubComp => Counter::PubcompReceived,
            },
            Packet::Unsubscribe(_) => Counter::UnsubscribeReceived,
            Packet::PingReq => Counter::PingreqReceived,
            Packet::Disconnect(_) => Counter::DisconnectReceived,
            Packet::Connect(_) => Counter::ConnectReceived,
            Packet::Publish(_) | Packet::Subscribe(_) | Packet::Auth(_) => return, // counted where they are handled
        });
        match packet {
            Packet::Unsubscribe(_) => self.counters.inc(Counter::UnsubackSent),
            Packet::PingReq => self.counters.inc(Counter::PingrespSent),
            _ => return,
        }
        self.counters.inc(Counter::PacketsSent);
    }

    fn authenticate(&mut self, slot: Slot, begins: bool, data: Option<Box<[u8]>>) {
        self.counters.inc(Counter::AuthReceived);
        let shared = self.shared.clone();
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let method = entry.session.connection().and_then(|connection| connection.authentication_method());
        let mechanism = method.and_then(|method| shared.access.mechanism(method));
        let kept = entry.conn.as_mut().and_then(|conn| conn.access.as_mut()?.conversation.take());
        let who = entry.conn.as_ref().map(|conn| {
            let (connected, client_id) = (&conn.connected, entry.names().client_id.into());
            let stranger = Credentials::of_stranger(&connected.through().config, client_id, connected.peer().ip());
            Credentials { tenant: entry.identity.tenant().into(), ..stranger }
        });
        let conversation = match begins {
            true => mechanism.map(|mechanism| mechanism.begin_with(who.unwrap_or_default())),
            false => kept,
        };
        let (session, epoch) = (entry.handle(slot), entry.epoch);
        let Some(mut conversation) = conversation else {
            return self.apply_auth_verdict(slot, Verdict::Failure);
        };
        let limit = Duration::from_millis(shared.settings.session.auth_timeout);
        // Only one task per connection, because a further AUTH before the answer is a protocol error.
        self.spawn(async move {
            let step = timeout(limit, conversation.step(data.as_deref())).await.unwrap_or(Step::Failure);
            Command::AuthStep(session, epoch, conversation, Box::new(step))
        });
        self.arm_timer(slot);
    }

    pub(super) fn handle_auth_step(
        &mut self,
        session: SessionHandle,
        epoch: Epoch,
        conversation: Box<dyn Conversation>,
        step: Step,
    ) {
        self.begin_turn();
        let entry = self.sessions.get_mut(session).filter(|entry| entry.epoch == epoch);
        let Some(entry) = entry else { return };
        let Some(conn) = &mut entry.conn else { return };
        let verdict = match step {
            Step::Continue(data) => {
                conn.access.get_or_insert_default().conversation = Some(conversation);
                Verdict::Continue(data)
            }
            // The identity must not change, because the session belongs to its first owner.
            Step::Success { principal, data } if principal == entry.identity.principal => Verdict::Success(data),
            Step::Proven { proven, data } if proven.principal == entry.identity.principal => {
                let mut identity = Identity::proven(proven, entry.identity.ip());
                identity.keep_scope(&entry.identity);
                self.authorizer.policy().add_client_rules(entry.session.client_id(), &mut identity);
                // The identity may have been revoked while the mechanism was working.
                if self.authorizer.policy().standing(entry.session.client_id(), &identity) == LoginStatus::Stands {
                    entry.identity = identity; // the previous token or certificate may expire now
                    self.set_quota(session.slot);
                    self.begin_review(session.slot);
                    Verdict::Success(data)
                } else {
                    Verdict::Failure
                }
            }
            Step::Success { .. } | Step::Proven { .. } | Step::Failure | Step::Denied(_) => Verdict::Failure,
        };
        self.apply_auth_verdict(session.slot, verdict);
    }

    pub(super) fn apply_auth_verdict(&mut self, slot: Slot, verdict: Verdict) {
        self.counters.inc(match &verdict {
            Verdict::Continue(_) => Counter::AuthSent,
            Verdict::Success(_) => Counter::AuthenticationSuccess,
            Verdict::Failure => Counter::AuthenticationFailure,
        });
        self.step_session(slot, |session, _, _, out| session.authenticated(verdict, out));
        self.handle_events(slot);
    }
}
