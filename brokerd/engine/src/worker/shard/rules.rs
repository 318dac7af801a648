//! Runs the rules for messages and events, and checks their outputs. `pipeline` routes these.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{Identity, Principal};
use brokerd_base::metrics::Counter;
use brokerd_base::router::Mailboxes;
use brokerd_base::rulebook::ActiveRules;
use mqtt::message::SharedMessage;
use mqtt::packet::AckKind;
use mqtt::{Message, Metadata, PacketId, Qos, ReasonCode, topic};
use rules::{Context, Destination, MAX_STEPS, MessageEvent, Output};
use tokio::sync::oneshot;

use crate::worker::mailbox::Mail;
use crate::worker::parts::indexing::PostponedWork;
use crate::worker::parts::message_events::RULE_PUBLISHER;
use crate::worker::parts::rule_runner::{RULE_CLIENT_ID, RuleResult, Sender};
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, observe, pipeline};
use crate::worker::turn::ConfirmWaiter;

/// The work for an event about a message, apart from the steps of its rules.
const STEPS_PER_EVENT: usize = 32;
/// How often waiting events check whether their outputs would find capacity.
const CONGESTION_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The result of running the rules for some events in one turn.
#[derive(Default)]
pub(crate) struct EventBatch {
    /// For each event, whether all receivers have its outputs. `None` if nobody has to confirm any.
    pub(crate) confirmations: Vec<Option<oneshot::Receiver<bool>>>,
    pub(crate) refusal: Option<ReasonCode>,
    pub(crate) rest: VecDeque<Context>,
}

/// An output that a queue or a store keeps counts for the tenant of its original.
fn name_tenant(Output { message, destination, .. }: &mut Output, tenant: &str) {
    if matches!(destination, Destination::Bridge(_)) || !message.retain && topic::is_delayed(message.topic()) {
        *message = message.with_metadata(Metadata::of(message.publisher(), tenant));
    } else if message.retain {
        *message = message.with_metadata(Metadata { tenant, is_rule_output: true, ..Metadata::default() });
    }
}

impl Shard {
    /// Returns `None` if the rules do not affect the message.
    #[inline]
    pub(super) fn run_rules(&mut self, message: &Message, topic: &str, sender: Sender<'_>) -> Option<Box<RuleResult>> {
        let is_of_bridge =
            || matches!(sender, Sender::Connected(slot) if self.sessions.at(slot).is_some_and(|it| it.is_bridge()));
        if self.rule_runner.may_match(topic, is_of_bridge) { self.run_matching(message, topic, sender) } else { None }
    }

    #[inline(never)]
    fn run_matching(&mut self, message: &Message, topic: &str, sender: Sender<'_>) -> Option<Box<RuleResult>> {
        let birth = observe::birth_for_rules(self, topic, sender);
        let (input, limits) = ((message, topic, birth.as_deref()), &self.shared.settings.decode);
        let (mut ruled, steps) = self.rule_runner.run(&self.sessions, input, sender, limits, self.turn.now);
        let tenant = match sender {
            Sender::Connected(slot) => self.sessions.at(slot).map_or("", |entry| entry.identity.tenant()),
            Sender::Offline(_, identity) => identity.tenant(),
            Sender::Operator => "",
        };
        if let Some(ruled) = ruled.as_mut().filter(|_| !tenant.is_empty()) {
            ruled.outputs.iter_mut().for_each(|output| name_tenant(output, tenant));
        }

        if let Sender::Connected(slot) = sender
            && let Some(session) = self.sessions.handle(slot)
            && self.rule_runner.spend_step_budget((Some(session), self.turn.now), steps)
        {
            self.counters.inc(Counter::RulesDeferred);
            self.indexing.postpone(PostponedWork::Deferred(session));
            self.flush_soon();
        }
        if matches!(sender, Sender::Offline(..)) && self.rule_runner.spend_step_budget((None, self.turn.now), steps) {
            // One client can make many delayed messages due at once. The pause lasts about as long as the work.
            const STEPS_PER_MILLISECOND: u64 = 4000;
            let pause = 1 + steps as u64 / STEPS_PER_MILLISECOND;
            self.delayed.pause_until(self.turn.now.after_millis(pause));
        }
        ruled
    }

