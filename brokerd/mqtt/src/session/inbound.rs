//! Publications from the client. Owns the packet identifiers that the *client* uses. Never selects receivers, and never
//! acknowledges a message before the router has answered.

use std::collections::{BTreeSet, VecDeque};

use super::connection::{Connection, Topic};
use super::lazy::{Empty, Lazy};
use super::{Change, Event, Outputs};
use crate::codec::{self, Recipient, Violation};
use crate::message::SharedMessage;
use crate::packet::{AckKind, Publish};
use crate::{PacketId, Qos, ReasonCode, Time, Version};

#[derive(Debug, Default)]
pub(super) struct Inbound {
    open: Lazy<Open>,
    /// Outlives `pending`, so that a late result of the router never matches a newer message.
    last_token: u64,
}

#[derive(Debug, Default)]
struct Open {
    /// Pending acknowledgements, in the order of the PUBLISH packets. They leave in this order [MQTT-4.6.0-2, -3].
    owed: VecDeque<Owed>,
    /// QoS 2 identifiers without a PUBREL. A PUBLISH with one of them is a duplicate.
    awaiting_release: BTreeSet<PacketId>,
    /// The number of QoS 1 messages in `acks`.
    owed_qos1: usize,
    /// How many identifiers awaited their PUBREL when the connection began. They do not count against the client's
    /// quota.
    carried: usize,
}

impl Empty for Open {
    const EMPTY: &'static Self =
        &Self { owed: VecDeque::new(), awaiting_release: BTreeSet::new(), owed_qos1: 0, carried: 0 };

    fn is_empty(&self) -> bool {
        self.owed.is_empty() && self.awaiting_release.is_empty()
    }
}

#[derive(Debug)]
struct Owed {
    token: u64,
    id: PacketId,
    qos: Qos,
    /// `None` until the router answers.
    answer: Option<ReasonCode>,
    /// Whether [`Change::Received`] was already reported.
    is_noted: bool,
    /// False once the connection that sent the message has ended. The acknowledgement is then kept, and sent only if
    /// the client repeats the PUBLISH.
    is_asked: bool,
}

impl Inbound {
    pub(super) fn restore(received: impl IntoIterator<Item = PacketId>) -> Self {
        let open = Open { awaiting_release: received.into_iter().collect(), ..Open::default() };
        Self { open: open.into(), ..Self::default() }
    }

    pub(super) fn unreleased(&self) -> impl Iterator<Item = PacketId> {
        self.open.awaiting_release.iter().copied()
    }

    pub(super) fn publish(
        &mut self,
        publish: &Publish<'_>,
        connection: &mut Connection,
        now: Time,
        out: &mut Outputs,
    ) -> Result<(), Violation> {
        let topic = connection.resolve(publish)?;
        let Some(id) = publish.packet_id else {
            let message = message(publish, &topic, now, out);
            out.events.push(Event::Publish(message, None));
            return Ok(());
        };
        if publish.qos == Qos::ExactlyOnce && self.open.awaiting_release.contains(&id) {
            self.repeated(id, connection.recipient(), out);
            return Ok(());
        }
        let open = &mut *self.open;
        let unfinished = open.owed_qos1 + open.awaiting_release.len();
        let most = open.carried + usize::from(connection.our_receive_maximum);
        if connection.version == Version::V5 && unfinished >= most {
            return Err(Violation::ReceiveMaximumExceeded); // [MQTT-3.3.4-9]
        }
        if publish.qos == Qos::ExactlyOnce {
            open.awaiting_release.insert(id); // before routing, to detect a duplicate
        } else {
            open.owed_qos1 += 1;
        }
        self.last_token += 1;
        let token = self.last_token;
        open.owed.push_back(Owed { token, id, qos: publish.qos, answer: None, is_noted: false, is_asked: true });
        let message = message(publish, &topic, now, out);
        out.events.push(Event::Publish(message, Some(token)));
        Ok(())
    }

    /// Answers a repeated QoS 2 PUBLISH [MQTT-4.3.3-10]. If the original is still being routed, its acknowledgement
    /// serves both.
    fn repeated(&mut self, id: PacketId, to: Recipient, out: &mut Outputs) {
        let under_way = self.open.owed.iter_mut().find(|owed| owed.id == id && owed.qos == Qos::ExactlyOnce);
        match under_way {
            Some(owed) => owed.is_asked = true,
            None => send(AckKind::PubRec, id, ReasonCode::Success, to, out),
        }
    }

