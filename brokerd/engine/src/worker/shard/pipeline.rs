//! The path of every accepted message: rules, retain, route. Its [`Origin`] decides all that differs.

use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::metrics::Counter;
use brokerd_base::router::{Mailboxes, Outcome, Ticket, publisher_key};
use brokerd_config::DenyAction;
use mqtt::message::SharedMessage;
use mqtt::{Message, Metadata, Publisher, Qos, ReasonCode};
use rules::Output;

use crate::worker::parts::client_log::limit_texts::limit_text;
use crate::worker::parts::delayed::OPERATOR_CLIENT_ID;
use crate::worker::parts::message_events::RULE_PUBLISHER;
use crate::worker::parts::rule_runner::{RULE_CLIENT_ID, RuleResult, Sender};
use crate::worker::sessions::table::Slot;
use crate::worker::settings::Settings;
use crate::worker::shard::route::{Envelope, RoutingResult};
use crate::worker::shard::{Shard, doubtful_wills, refusals};
use crate::worker::turn::ConfirmWaiter;

const PAYLOAD_LIMIT: &str = "persistence.max_retained_payload";

/// Who publishes a message. Each `key` is that of the client for which the broker publishes.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    Client {
        slot: Slot,
        awaits_ack: bool,
        is_v5: bool,
    },
    Operator,
    /// A will, a delayed message, or a last message of a closed connection.
    Detached(Author<'a>),
    RuleOutput {
        key: Option<u64>,
        is_original_in_outbox: bool,
    },
    PresenceEvent {
        key: Option<u64>,
    },
    SparkplugCertificate {
        from: Option<Slot>,
    },
}

/// Who has left a message to the broker.
#[derive(Clone, Copy)]
pub(super) enum Author<'a> {
    Client(&'a str, &'a Identity),
    Operator,
    Rule,
}

/// Why no subscriber gets a message.
#[derive(Clone, Copy)]
pub(super) enum Refusal {
    RejectedByRule,
    /// The node cannot accept an output of a rule.
    OutputRefused(ReasonCode),
    RetainedLimit,
    /// Unlike a full store, this is no reason to try again.
    RetainedPayload,
}

impl Refusal {
    pub(super) const fn reason(self) -> ReasonCode {
        match self {
            Self::RejectedByRule => ReasonCode::PayloadFormatInvalid,
            Self::OutputRefused(reason) => reason,
            Self::RetainedLimit => ReasonCode::QuotaExceeded,
            Self::RetainedPayload => ReasonCode::PacketTooLarge,
        }
    }
}

impl<'a> Author<'a> {
    pub(super) fn of(client_id: &'a str, identity: &'a Identity) -> Self {
        match client_id {
            OPERATOR_CLIENT_ID => Self::Operator,
            RULE_CLIENT_ID => Self::Rule,
            _ => Self::Client(client_id, identity),
        }
    }

    const fn client_id(self) -> &'a str {
        match self {
            Self::Client(client_id, _) => client_id,
            Self::Operator => OPERATOR_CLIENT_ID,
            Self::Rule => RULE_CLIENT_ID,
        }
    }
}