    /// Why an output cannot be accepted. The publisher then gets this reason, and no message is routed.
    pub(super) fn outputs_refusal(&mut self, ruled: &RuleResult, original: Option<&Message>) -> Option<ReasonCode> {
        let reason = ruled.outputs.iter().find_map(|output| self.output_refusal(output, original))?;
        ruled.outputs.iter().for_each(|output| self.rule_runner.count_failed(&ruled.active, output.rule));
        Some(reason)
    }

    /// A full store must not refuse a deletion because of its outputs, so it judges them by their `original`.
    fn output_refusal(
        &mut self,
        Output { message, destination, .. }: &Output,
        original: Option<&Message>,
    ) -> Option<ReasonCode> {
        if *destination == Destination::Nowhere {
            return Some(ReasonCode::ImplementationSpecificError);
        }
        if message.qos == Qos::AtMostOnce || message.is_unrepeatable() {
            return None;
        }
        let trouble =
            self.store_refusal_of(original.unwrap_or(message)).or_else(|| self.cluster_refusal(message.topic()));
        let mut is_full = || match topic::is_delayed(message.topic()) {
            true => {
                let (size, limits) = (message.heap_size(), self.shared.settings.delayed);
                !self.delayed.has_capacity(size, limits) || !self.is_within_delayed_share(message.tenant(), size)
            }
            false => {
                self.shared.index.has_full_queues() && self.hits_full_queue(message.topic(), message.tenant(), None)
            }
        };
        trouble.or_else(|| is_full().then_some(ReasonCode::QuotaExceeded))
    }

    /// For an original at QoS 0, whose publisher cannot be refused.
    pub(super) fn drop_refused_outputs(&mut self, ruled: &mut RuleResult) {
        let RuleResult { active, outputs, .. } = ruled;
        outputs.retain(|output| {
            self.output_refusal(output, None)
                .inspect(|reason| self.rule_runner.record_lost(active, output.rule, &output.message, *reason))
                .is_none()
        });
    }

    pub(super) fn is_congested(&mut self) -> bool {
        let mailboxes = &self.shared.mailboxes;
        self.outbox.is_full()
            || self.backpressure.take_full_peer_flag()
            || (0..mailboxes.iter().len()).any(|it| mailboxes.is_full(it as u16))
    }

    /// Returns the message to publish now, if any.
    pub(super) fn prepare_output(&mut self, active: &ActiveRules, output: Output) -> Option<SharedMessage> {
        let Output { rule, mut message, expires_in, destination } = self.rule_runner.take_routable(active, output)?;
        // A client can choose the topic of an output through a placeholder.
        if self.births.is_on()
            && matches!(destination, Destination::Subscribers { .. })
            && self.authorizer.policy().is_certificate_topic(message.topic())
        {
            self.rule_runner.record_lost(active, rule, &message, ReasonCode::NotAuthorized);
            return None;
        }
        self.assign_id(&mut message);
        message.expires_at = expires_in.map(|seconds| self.turn.now.after_secs(seconds.into()));
        if topic::is_delayed(message.topic()) {
            let nobody = Identity::new(Principal::Anonymous, std::net::Ipv4Addr::UNSPECIFIED.into());
            let reason = self.schedule_delayed(RULE_CLIENT_ID.into(), nobody, &message);
            if reason.is_error() {
                self.rule_runner.record_lost(active, rule, &message, reason);
            }
            return None;
        }
        Some(Arc::new(message))
    }

    /// Stops at a refusal, or when the rules have used the step budget of a turn.
    pub(crate) fn run_event_rules(&mut self, rest: VecDeque<Context>) -> EventBatch {
        self.begin_turn();
        let (mut piece, mut steps) = (EventBatch { rest, ..EventBatch::default() }, 0);
        while steps < MAX_STEPS
            && piece.refusal.is_none()
            && let Some(event) = piece.rest.pop_front()
        {
            let (ruled, spent) = self.rule_runner.run_event(&event, &self.shared.settings.decode);
            steps += spent;
            let Some(ruled) = ruled else {
                piece.confirmations.push(None);
                continue;
            };
            piece.refusal = self.outputs_refusal(&ruled, None);
            if piece.refusal.is_none() {
                piece.confirmations.push(self.route_and_confirm(*ruled));
            }
        }
        piece
    }

