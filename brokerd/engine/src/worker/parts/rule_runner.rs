//! Runs the rules for a message or an event. All outputs are computed first, and have no effect until the worker routes
//! them.

use std::sync::Arc;

use brokerd_access::auth::{Identity, Principal};
use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::registry::ClientEvent;
use brokerd_base::router::derived_key;
use brokerd_base::rulebook::ActiveRules;
use brokerd_base::time::wall_millis;
use brokerd_base::trace::{EventContext, Traces};
use mqtt::{Message, Publisher, ReasonCode, Receipt, Time, codec};
use rules::{
    ClientScope, Context, Destination, Details, Event, Input, Limits, MessageEvent, Outcome, Output, Publication,
    Verdict,
};
use serde_json::{Value, json};
use sparkplug::Birth;

use crate::worker::parts::message_events::WaitingEvent;
use crate::worker::parts::presence::NODE_FAILED;
use crate::worker::sessions::table::{SessionHandle, Sessions, Slot};

/// Well below the step limit of a rule, so that two expensive messages never share a turn.
const MAX_STEPS_PER_TURN: usize = rules::MAX_STEPS / 4;
/// Stands for the client id in delayed messages of rules. No rule runs for them, because their chain is forgotten. No client
/// may have this id.
pub(crate) const RULE_CLIENT_ID: &str = rules::TOPIC_PREFIX;

pub(crate) struct RuleRunner {
    active: Option<Arc<ActiveRules>>,
    /// The last client, its turn, and the steps that it has used. A worker handles the packets of one read in a row.
    spent: Option<((Option<SessionHandle>, Time), usize)>,
    worker: u16,
    node: Arc<str>,
    counters: Arc<Counters>,
    traces: Arc<Traces>,
}

impl RuleRunner {
    pub(crate) const fn new(worker: u16, node: Arc<str>, counters: Arc<Counters>, traces: Arc<Traces>) -> Self {
        Self { active: None, spent: None, worker, node, counters, traces }
    }

    pub(crate) fn set_rules(&mut self, active: Option<Arc<ActiveRules>>) {
        self.active = active;
    }

    pub(crate) fn needs_client_events(&self) -> bool {
        self.active.as_ref().is_some_and(|active| active.has_events())
    }

    pub(crate) fn needs_births(&self) -> bool {
        self.active.as_ref().is_some_and(|active| active.needs_births())
    }

    pub(crate) fn needed_message_events(&self) -> Vec<MessageEvent> {
        self.active.as_ref().map(|active| active.message_events()).unwrap_or_default()
    }

    /// Returns whether the other packets of this client must wait for the next turn. `None` stands for all senders
    /// without a connection.
    pub(crate) fn spend_step_budget(&mut self, client: (Option<SessionHandle>, Time), steps: usize) -> bool {
        let steps = steps + self.spent.filter(|(last, _)| *last == client).map_or(0, |(_, steps)| steps);
        self.spent = (steps < MAX_STEPS_PER_TURN).then_some((client, steps));
        self.spent.is_none()
    }

    #[inline]
    pub(crate) fn may_match(&self, topic: &str, is_of_bridge: impl Fn() -> bool) -> bool {
        self.active
            .as_ref()
            .is_some_and(|active| active.set.may_match(topic, is_of_bridge) || !active.trials.is_empty())
    }

    /// Returns the result and the number of steps. Without a result, the rules do not affect the message.
    pub(crate) fn run(
        &self,
        sessions: &Sessions,
        (message, topic, birth): (&Message, &str, Option<&Birth>),
        sender: Sender<'_>,
        limits: &codec::Limits,
        now: Time,
    ) -> (Option<Box<RuleResult>>, usize) {
        let entry = if let Sender::Connected(slot) = sender { sessions.at(slot) } else { None };
        let (client, port) = match sender {
            Sender::Offline(client_id, identity) => (Some((client_id, identity)), None),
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
            expires_in: message.seconds_left(now),
            node: &self.node,
        };
        let scope = client.map(|(_, identity)| ScopeOf(identity));
        let mut details = details_of(scope.as_ref());
        details.birth = birth;
        self.evaluate(Input::Message(&publication), details, limits, publication.at)
    }

