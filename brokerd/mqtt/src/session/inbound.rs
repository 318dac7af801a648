//! Publications from the client. Owns the packet identifiers that the *client* uses. Never selects receivers, and never
//! acknowledges a message before the router has answered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU32;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::connection::{Connection, Topic};
use super::lazy::{EmptyValue, Lazy};
use super::sending::send_ack;
use super::{Change, Event, Outputs};
use crate::codec::{Recipient, Violation};
use crate::message::SharedMessage;
use crate::packet::{AckKind, Publish};
use crate::{PacketId, Qos, ReasonCode, Time, Version};

/// The token of an identifier that comes from a backup. Its exchange may have ended long ago.
const ARCHIVED_TOKEN: u64 = u64::MAX;

#[derive(Debug, Default)]
pub(super) struct Inbound {
    pending: Lazy<InboundState>,
    /// Outlives `pending`, so that a late result of the router never matches a newer message.
    last_token: u64,
}

#[derive(Debug, Default)]
struct InboundState {
    /// Pending acknowledgements, in the order of the PUBLISH packets. They leave in this order [MQTT-4.6.0-2, -3].
    acks: VecDeque<PendingAck>,
    /// QoS 2 identifiers without a PUBREL. A PUBLISH with one of them is a duplicate.
    awaiting_release: BTreeMap<PacketId, Unreleased>,
    /// How many identifiers awaited their PUBREL when the connection began. They do not count against the client's
    /// quota.
    carried_over: usize,
    /// Whether an identifier may have [`ARCHIVED_TOKEN`].
    has_archived: bool,
}

#[derive(Debug, Default)]
struct Unreleased {
    /// 0 for a restored identifier, because tokens begin at 1.
    token: u64,
    /// Of topic and payload. `None` if the session is not stored, or after a crash.
    digest: Option<NonZeroU32>,
}

impl InboundState {
    /// A burst can leave thousands of acknowledgements pending, so this does not scan them.
    fn find(&mut self, token: u64) -> Option<&mut PendingAck> {
        let is_oldest = self.acks.front()?.token == token;
        let at = if is_oldest { 0 } else { self.acks.binary_search_by_key(&token, |owed| owed.token).ok()? };
        self.acks.get_mut(at)
    }

    /// A client repeats its open messages before it sends a new one [MQTT-4.4.0-1], which may reuse an identifier.
    #[cold]
    fn forget_archived_unless_repeated(
        &mut self,
        id: PacketId,
        publish: &Publish<'_>,
        topic: &Topic,
        out: &mut Outputs,
    ) {
        // Without a digest, nothing proves that the message is the archived one. A duplicate is better than a loss.
        let is_same = |open: &Unreleased| open.digest == Some(digest(publish, topic));
        if publish.dup && self.awaiting_release.get(&id).is_none_or(is_same) {
            return;
        }
        self.has_archived = false;
        let archived = self.awaiting_release.extract_if(.., |_, open| open.token == ARCHIVED_TOKEN);
        out.changes.extend(archived.map(|(id, _)| Change::Finished(id)));
    }

    fn pending_pubrec(&mut self, id: PacketId) -> Option<&mut PendingAck> {
        if self.acks.is_empty() {
            return None; // as at most PUBRELs, which saves the lookup
        }
        self.find(self.awaiting_release.get(&id)?.token)
    }
}

impl EmptyValue for InboundState {
    const EMPTY: &'static Self =
        &Self { acks: VecDeque::new(), awaiting_release: BTreeMap::new(), carried_over: 0, has_archived: false };

    fn is_empty(&self) -> bool {
        self.acks.is_empty() && self.awaiting_release.is_empty()
    }
}

#[derive(Debug)]
struct PendingAck {
    token: u64,
    id: PacketId,
    qos: Qos,
    /// `None` until the router answers.
    reason: Option<ReasonCode>,
    /// Whether [`Change::Received`] was already reported.
    is_recorded: bool,
    /// False once the connection that sent the message has ended. The acknowledgement is then kept, and sent only if
    /// the client repeats the PUBLISH.
    is_awaited: bool,
}

impl Inbound {
    pub(super) fn restore(received: impl IntoIterator<Item = PacketId>) -> Self {
        let awaiting_release = received.into_iter().map(|id| (id, Unreleased::default())).collect();
        let pending = InboundState { awaiting_release, ..InboundState::default() };
        Self { pending: pending.into(), ..Self::default() }
    }

    pub(super) fn unreleased(&self) -> impl Iterator<Item = PacketId> {
        self.pending.awaiting_release.keys().copied()
    }