impl<'a> Origin<'a> {
    /// `None` if the rules do not see the message.
    #[inline(always)]
    const fn sender(self) -> Option<Sender<'a>> {
        match self {
            Self::Client { slot, .. } => Some(Sender::Connected(slot)),
            Self::Operator | Self::Detached(Author::Operator) => Some(Sender::Operator),
            Self::Detached(Author::Client(client_id, identity)) => Some(Sender::Offline(client_id, identity)),
            Self::Detached(Author::Rule)
            | Self::RuleOutput { .. }
            | Self::PresenceEvent { .. }
            | Self::SparkplugCertificate { .. } => None,
        }
    }

    /// The connection that pauses if the outputs of rules congest the node.
    const fn connection(self) -> Option<Slot> {
        if let Self::Client { slot, .. } = self { Some(slot) } else { None }
    }

    /// Whether the publisher can be told that its message was not retained. If not, current subscribers still get it.
    fn learns_of_retained_limit(self, settings: &Settings) -> bool {
        match self {
            Self::Client { awaits_ack, is_v5, .. } => {
                awaits_ack && (is_v5 || settings.deny_action != DenyAction::Ignore)
            }
            Self::Operator | Self::SparkplugCertificate { .. } => true,
            Self::Detached(_) | Self::RuleOutput { .. } | Self::PresenceEvent { .. } => false,
        }
    }

    /// A copy of the message, if the publisher that it names has to change.
    #[inline(always)]
    fn name_publisher(self, shard: &Shard, message: &Message) -> Option<SharedMessage> {
        let publisher = match self {
            Self::Operator | Self::Detached(Author::Operator) => None,
            Self::Detached(Author::Client(client_id, identity)) => {
                Some(Publisher { client_id, username: identity.principal.name() })
            }
            // It may be the output for an event, and must not cause the next one.
            Self::Detached(Author::Rule) => shard.message_events.is_on().then_some(RULE_PUBLISHER),
            Self::Client { .. }
            | Self::RuleOutput { .. }
            | Self::PresenceEvent { .. }
            | Self::SparkplugCertificate { .. } => return None,
        };
        shard.with_publisher(message, publisher, self.tenant(shard).unwrap_or_default()).map(Arc::new)
    }

    /// Empty without a tenant. `None` if the message has the right one already.
    fn tenant<'s>(self, shard: &'s Shard) -> Option<&'s str>
    where
        'a: 's,
    {
        match self {
            Self::Client { slot, .. } | Self::SparkplugCertificate { from: Some(slot) } => {
                Some(shard.sessions.at(slot).map_or("", |entry| entry.identity.tenant()))
            }
            Self::Detached(Author::Client(_, identity)) => Some(identity.tenant()),
            Self::Operator | Self::Detached(Author::Operator) => Some(""),
            Self::Detached(Author::Rule)
            | Self::RuleOutput { .. }
            | Self::PresenceEvent { .. }
            | Self::SparkplugCertificate { from: None } => None,
        }
    }

    /// A copy of a retained message, if the tenant that it names has to change.
    #[inline(never)]
    fn name_tenant(self, shard: &Shard, message: &Message) -> Option<SharedMessage> {
        let tenant = self.tenant(shard).filter(|tenant| *tenant != message.tenant())?;
        Some(Arc::new(message.with_metadata(Metadata::of(message.publisher(), tenant))))
    }

    /// See [`Envelope::from`] and [`Envelope::publisher`].
    #[inline(always)]
    fn session_and_key(self, shard: &Shard) -> (Option<Slot>, Option<u64>) {
        match self {
            Self::Client { slot, .. } => (Some(slot), None),
            Self::Operator => (None, None),
            Self::Detached(author) => {
                (shard.sessions.find(author.client_id()), Some(publisher_key(author.client_id())))
            }
            Self::RuleOutput { key, .. } | Self::PresenceEvent { key } => (None, key),
            Self::SparkplugCertificate { from } => (from, None),
        }
    }
}