    pub(crate) fn run_message_event(
        &self,
        event: &WaitingEvent,
        limits: &codec::Limits,
    ) -> (Option<Box<RuleResult>>, usize) {
        let (client, mut empty) = (event.client.as_ref(), Message::default());
        empty.qos = event.qos;
        let message = event.message.as_deref().unwrap_or(&empty);
        let named = client.map(|it| Publisher { client_id: &it.id, username: it.username.as_deref() });
        let publication = Publication {
            message,
            topic: message.topic(),
            id: Receipt::new(message.id, message.qos, 0).id,
            publisher: named.or_else(|| message.publisher()),
            ip: client.map(|it| it.identity.ip()),
            port: client.and_then(|it| it.port),
            bridge: None,
            at: event.at,
            expires_in: None, // the row about an expired message must not expire with it
            node: &self.node,
        };
        let scope = client.map(|it| ScopeOf(&it.identity));
        let mut details = details_of(scope.as_ref());
        (details.event, details.reason, details.qos) = (Some(event.kind), event.reason, Some(event.qos));
        (details.lacks_message, details.salt) = (event.message.is_none(), platform::random());
        self.evaluate(Input::Message(&publication), details, limits, event.at)
    }

    /// Counts events that did not fit into their queue, for each rule that selects them.
    pub(crate) fn record_dropped_events(&self, kind: MessageEvent, count: usize) {
        let rules = self.active.iter().flat_map(|active| active.set.rules().iter().zip(&active.stats));
        for (_, stats) in rules.filter(|(rule, _)| rule.message_events().contains(&kind)) {
            stats.note_dropped_events(self.worker, count, wall_millis());
        }
    }

    pub(crate) fn run_event(&self, event: &Context, limits: &codec::Limits) -> (Option<Box<RuleResult>>, usize) {
        self.evaluate(Input::Context(event), Details::default(), limits, wall_millis())
    }

    /// See [`rules::RuleSet::retry`].
    pub(crate) fn rerun(
        &self,
        letter: &Message,
        bridge: &str,
        id: u128,
        limits: &codec::Limits,
    ) -> Result<RuleResult, String> {
        let active = self.active.clone().ok_or("this node has no rules")?;
        let outputs = active.set.retry(letter, bridge, id, rule_limits(limits))?;
        Ok(RuleResult { active, outputs, is_rejected: false, key: None })
    }

    /// Returns an output if it has to be routed. Console outputs go to the log.
    pub(crate) fn take_routable(&self, active: &ActiveRules, output: Output) -> Option<Output> {
        let (rule, payload) = (output.rule, output.message.payload());
        match output.destination {
            Destination::Nowhere => self.count_failed(active, rule),
            Destination::Console if active.stats[rule].may_log(wall_millis()) => {
                const MAX_BYTES: usize = 2048;
                let row = String::from_utf8_lossy(&payload[..payload.len().min(MAX_BYTES)]);
                tracing::info!(rule = active.set.rules()[rule].id(), row = &*row, "a rule has a row");
            }
            Destination::Console => active.stats[rule].note_failed_action(self.worker),
            _ => {
                self.counters.inc(Counter::RulesOutputs);
                return Some(output);
            }
        }
        None
    }