    /// Like [`Self::unreleased`], without the messages that may still be refused or lost.
    pub(super) fn received(&self) -> impl Iterator<Item = PacketId> {
        let open = self.pending.acks.iter().filter(|owed| owed.reason.is_none());
        let tokens: BTreeSet<u64> = open.map(|owed| owed.token).collect();
        self.pending.awaiting_release.iter().filter(move |(_, open)| !tokens.contains(&open.token)).map(|(id, _)| *id)
    }

    pub(super) fn archived(&self) -> impl Iterator<Item = PacketId> {
        self.pending.awaiting_release.iter().filter(|(_, open)| open.token == ARCHIVED_TOKEN).map(|(id, _)| *id)
    }

    /// Ignores an identifier that the client has sent since [`Self::restore`].
    pub(super) fn mark_archived(&mut self, id: PacketId) {
        if let Some(open) = self.pending.existing()
            && let Some(Unreleased { token: token @ 0, .. }) = open.awaiting_release.get_mut(&id)
        {
            *token = ARCHIVED_TOKEN;
            open.has_archived = true;
        }
    }

    pub(super) fn digests(&self) -> impl Iterator<Item = (PacketId, NonZeroU32)> {
        self.pending.awaiting_release.iter().filter_map(|(id, open)| Some((*id, open.digest?)))
    }

    pub(super) fn restore_digest(&mut self, id: PacketId, digest: NonZeroU32) {
        if let Some(open) = self.pending.existing().and_then(|pending| pending.awaiting_release.get_mut(&id)) {
            open.digest = Some(digest);
        }
    }

    pub(super) fn has_undecided_stored_id(&self) -> bool {
        self.pending.acks.iter().any(|owed| owed.reason.is_none() && owed.is_recorded)
    }

    pub(super) fn publish(
        &mut self,
        publish: &Publish<'_>,
        connection: &mut Connection,
        is_kept: bool,
        now: Time,
        out: &mut Outputs,
    ) -> Result<(), Violation> {
        let topic = connection.resolve_topic_alias(publish)?;
        let Some(id) = publish.packet_id else {
            let message = build_message(publish, &topic, now, out);
            out.events.push(Event::Publish(message, None));
            return Ok(());
        };
        if publish.qos == Qos::ExactlyOnce && self.pending.has_archived {
            self.pending.forget_archived_unless_repeated(id, publish, &topic, out);
        }
        if publish.qos == Qos::ExactlyOnce && self.pending.awaiting_release.contains_key(&id) {
            self.handle_duplicate(id, connection.recipient(), out);
            return Ok(());
        }
        let pending = &mut *self.pending;
        let token = self.last_token + 1;
        // Too many QoS 1 messages only pause reading. A pause cannot limit QoS 2, because PUBRELs must be read.
        if publish.qos == Qos::ExactlyOnce {
            let most = pending.carried_over + usize::from(connection.our_receive_maximum);
            if connection.version == Version::V5 && pending.awaiting_release.len() >= most {
                return Err(Violation::ReceiveMaximumExceeded); // [MQTT-3.3.4-7]
            }
            let digest = is_kept.then(|| digest(publish, &topic));
            pending.awaiting_release.insert(id, Unreleased { token, digest }); // before routing, to detect a duplicate
        }
        self.last_token = token;
        pending.acks.push_back(PendingAck {
            token,
            id,
            qos: publish.qos,
            reason: None,
            is_recorded: false,
            is_awaited: true,
        });
        let message = build_message(publish, &topic, now, out);
        out.events.push(Event::Publish(message, Some(token)));
        Ok(())
    }

    /// Answers a repeated QoS 2 PUBLISH [MQTT-4.3.3-10]. If the original is still being routed, its acknowledgement
    /// serves both.
    fn handle_duplicate(&mut self, id: PacketId, to: Recipient, out: &mut Outputs) {
        match self.pending.pending_pubrec(id) {
            Some(owed) => owed.is_awaited = true,
            None => send_ack(AckKind::PubRec, id, ReasonCode::Success, to, out),
        }
    }

    /// Reports the QoS 2 identifier of a stored session, together with the receivers' copies. So the identifier is
    /// stored before the acknowledgement leaves.
    pub(super) fn record_qos_2_id(&mut self, token: u64, out: &mut Outputs) {
        let owed = self.pending.existing().and_then(|open| open.find(token));
        if let Some(owed) = owed.filter(|owed| owed.qos == Qos::ExactlyOnce && !owed.is_recorded) {
            owed.is_recorded = true;
            out.changes.push(Change::Received(owed.id));
        }
    }