    /// Reports the QoS 2 identifier of a stored session, together with the receivers' copies. So the identifier is
    /// stored before the acknowledgement leaves.
    pub(super) fn received(&mut self, token: u64, out: &mut Outputs) {
        let is_it = |owed: &&mut Owed| owed.token == token && owed.qos == Qos::ExactlyOnce;
        let owed = self.open.existing().and_then(|open| open.owed.iter_mut().find(is_it));
        if let Some(owed) = owed.filter(|owed| !owed.is_noted) {
            owed.is_noted = true;
            out.changes.push(Change::Received(owed.id));
        }
    }

    /// Handles the router's answer for the message of `token`. `to` is `None` without a connection.
    pub(super) fn routed(
        &mut self,
        token: u64,
        reason: ReasonCode,
        is_kept: bool,
        to: Option<Recipient>,
        out: &mut Outputs,
    ) {
        let Some(open) = self.open.existing() else { return };
        let Some(owed) = open.owed.iter_mut().find(|owed| owed.token == token) else { return };
        owed.answer = Some(reason);
        while let Some((owed, answer)) = open.owed.front().and_then(|owed| Some((owed, owed.answer?))) {
            match owed.qos {
                Qos::ExactlyOnce if answer.is_error() => {
                    open.awaiting_release.remove(&owed.id); // the exchange ends with this PUBREC
                    if owed.is_noted {
                        out.changes.push(Change::Finished(owed.id));
                    }
                }
                // Report this only now. If the node crashes earlier, it has acknowledged nothing, and the client sends
                // the message again.
                Qos::ExactlyOnce if is_kept && !owed.is_noted => out.changes.push(Change::Received(owed.id)),
                Qos::ExactlyOnce => {}
                _ => open.owed_qos1 -= 1,
            }
            if let Some(to) = to.filter(|_| owed.is_asked) {
                let kind = if owed.qos == Qos::ExactlyOnce { AckKind::PubRec } else { AckKind::PubAck };
                send(kind, owed.id, answer, to, out);
            }
            open.owed.pop_front();
        }
    }

    /// Answers PUBREL, also for an unknown identifier (5.0 with 0x92).
    pub(super) fn release(
        &mut self,
        id: PacketId,
        is_kept: bool,
        to: Recipient,
        out: &mut Outputs,
    ) -> Result<(), Violation> {
        let open = self.open.existing();
        if open.as_ref().is_some_and(|open| open.owed.iter().any(|owed| owed.id == id && owed.qos == Qos::ExactlyOnce))
        {
            return Err(Violation::AckOutOfTurn); // the client answers a PUBREC that was not sent yet
        }
        let is_known = open.is_some_and(|open| open.awaiting_release.remove(&id));
        let reason = if is_known {
            if is_kept {
                out.changes.push(Change::Finished(id));
            }
            ReasonCode::Success
        } else {
            out.tally.acks_missed[AckKind::PubRel as usize] += 1;
            ReasonCode::PacketIdentifierNotFound
        };
        send(AckKind::PubComp, id, reason, to, out);
        Ok(())
    }

    /// Starts a connection, which resets the client's quota (5.0 section 4.9).
    pub(super) fn attach(&mut self) {
        if let Some(open) = self.open.existing() {
            open.carried = open.awaiting_release.len();
        }
    }

    /// Ends the connection. The client repeats a QoS 1 message as a new one, but a QoS 2 message keeps its identity.
    pub(super) fn detach(&mut self) {
        let Some(open) = self.open.existing() else { return };
        open.owed_qos1 = 0;
        open.owed.retain_mut(|owed| {
            owed.is_asked = false;
            owed.qos == Qos::ExactlyOnce
        });
        self.rest();
    }

    pub(super) const fn is_at_rest(&self) -> bool {
        self.open.is_none()
    }

    pub(super) fn rest(&mut self) {
        self.open.rest();
    }

    pub(super) fn owed(&self) -> usize {
        self.open.owed.len()
    }

    pub(super) fn awaiting_release_ids(&self) -> impl Iterator<Item = PacketId> {
        self.open.awaiting_release.iter().copied()
    }

    pub(super) fn awaiting_release(&self) -> usize {
        self.open.awaiting_release.len()
    }
}

fn send(kind: AckKind, id: PacketId, reason: ReasonCode, to: Recipient, out: &mut Outputs) {
    codec::ack(&mut out.wire, to, kind, id, reason);
    out.tally.acks_sent[kind as usize] += 1;
    out.promises = true;
}

fn message(publish: &Publish<'_>, topic: &Topic, now: Time, out: &mut Outputs) -> SharedMessage {
    let topic = match topic {
        Topic::Given => publish.topic,
        Topic::Known(topic) => topic,
    };
    out.messages.message(topic, &publish.forwardable(), publish.payload, |message| {
        message.qos = publish.qos;
        message.retain = publish.retain;
        message.expires_at = publish.expiry.map(|seconds| now.after_secs(u64::from(seconds)));
    })
}