    /// Returns the result, and the number of steps.
    fn evaluate(
        &self,
        input: Input<'_>,
        details: Details<'_>,
        decode: &codec::Limits,
        now: u64,
    ) -> (Option<Box<RuleResult>>, usize) {
        let Some(active) = &self.active else { return (None, 0) };
        let limits = rule_limits(decode);
        let mut observe = |place: usize, verdict: Verdict<'_>| {
            let rule = active.set.rules()[place].id();
            self.counters.inc(Counter::RulesMatched);
            self.counters.add(Counter::RulesFailed, matches!(verdict, Verdict::Failed(_)).into());
            if active.stats[place].note(self.worker, verdict, input.topic(), now)
                && let Verdict::Failed(failure) = verdict
            {
                tracing::warn!(rule, error = %failure, "a rule has failed; `brokerctl rules show` lists further failures");
            }
            if self.traces.are_on() {
                self.trace_rule(rule, input, verdict);
            }
        };
        let Outcome { outputs, rejected_by, steps, .. } =
            active.set.run_with(input, details, &self.node, limits, &mut observe);
        let (steps, is_rejected) = (
            steps + active.trials.iter().map(|trial| trial.run_with(input, details, limits, now)).sum::<usize>(),
            rejected_by.is_some(),
        );
        if is_rejected {
            self.counters.inc(Counter::MessagesDropped);
            self.counters.inc(Counter::DroppedRejected);
        }
        let key = || input.publisher().map(|client| derived_key(client.client_id));
        (
            (is_rejected || !outputs.is_empty())
                .then(|| Box::new(RuleResult { active: active.clone(), outputs, is_rejected, key: key() })),
            steps,
        )
    }

    #[cold]
    fn trace_rule(&self, rule: &str, input: Input<'_>, verdict: Verdict<'_>) {
        let (publisher, topic) = (input.publisher(), Some(input.topic()).filter(|topic| !topic.is_empty()));
        let (client, user) = (publisher.map(|it| it.client_id), publisher.and_then(|it| it.username));
        self.traces.tell(&EventContext { client, user, topic, ..EventContext::default() }, "rule", |fields| {
            fields.text_if("topic", topic);
            fields.text("rule", rule);
            match verdict {
                Verdict::Passed { actions } => fields.text("result", format!("passed, with {actions} actions")),
                Verdict::NoResult => fields.text("result", "no result"),
                Verdict::Failed(failure) => fields.text("result", format!("failed: {failure}")),
            }
        });
    }

    /// Raises the rule's alarm for a dropped output, because no publisher learns of the loss.
    pub(crate) fn record_lost(&self, active: &ActiveRules, rule: usize, output: &Message, reason: ReasonCode) {
        self.count_failed(active, rule);
        active.stats[rule].note_error(
            &format_args!("an output was dropped: {}", reason.text()),
            output.topic(),
            wall_millis(),
        );
    }

    pub(crate) fn count_failed(&self, active: &ActiveRules, rule: usize) {
        self.counters.inc(Counter::RulesOutputsDropped);
        active.stats[rule].note_failed_action(self.worker);
    }
}

const fn rule_limits(decode: &codec::Limits) -> Limits {
    Limits {
        max_packet_size: decode.max_packet_size as usize,
        max_topic_len: decode.max_topic_len,
        max_topic_levels: decode.max_topic_levels,
    }
}

struct ScopeOf<'i>(&'i Identity);

impl ClientScope for ScopeOf<'_> {
    fn tenant(&self) -> Option<&str> {
        Some(self.0.tenant()).filter(|tenant| !tenant.is_empty())
    }

    fn mountpoint(&self) -> Option<&str> {
        self.0.mountpoint().map(|it| &**it)
    }

    fn attributes(&self) -> Vec<(&str, &str)> {
        self.0.attributes().collect()
    }
}

fn details_of<'s>(scope: Option<&'s ScopeOf<'_>>) -> Details<'s> {
    Details { scope: scope.map(|scope| scope as &dyn ClientScope), ..Details::default() }
}

/// The result of the rules for one message. No output is routed yet.
pub(crate) struct RuleResult {
    pub(crate) active: Arc<ActiveRules>,
    pub(crate) outputs: Vec<Output>,
    pub(crate) is_rejected: bool,
    /// With `hash_clientid`, the outputs go to the same member as the messages of their client.
    pub(crate) key: Option<u64>,
}