/// Publishes a message that has its id and its permission. For `wait`, see [`Shard::route`].
#[inline(always)]
pub(super) fn publish(
    shard: &mut Shard,
    origin: Origin<'_>,
    message: &SharedMessage,
    topic: &str,
    wait: impl FnOnce(&mut Shard, u32) -> Option<Ticket>,
) -> Result<RoutingResult, Refusal> {
    let mut outputs = None;
    if let Some(sender) = origin.sender()
        && let Some(ruled) = shard.run_rules(message, topic, sender)
    {
        if matches!(origin, Origin::Detached(_)) && ruled.is_rejected {
            let awaited = wait(shard, 1);
            return Ok(route_outputs_of_rejected(shard, *ruled, awaited));
        }
        outputs = Some(accept_outputs(shard, origin, message, ruled)?);
    }
    let named = origin.name_publisher(shard, message);
    let mut message = named.as_ref().unwrap_or(message);

    let owned;
    let mut retained_at = None;
    if message.retain {
        owned = origin.name_tenant(shard, message);
        message = owned.as_ref().unwrap_or(message);
        if exceeds_payload_limit(shard, origin, message) {
            refuse_to_retain(shard, origin, message)?;
        } else {
            retained_at = doubtful_wills::retain(shard, message);
            if retained_at.is_none() && origin.learns_of_retained_limit(&shard.shared.settings) {
                return Err(Refusal::RetainedLimit);
            }
        }
    }

    let (from, publisher) = origin.session_and_key(shard);
    let envelope = Envelope { message, topic, retained_at, from, publisher };
    if let Some(ruled) = outputs {
        let awaited = wait(shard, 1);
        let ticket = awaited.or_else(|| ticket_for_outputs(shard, &ruled));
        let routed = route_with_outputs(shard, Some(&envelope), *ruled, origin.connection(), ticket);
        return Ok(RoutingResult { ticket: routed.ticket.and(awaited), has_rule_outputs: true, ..routed });
    }
    // The original is not routed again after a crash, so its outputs belong into the same commit.
    if matches!(origin, Origin::RuleOutput { is_original_in_outbox: true, .. }) && message.qos != Qos::AtMostOnce {
        let ticket = wait(shard, 1);
        return Ok(shard.store_in_outbox(&envelope, ticket));
    }
    Ok(shard.route(&envelope, wait))
}

fn exceeds_payload_limit(shard: &Shard, origin: Origin<'_>, message: &Message) -> bool {
    let limit = shard.shared.settings.max_retained_payload;
    if limit == 0 || message.payload().len() <= limit {
        return false;
    }
    match origin {
        // Clients rely on the broker's own retained messages.
        Origin::PresenceEvent { .. } | Origin::SparkplugCertificate { .. } => false,
        // The former message would stay, and a bridge's next exchange would replace the remote one with it.
        Origin::Client { slot, .. } => !shard.sessions.at(slot).is_some_and(|entry| entry.is_bridge()),
        _ => true,
    }
}

/// Reports a payload above the limit. Without an error, the current subscribers still get the message.
#[cold]
fn refuse_to_retain(shard: &mut Shard, origin: Origin<'_>, message: &Message) -> Result<(), Refusal> {
    shard.counters.inc(Counter::RetainedFull);
    let (size, limit) = (message.payload().len(), shard.shared.settings.max_retained_payload);
    let why = limit_text(&format!("a retained payload has {size} bytes"), PAYLOAD_LIMIT, limit as u64);
    let Origin::Client { slot, .. } = origin else {
        if origin.learns_of_retained_limit(&shard.shared.settings) {
            return Err(Refusal::RetainedPayload);
        }
        shard.log().not_retained(message.topic(), &why);
        return Ok(());
    };
    shard.log().limit_exceeded(slot, "a message is too large to be retained", &why);
    let Some(entry) = shard.sessions.at_mut(slot) else { return Ok(()) };
    let is_refused = origin.learns_of_retained_limit(&shard.shared.settings);
    entry.history.record_refusal("publish", message.topic(), if is_refused { "refused" } else { "not retained" }, &why);
    if is_refused { Err(Refusal::RetainedPayload) } else { Ok(()) }
}

#[inline(never)]
fn accept_outputs(
    shard: &mut Shard,
    origin: Origin<'_>,
    original: &Message,
    mut ruled: Box<RuleResult>,
) -> Result<Box<RuleResult>, Refusal> {
    if matches!(origin, Origin::Detached(_)) {
        mark_outputs_unrepeatable(&mut ruled);
    }
    if ruled.is_rejected {
        route_only_outputs(shard, *ruled, origin.connection());
        return Err(Refusal::RejectedByRule);
    }
    match origin {
        Origin::Client { awaits_ack: false, .. } => shard.drop_refused_outputs(&mut ruled),
        Origin::Client { awaits_ack: true, .. } | Origin::Operator => {
            if let Some(reason) = shard.outputs_refusal(&ruled, Some(original)) {
                return Err(Refusal::OutputRefused(reason));
            }
            let refusal = |output: &Output| refusals::refusal_of_peer(shard, &output.message, original);
            if shard.shared.index.has_full_queues()
                && let Some(reason) = ruled.outputs.iter().find_map(refusal)
            {
                return Err(Refusal::OutputRefused(reason));
            }
        }
        // Nobody would repeat these.
        Origin::Detached(_)
        | Origin::RuleOutput { .. }
        | Origin::PresenceEvent { .. }
        | Origin::SparkplugCertificate { .. } => {}
    }
    Ok(ruled)
}

