//! Routes the outputs of rules with their original, under one ticket, so that its acknowledgement covers them.

use std::collections::VecDeque;
use std::sync::Arc;

use brokerd_access::auth::{Identity, Principal};
use brokerd_base::metrics::Metric;
use brokerd_base::router;
use brokerd_base::router::{Mailboxes, Ticket};
use brokerd_base::rulebook::Active;
use brokerd_base::time::wall_millis;
use brokerd_base::trace::About;
use mqtt::message::SharedMessage;
use mqtt::publisher::Publisher;
use mqtt::{Message, Qos, ReasonCode, Receipt, topic};
use rules::{Context, Destination, Input, Limits, MAX_STEPS, Outcome, Output, Publication, Verdict};
use tokio::sync::oneshot;

use crate::worker::parts::rule_runner::{RULE, Ruled};
use crate::worker::shard::Shard;
use crate::worker::shard::route::Routed;
use crate::worker::turn::Waiting;

/// Who has published a message.
#[derive(Clone, Copy)]
pub(crate) enum Sender<'s> {
    Connected(u32),
    /// The client of a will or a delayed message.
    Absent(&'s str, &'s Identity),
    Operator,
}

impl Sender<'_> {
    const fn slot(self) -> Option<u32> {
        if let Self::Connected(slot) = self { Some(slot) } else { None }
    }
}

/// What a worker has done with some events in one turn.
#[derive(Default)]
pub(crate) struct EventBatch {
    /// For each event, whether all receivers have its outputs. `None` if nobody has to confirm any.
    pub(crate) confirmations: Vec<Option<oneshot::Receiver<bool>>>,
    pub(crate) refusal: Option<ReasonCode>,
    pub(crate) rest: VecDeque<Context>,
}

impl Shard {
    /// Returns `None` if the message goes on as without rules.
    #[inline]
    pub(crate) fn run_rules(&mut self, message: &Message, topic: &str, sender: Sender<'_>) -> Option<Box<Ruled>> {
        let active = self.ruling.active.as_ref()?;
        let is_of_bridge =
            || matches!(sender, Sender::Connected(slot) if self.sessions.at(slot).is_some_and(|it| it.is_bridge()));
        if !active.set.may_match(topic, is_of_bridge) && active.trials.is_empty() {
            return None;
        }
        self.run_matching(active.clone(), message, topic, sender)
    }

    #[inline(never)]
    pub(crate) fn run_matching(
        &mut self,
        active: Arc<Active>,
        message: &Message,
        topic: &str,
        sender: Sender<'_>,
    ) -> Option<Box<Ruled>> {
        let entry = if let Sender::Connected(slot) = sender { self.sessions.at(slot) } else { None };
        let (client, port) = match sender {
            Sender::Absent(client_id, identity) => (Some((client_id, identity)), None),
            _ => (
                entry.map(|entry| (&**entry.session.client_id(), &entry.identity)),
                entry.and_then(|entry| Some(entry.conn.as_ref()?.connected.peer().port())),
            ),
        };
        let username = |identity| entry.map_or(Principal::name(identity), |entry| entry.username());
        let publication = Publication {
            message,
            topic,
            id: Receipt::new(message.id, message.qos, 0).id,
            publisher: client.map(|(client_id, it)| Publisher { client_id, username: username(&it.principal) }),
            ip: client.map(|(_, identity)| identity.ip()),
            port,
            bridge: client.filter(|(_, it)| it.principal.is_bridge()).and_then(|(id, _)| id.strip_prefix("$bridge/")),
            at: wall_millis(),
            expires_in: message.seconds_left(self.turn.now),
            node: &self.shared.node,
        };
        let outcome = self.evaluate(&active, Input::Message(&publication), publication.at);
        if let Some(session) = entry.zip(sender.slot()).map(|(entry, slot)| entry.handle(slot))
            && self.ruling.charge((Some(session), self.turn.now), outcome.steps)
        {
            self.counters.inc(Metric::RulesDeferred);
            self.indexing.defer(session);
            self.flush_soon();
        }
        if matches!(sender, Sender::Absent(..)) && self.ruling.charge((None, self.turn.now), outcome.steps) {
            // One client can make many delayed messages due at once. The pause lasts about as long as the work.
            const STEPS_OF_MILLISECOND: u64 = 4000;
            let pause = 1 + outcome.steps as u64 / STEPS_OF_MILLISECOND;
            self.delayed.not_before = self.delayed.not_before.max(self.turn.now.after_millis(pause));
        }
        self.take_outcome(active, outcome)
    }