/// An event with the fields of EMQX. An event about subscriptions becomes one for each filter.
pub(crate) fn event_contexts(message: &Message, id: u128) -> Vec<Context> {
    let Some(event) = ClientEvent::from_json(message.payload()) else { return Vec::new() };
    let scope: Value =
        message.metadata().client_scope.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
    let Some(kind) = Event::ALL.into_iter().find(|kind| kind.name().rsplit('.').next() == Some(&event.event)) else {
        return Vec::new();
    };
    let address = event.address.parse::<std::net::SocketAddr>().ok();
    let (peerhost, details) = (address.map_or_else(|| event.address.clone(), |it| it.ip().to_string()), &event.details);
    let common = json!({
        "event": kind.name(), "clientid": event.client, "username": event.user, "timestamp": event.at, "node": event.node,
        "peername": event.address, "peerhost": peerhost, "client_attrs": {}, "connected_at": details.connected_at,
        "proto_ver": details.protocol, "proto_name": details.protocol.map(|it| if it == 3 { "MQIsdp" } else { "MQTT" }),
    });
    let own = match kind {
        Event::Connected => vec![json!({
            "keepalive": details.keepalive, "clean_start": details.clean_start, "expiry_interval": details.session_expiry,
            "is_bridge": details.is_bridge,
        })],
        Event::Disconnected => {
            let of_node = (event.reason.as_deref() == Some(NODE_FAILED)).then_some("node_down");
            let reason = of_node.or(details.cause.as_deref()).or(event.reason.as_deref());
            vec![json!({"disconnected_at": event.at, "reason": reason})]
        }
        Event::Subscribed | Event::Unsubscribed => {
            let own = |(at, filter)| json!({"topic": filter, "qos": details.qos.get::<usize>(at)});
            event.filters.iter().enumerate().map(own).collect()
        }
    };
    let context = |(own, number): (Value, u128)| {
        let fields = [&common, &scope, &own]
            .into_iter()
            .filter_map(Value::as_object)
            .flatten()
            .filter(|(_, value)| !value.is_null());
        let fields = fields.map(|(name, value)| (name.clone(), value.clone())).collect();
        Context { fields, payload: None, seed: id ^ number << 96 }
    };
    own.into_iter().zip(0..).map(context).collect()
}

/// The publisher of a message.
#[derive(Clone, Copy)]
pub(crate) enum Sender<'s> {
    Connected(Slot),
    /// The client of a will or a delayed message.
    Offline(&'s str, &'s Identity),
    Operator,
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn client_is_deferred_after_step_budget() {
        let mut runner =
            RuleRunner::new(0, "n1".into(), brokerd_base::metrics::Metrics::default().block(), Arc::default());
        let (pump, half) = (Some(SessionHandle { slot: Slot(0), incarnation: 1 }), MAX_STEPS_PER_TURN / 2);
        let turns = [(pump, 1), (pump, 1), (pump, 1), (pump, 2), (None, 2), (None, 2)];
        assert_eq!(
            turns.map(|(client, now)| runner.spend_step_budget((client, Time(now)), half)),
            [false, true, false, false, false, true]
        );
    }

    #[test]
    fn rule_has_outputs_only_for_matching_messages() {
        let (rulebook, counters) =
            (brokerd_base::rulebook::Rulebook::new(1), brokerd_base::metrics::Metrics::default().block());
        let config = crate::worker::parts::testing::config(
            r#"[rules.copy]
            sql = 'SELECT * FROM "in/#"'
            actions = [{ function = "republish", args = { topic = "out" } }]"#,
        );
        rulebook.configure(&config);
        let mut runner = RuleRunner::new(0, "n1".into(), counters.clone(), Arc::default());
        assert!(!runner.may_match("in/1", || false));
        runner.set_rules(rulebook.active());
        assert!(!runner.needs_client_events() && runner.needed_message_events().is_empty());
        assert!(runner.may_match("in/1", || false) && !runner.may_match("other", || false));
        let limits = crate::worker::settings::settings(&config, Arc::default()).decode;
        let message = Message::new("in/1", &[], b"x");
        let (ruled, steps) =
            runner.run(&Sessions::default(), (&message, "in/1", None), Sender::Operator, &limits, Time(0));
        let topics: Vec<_> = ruled.unwrap().outputs.iter().map(|output| output.message.topic().to_owned()).collect();
        assert_eq!((topics, steps > 0, counters.get(Counter::RulesMatched)), (vec!["out".to_owned()], true, 1));
    }
}