    /// Handles the router's answer for the message of `token`. `to` is `None` without a connection.
    pub(super) fn handle_routed(
        &mut self,
        token: u64,
        reason: ReasonCode,
        is_kept: bool,
        to: Option<Recipient>,
        out: &mut Outputs,
    ) {
        let Some(open) = self.pending.existing() else { return };
        let Some(owed) = open.find(token) else { return };
        if owed.reason.is_some_and(ReasonCode::is_error) {
            return; // a refusal is final
        }
        owed.reason = Some(reason);
        // The exchange ends now, even if its PUBREC must wait for earlier ones. If the connection ends meanwhile, the client
        // repeats the message. It must not count as a duplicate then, because MQTT 3 could only acknowledge it.
        if owed.qos == Qos::ExactlyOnce && reason.is_error() {
            let id = owed.id;
            if owed.is_recorded {
                out.changes.push(Change::Finished(id));
            }
            open.awaiting_release.remove(&id);
        }
        while let Some((owed, answer)) = open.acks.front().and_then(|owed| Some((owed, owed.reason?))) {
            // Report this only now. If the node crashes earlier, it has acknowledged nothing, and the client sends the
            // message again.
            if owed.qos == Qos::ExactlyOnce && is_kept && !owed.is_recorded && !answer.is_error() {
                out.changes.push(Change::Received(owed.id));
            }
            if let Some(to) = to.filter(|_| owed.is_awaited) {
                let kind = if owed.qos == Qos::ExactlyOnce { AckKind::PubRec } else { AckKind::PubAck };
                send_ack(kind, owed.id, answer, to, out);
            }
            open.acks.pop_front();
        }
    }

    pub(super) fn withdraw(&mut self, token: u64) {
        let Some(open) = self.pending.existing() else { return };
        if let Some(owed) = open.acks.pop_back_if(|owed| owed.token == token).filter(|it| it.qos == Qos::ExactlyOnce) {
            open.awaiting_release.remove(&owed.id);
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
        let mut open = self.pending.existing();
        if open.as_mut().is_some_and(|open| open.pending_pubrec(id).is_some()) {
            return Err(Violation::AckOutOfTurn); // the client answers a PUBREC that was not sent yet
        }
        let is_known = open.is_some_and(|open| open.awaiting_release.remove(&id).is_some());
        let reason = if is_known {
            if is_kept {
                out.changes.push(Change::Finished(id));
            }
            ReasonCode::Success
        } else {
            out.tally.acks_missed[AckKind::PubRel as usize] += 1;
            ReasonCode::PacketIdentifierNotFound
        };
        let promises = out.promises || is_kept; // the PUBCOMP of a clean session confirms nothing that is stored
        send_ack(AckKind::PubComp, id, reason, to, out);
        out.promises = promises;
        Ok(())
    }

    /// Starts a connection, which resets the client's quota (5.0 section 4.9).
    pub(super) fn attach(&mut self) {
        if let Some(open) = self.pending.existing() {
            open.carried_over = open.awaiting_release.len();
        }
    }

    /// Ends the connection. The client repeats a QoS 1 message as a new one, but a QoS 2 message keeps its identity.
    pub(super) fn detach(&mut self) {
        let Some(open) = self.pending.existing() else { return };
        open.acks.retain_mut(|owed| {
            owed.is_awaited = false;
            owed.qos == Qos::ExactlyOnce
        });
        self.free_if_empty();
    }

    #[inline]
    pub(super) const fn is_idle(&self) -> bool {
        self.pending.is_none()
    }

    pub(super) fn free_if_empty(&mut self) {
        self.pending.free_if_empty();
    }

    #[inline]
    pub(super) fn pending_acks(&self) -> usize {
        self.pending.acks.len()
    }

    #[inline]
    pub(super) fn awaiting_release(&self) -> usize {
        self.pending.awaiting_release.len()
    }
}

fn topic_name<'a>(publish: &'a Publish<'_>, topic: &'a Topic) -> &'a str {
    match topic {
        Topic::InPacket => publish.topic,
        Topic::FromAlias(topic) => topic,
    }
}

/// Archives contain the result, so it must never change.
#[inline(never)]
fn digest(publish: &Publish<'_>, topic: &Topic) -> NonZeroU32 {
    let hash = xxh3_64_with_seed(publish.payload, xxh3_64(topic_name(publish, topic).as_bytes()));
    NonZeroU32::new((hash >> 32) as u32).unwrap_or(NonZeroU32::MIN)
}

fn build_message(publish: &Publish<'_>, topic: &Topic, now: Time, out: &mut Outputs) -> SharedMessage {
    let topic = topic_name(publish, topic);
    out.messages.message(topic, &publish.forwardable(), publish.payload, |message| {
        message.qos = publish.qos;
        message.retain = publish.retain;
        message.expires_at = publish.expiry.map(|seconds| now.after_secs(u64::from(seconds)));
    })
}