    /// Routes the outputs for a dead letter. The receiver reports whether they are stored, unless they are already.
    pub(crate) fn rerun_rule(
        &mut self,
        letter: &Message,
        bridge: &str,
        id: u128,
    ) -> Result<Option<oneshot::Receiver<bool>>, String> {
        self.begin_turn();
        let mut ruled = self.rule_runner.rerun(letter, bridge, id, &self.shared.settings.decode)?;
        let tenant = letter.tenant();
        if !tenant.is_empty() {
            ruled.outputs.iter_mut().for_each(|output| name_tenant(output, tenant));
        }
        if let Some(reason) = self.outputs_refusal(&ruled, None) {
            return Err(format!("an output is refused: {}", reason.text()));
        }
        Ok(self.route_and_confirm(ruled))
    }

    /// `None` if no receiver has to confirm an output.
    fn route_and_confirm(&mut self, ruled: RuleResult) -> Option<oneshot::Receiver<bool>> {
        let (result_tx, confirmation) = oneshot::channel();
        let ticket = self.turn.add_waiter(ConfirmWaiter::Operator(result_tx), 1);
        pipeline::route_with_outputs(self, None, ruled, None, Some(ticket)).ticket.map(|_| confirmation)
    }

    /// Call this before the session handles the acknowledgement, and forgets the message.
    #[cold]
    #[inline(never)]
    pub(super) fn record_ack_event(&mut self, slot: Slot, kind: AckKind, id: PacketId) {
        if let Some(entry) = self.sessions.at(slot)
            && let Some((qos, body)) = entry.session.acknowledged_by(kind, id)
        {
            self.message_events.record_delivery(entry, None, body.map(|body| &body.message), qos);
            self.schedule_message_events();
        }
    }

    /// Records that the node has refused a client's message, which the client was allowed to publish.
    #[cold]
    #[inline(never)]
    pub(super) fn record_refusal_event(&mut self, slot: Slot, message: &Message, reason: ReasonCode) {
        if self.message_events.selects(MessageEvent::Dropped) {
            let mut message = message.with_metadata(Metadata::default());
            if message.id.sequence == 0 {
                self.assign_id(&mut message);
            }
            let reason = if reason == ReasonCode::QuotaExceeded { "quota_exceeded" } else { "unavailable" };
            self.message_events.record_dropped(self.sessions.at(slot), &Arc::new(message), reason);
            self.schedule_message_events();
        }
    }

    /// Runs the rules for waiting events about messages, until they have used the step budget of a turn.
    pub(super) fn run_message_events(&mut self) {
        if self.is_stopping {
            return;
        }
        self.begin_turn();
        for (kind, count) in self.message_events.take_overflow() {
            self.rule_runner.record_dropped_events(kind, count);
        }
        let mut steps = 0;
        while steps < MAX_STEPS {
            // The outputs have no publisher that could be paused, so their events wait.
            if self.wakeup.is_importing
                || self.is_congested()
                || self.shared.forward.is_congested()
                || self.is_store_behind()
            {
                return self.post_after(CONGESTION_POLL_INTERVAL, Mail::Call(Box::new(Self::run_message_events)));
            }
            let Some(event) = self.message_events.pop() else { break };
            let (ruled, spent) = self.rule_runner.run_message_event(&event, &self.shared.settings.decode);
            steps += STEPS_PER_EVENT + spent;
            if let Some(mut ruled) = ruled {
                Self::prevent_event_loop(&mut ruled.outputs, event.message.is_none());
                pipeline::route_only_outputs(self, *ruled, None);
            }
        }
        self.message_events.end_run();
        self.schedule_message_events();
    }

    /// Marks the outputs for an event, so that they cause no events. A message that is only in the store hides its mark,
    /// so the event may be about an output. The new outputs then must not expire in the same queue.
    fn prevent_event_loop(outputs: &mut [Output], lacks_message: bool) {
        for output in outputs.iter_mut().filter(|it| matches!(it.destination, Destination::Subscribers { .. })) {
            output.message = output.message.with_metadata(Metadata::of(Some(RULE_PUBLISHER), ""));
            output.expires_in = output.expires_in.filter(|_| !lacks_message);
        }
    }
}