    /// Counts what the rules do, and has no other effect.
    pub(crate) fn evaluate(&self, active: &Active, input: Input<'_>, now: u64) -> Outcome {
        let decode = &self.shared.settings.decode;
        let limits = Limits {
            max_packet_size: decode.max_packet_size as usize,
            max_topic_len: decode.max_topic_len,
            max_topic_levels: decode.max_topic_levels,
        };
        let mut observe = |place: usize, verdict: Verdict<'_>| {
            let rule = active.set.rules()[place].id();
            self.counters.inc(Metric::RulesMatched);
            self.counters.add(Metric::RulesFailed, matches!(verdict, Verdict::Failed(_)).into());
            if active.stats[place].note(self.worker, verdict, input.topic(), now)
                && let Verdict::Failed(failure) = verdict
            {
                tracing::warn!(rule, error = %failure, "a rule has failed; `brokerctl rules show` lists further failures");
            }
            if self.watching.traces.are_on() {
                self.trace_rule(rule, input, verdict);
            }
        };
        let mut outcome = active.set.run(input, &self.shared.node, limits, &mut observe);
        outcome.steps += active.trials.iter().map(|trial| trial.run(input, limits, now)).sum::<usize>();
        outcome
    }

    #[cold]
    pub(crate) fn trace_rule(&self, rule: &str, input: Input<'_>, verdict: Verdict<'_>) {
        let (publisher, topic) = (input.publisher(), Some(input.topic()).filter(|topic| !topic.is_empty()));
        let (client, user) = (publisher.map(|it| it.client_id), publisher.and_then(|it| it.username));
        self.watching.traces.tell(&About { client, user, topic, ..About::default() }, "rule", |fields| {
            fields.text_if("topic", topic);
            fields.text("rule", rule);
            match verdict {
                Verdict::Passed { actions } => fields.text("result", format!("passed, with {actions} actions")),
                Verdict::NoResult => fields.text("result", "no result"),
                Verdict::Failed(failure) => fields.text("result", format!("failed: {failure}")),
            }
        });
    }

    pub(crate) fn take_outcome(&self, active: Arc<Active>, outcome: Outcome) -> Option<Box<Ruled>> {
        let Outcome { outputs, rejected_by, .. } = outcome;
        let is_rejected = rejected_by.is_some();
        if is_rejected {
            self.counters.inc(Metric::MessagesDropped);
            self.counters.inc(Metric::DroppedRejected);
        }
        (is_rejected || !outputs.is_empty()).then(|| Box::new(Ruled { active, outputs, is_rejected }))
    }

    /// Why an output cannot be kept. The publisher then gets this reason, and nobody gets anything.
    pub(crate) fn refusal_of_outputs(&mut self, ruled: &Ruled) -> Option<ReasonCode> {
        let reason = ruled.outputs.iter().find_map(|output| self.refusal_of(output))?;
        ruled.outputs.iter().for_each(|output| self.count_failed(&ruled.active, output.rule));
        Some(reason)
    }

    pub(crate) fn refusal_of(&mut self, Output { message, destination, .. }: &Output) -> Option<ReasonCode> {
        if *destination == Destination::Nowhere {
            return Some(ReasonCode::ImplementationSpecificError);
        }
        if message.qos == Qos::AtMostOnce {
            return None;
        }
        let trouble = self.store_trouble().or_else(|| self.cluster_trouble(message.topic()));
        let mut is_full = || match topic::is_delayed(message.topic()) {
            true => !self.shared.delayed.has_room(message.heap_size(), self.shared.settings.delayed),
            false => self.shared.index.has_full_queues() && self.is_refused(message.topic(), None),
        };
        trouble.or_else(|| is_full().then_some(ReasonCode::QuotaExceeded))
    }

    /// For an original at QoS 0, whose publisher cannot be refused.
    pub(crate) fn drop_refused_outputs(&mut self, ruled: &mut Ruled) {
        let Ruled { active, outputs, .. } = ruled;
        outputs.retain(|output| {
            self.refusal_of(output)
                .inspect(|reason| self.note_lost(active, output.rule, &output.message, *reason))
                .is_none()
        });
    }

    /// No publisher learns of this output, so it raises the rule's alarm.
    pub(crate) fn note_lost(&self, active: &Active, rule: usize, output: &Message, reason: ReasonCode) {
        self.count_failed(active, rule);
        active.stats[rule].note_error(
            &format_args!("an output was dropped: {}", reason.text()),
            output.topic(),
            wall_millis(),
        );
    }

    pub(crate) fn count_failed(&self, active: &Active, rule: usize) {
        self.counters.inc(Metric::RulesOutputsDropped);
        active.stats[rule].note_failed_action(self.worker);
    }

    /// A ticket for outputs that nobody waits for. Peers must confirm them all the same, so that they outlive a broken link.
    pub(crate) fn ticket_of_nobody(&mut self, ruled: &Ruled) -> Option<Ticket> {
        let is_needed = ruled.outputs.iter().any(|output| output.message.qos != Qos::AtMostOnce);
        is_needed.then(|| self.turn.wait(self.worker, Waiting::redispatched(None, 1)))
    }

    /// Routes the outputs of a rule that has rejected the original.
    pub(crate) fn route_outputs_alone(&mut self, mut ruled: Ruled, from: Option<u32>) {
        self.drop_refused_outputs(&mut ruled);
        let ticket = self.ticket_of_nobody(&ruled);
        self.route_with_outputs(ruled, from, ticket, |_, _| Routed::default());
    }

    /// Like [`Self::route`], for an original and its outputs. `route` routes the original with the function that it gets as
    /// the ticket. `ticket` must wait for one confirmation. It is settled when all receivers of all messages have confirmed.
    pub(crate) fn route_with_outputs(
        &mut self,
        ruled: Ruled,
        from: Option<u32>,
        ticket: Option<Ticket>,
        route: impl FnOnce(&mut Self, &mut dyn FnMut(&mut Self, u32) -> Option<Ticket>) -> Routed,
    ) -> Routed {
        self.turn.has_fed_full_peer = false;
        let mut share = |shard: &mut Self, count| ticket.inspect(|ticket| shard.turn.wait_for_more(*ticket, count));
        let mut routed = route(self, &mut share);
        let (is_in_outbox, under_pressure) = (routed.is_in_outbox, self.turn.under_pressure);
        for output in ruled.outputs {
            let Some((message, retained_at)) = self.prepare_output(&ruled.active, output) else { continue };
            // The original is not routed again after a crash, so its outputs belong into the same commit.
            let of_output = if is_in_outbox && message.qos != Qos::AtMostOnce {
                let ticket = share(self, 1);
                self.queue_stored(&message, retained_at, ticket)
            } else {
                // No Local does not apply, because the rule is the publisher.
                self.route(&message, message.topic(), retained_at, None, None, share)
            };
            routed.is_all_here &= of_output.is_all_here || message.qos == Qos::AtMostOnce;
            routed.ticket = routed.ticket.or(of_output.ticket);
        }
        self.turn.under_pressure = if self.is_congested() { from } else { under_pressure };
        let Some(ticket) = ticket else { return routed };
        if self.shared.store.is_some() {
            self.confirm_with_batch(Some(ticket));
        } else if routed.ticket.is_some() {
            self.shared.boxes.settled(self.worker, vec![(ticket.token, brokerd_base::router::Outcome::Done)]);
        } else {
            self.turn.give_up(ticket);
            return routed;
        }
        Routed { ticket: Some(ticket), ..routed }
    }

    pub(crate) fn is_congested(&self) -> bool {
        let boxes = &self.shared.boxes;
        self.outbox.is_full()
            || self.turn.has_fed_full_peer
            || (0..boxes.iter().len()).any(|it| boxes.is_full(it as u16))
    }

    /// Returns the message to route, and when it was retained.
    pub(crate) fn prepare_output(&mut self, active: &Active, output: Output) -> Option<(SharedMessage, u64)> {
        let Output { rule, destination, mut message, expires_in } = output;
        if destination == Destination::Nowhere {
            self.count_failed(active, rule);
            return None;
        }
        if destination == Destination::Console {
            if active.stats[rule].may_log(wall_millis()) {
                const MAX_BYTES: usize = 2048;
                let row = String::from_utf8_lossy(&message.payload()[..message.payload().len().min(MAX_BYTES)]);
                tracing::info!(rule = active.set.rules()[rule].id(), row = &*row, "a rule has a row");
            } else {
                active.stats[rule].note_failed_action(self.worker);
            }
            return None;
        }
        self.counters.inc(Metric::RulesOutputs);
        self.identify(&mut message);
        message.expires_at = expires_in.map(|seconds| self.turn.now.after_secs(seconds.into()));
        if topic::is_delayed(message.topic()) {
            let nobody = Identity::new(Principal::Anonymous, std::net::Ipv4Addr::UNSPECIFIED.into());
            let reason = self.delay(RULE.into(), nobody, &message);
            if reason.is_error() {
                self.note_lost(active, rule, &message, reason);
            }
            return None;
        }
        let message = Arc::new(message);
        let retained_at = if message.retain { self.retain(&message).unwrap_or(0) } else { 0 };
        Some((message, retained_at))
    }

    /// Stops at a refusal, or when the rules have used the steps of a turn.
    pub(crate) fn run_event_rules(&mut self, rest: VecDeque<Context>) -> EventBatch {
        self.begin_turn();
        let (mut piece, mut steps) = (EventBatch { rest, ..EventBatch::default() }, 0);
        while steps < MAX_STEPS
            && piece.refusal.is_none()
            && let Some(event) = piece.rest.pop_front()
        {
            let ruled = self.ruling.active.clone().and_then(|active| {
                let outcome = self.evaluate(&active, Input::Context(&event), wall_millis());
                steps += outcome.steps;
                self.take_outcome(active, outcome)
            });
            let Some(ruled) = ruled else {
                piece.confirmations.push(None);
                continue;
            };
            piece.refusal = self.refusal_of_outputs(&ruled);
            if piece.refusal.is_none() {
                let (told, confirmation) = oneshot::channel();
                let ticket = self
                    .turn
                    .wait(self.worker, Waiting::Published { told, remaining: 1, worst: router::Outcome::Done });
                let routed = self.route_with_outputs(*ruled, None, Some(ticket), |_, _| Routed::default());
                piece.confirmations.push(routed.ticket.map(|_| confirmation));
            }
        }
        piece
    }
}