/// The source of a rejected will or delayed message waits for the outputs.
fn route_outputs_of_rejected(shard: &mut Shard, mut ruled: RuleResult, awaited: Option<Ticket>) -> RoutingResult {
    mark_outputs_unrepeatable(&mut ruled);
    shard.drop_refused_outputs(&mut ruled);
    let ticket = awaited.or_else(|| ticket_for_outputs(shard, &ruled));
    let routed = route_with_outputs(shard, None, ruled, None, ticket);
    RoutingResult { ticket: routed.ticket.and(awaited), has_rule_outputs: true, ..routed }
}

pub(super) fn mark_outputs_unrepeatable(ruled: &mut RuleResult) {
    ruled.outputs.iter_mut().for_each(|output| output.message.mark_unrepeatable());
}

/// A ticket for outputs without a waiting publisher. Peers must confirm them, so that they survive a broken link.
fn ticket_for_outputs(shard: &mut Shard, ruled: &RuleResult) -> Option<Ticket> {
    let is_needed = ruled.outputs.iter().any(|output| output.message.qos != Qos::AtMostOnce);
    is_needed.then(|| shard.turn.add_waiter(ConfirmWaiter::Redispatched(None), 1))
}

/// Routes the outputs for an event, or for a message that is not routed itself.
pub(super) fn route_only_outputs(shard: &mut Shard, mut ruled: RuleResult, from: Option<Slot>) {
    shard.drop_refused_outputs(&mut ruled);
    let ticket = ticket_for_outputs(shard, &ruled);
    route_with_outputs(shard, None, ruled, from, ticket);
}

/// Routes an original and its outputs under one ticket, so that its acknowledgement covers them. `ticket` must wait for
/// one confirmation. It is settled when all receivers have confirmed.
#[inline(never)]
pub(super) fn route_with_outputs(
    shard: &mut Shard,
    original: Option<&Envelope<'_>>,
    ruled: RuleResult,
    from: Option<Slot>,
    ticket: Option<Ticket>,
) -> RoutingResult {
    shard.backpressure.take_full_peer_flag();
    let wait = |shard: &mut Shard, count| ticket.inspect(|ticket| shard.turn.expect_more_confirmations(*ticket, count));
    let mut routed = original.map(|original| shard.route(original, wait)).unwrap_or_default();
    let to_pause = shard.backpressure.slot_to_pause();
    let key = if shard.shared.index.groups().goes_by_publisher() { ruled.key } else { None };
    let origin = Origin::RuleOutput { key, is_original_in_outbox: routed.is_in_outbox };
    for output in ruled.outputs {
        if let Some(message) = shard.prepare_output(&ruled.active, output)
            && let Ok(of_output) = publish(shard, origin, &message, message.topic(), wait)
        {
            routed.is_all_local &= of_output.is_all_local || message.qos == Qos::AtMostOnce;
            routed.ticket = routed.ticket.or(of_output.ticket);
        }
    }
    let to_pause = if shard.is_congested() { from } else { to_pause };
    shard.backpressure.set_slot_to_pause(to_pause);
    let Some(ticket) = ticket else { return routed };
    if shard.shared.store.is_some() {
        shard.confirm_with_batch(Some(ticket));
    } else if routed.ticket.is_some() {
        shard.shared.mailboxes.settled(shard.worker, vec![(ticket.token, Outcome::Done)]);
    } else {
        shard.turn.cancel_wait(ticket);
        return routed;
    }
    RoutingResult { ticket: Some(ticket), ..routed }
}
