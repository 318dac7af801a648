//! A compiled rule: from one input to its outputs.

use std::sync::Arc;

use mqtt::codec::put_user_property;
use mqtt::{Message, Metadata, Qos};

use crate::action::{Action, Republished, check_topic, unknown_bridge};
use crate::budget::{Budget, Limits, STEPS_PER_FAILURE, STEPS_PER_OUTPUT};
use crate::definition::Definition;
use crate::details::Details;
use crate::error::{CompileError, Failure, Result, excerpt};
use crate::evaluate::Evaluation;
use crate::input::{Fields, Input};
use crate::query::Query;
use crate::sink::{SinkKind, Sinks, TOPIC_PREFIX};
use crate::source::{MessageEvent, Source};
use crate::template::Scope;
use crate::value::Entry;
use crate::{json, parser};

const MAX_ID_LEN: usize = 64;
const MAX_ACTIONS: usize = 16;
const MAX_EXAMPLES: usize = 32;
/// Measured on the definition as JSON, which all nodes store.
const MAX_DEFINITION_SIZE: usize = 64 << 10;

#[derive(Debug)]
pub struct Rule {
    definition: Definition,
    pub(crate) query: Query,
    actions: Vec<Action>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// The node cannot make the output, and must not acknowledge the original.
    Nowhere,
    /// The subscribers of its topic. `is_direct` says that no rule runs for it.
    Subscribers { is_direct: bool },
    /// The queue of this bridge, which subscribes to its topic.
    Bridge(Arc<str>),
    /// The log. The payload is the row.
    Console,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// The position of its rule in the set.
    pub rule: usize,
    pub destination: Destination,
    pub message: Message,
    /// In seconds.
    pub expires_in: Option<u32>,
}

impl Output {
    /// Makes the node refuse the original.
    pub(crate) fn unavailable(rule: usize) -> Self {
        Self::new(rule, Destination::Nowhere, Message::new(TOPIC_PREFIX, &[], &[]))
    }

    const fn new(rule: usize, destination: Destination, message: Message) -> Self {
        Self { rule, destination, message, expires_in: None }
    }
}

/// The result of one run of a rule.
#[derive(Default)]
pub(crate) struct RunResult {
    pub(crate) outputs: Vec<Output>,
    pub(crate) rows: usize,
    /// The first failure. Other rows and actions still produce their outputs.
    pub(crate) failure: Option<Failure>,
    pub(crate) failed_actions: usize,
    /// The bridges that lack an output because of a failure.
    pub(crate) failed_bridges: Vec<Arc<str>>,
}

impl RunResult {
    fn record_failed_bridges<'a>(&mut self, actions: impl IntoIterator<Item = &'a Action>) {
        for action in actions {
            if let Action::Bridge(name, _) = action
                && !self.failed_bridges.contains(name)
            {
                self.failed_bridges.push(name.clone());
            }
        }
    }

    /// Records a failure. Returns an error if the budget is used up.
    fn record_failure(&mut self, failure: Failure, budget: &mut Budget) -> Result<()> {
        if budget.is_exceeded() {
            return Err(failure);
        }
        self.failure.get_or_insert(failure);
        budget.step(STEPS_PER_FAILURE)
    }
}

impl Rule {
    /// # Errors
    /// The first error in the definition.
    pub fn compile(definition: Definition, sinks: &Sinks) -> Result<Self, CompileError> {
        check_sizes(&definition)?;
        let query = parser::parse(&definition.sql).map_err(|why| CompileError::new("sql", why))?;
        for source in &query.sources {
            if let Source::Bridge(name) = source {
                let kind = sinks.get(name).ok_or_else(|| CompileError::new("sql", unknown_bridge(name, sinks)))?.kind;
                if kind != SinkKind::Mqtt {
                    return Err(CompileError::new("sql", format!("`{name}` fetches no messages: name an MQTT bridge")));
                }
            }
        }
        let parse = |(action, number): (_, usize)| {
            Action::parse(action, &query, sinks)
                .map_err(|why| CompileError::new("actions", format!("action {number}: {why}")))
        };
        let actions = definition.actions.iter().zip(1..).map(parse).collect::<Result<_, _>>()?;
        if let Some(topic) = &definition.on_error {
            check_topic(topic, topic, &Limits::default())
                .map_err(|why| CompileError::new("on_error", why.to_string()))?;
            if topic.contains("${") || mqtt::topic::is_delayed(topic) {
                return Err(CompileError::new("on_error", "is delayed or has a placeholder: write a fixed topic"));
            }
        }
        let rule = Self { definition, query, actions };
        if rule.rejects() && (rule.has_events() || !rule.message_events().is_empty()) {
            return Err(CompileError::new("actions", "an event cannot be rejected: remove `reject`, or the events"));
        }
        rule.check_examples().map(|()| rule)
    }

    /// A placeholder for a rule whose actions this node cannot perform. `None` if the SQL is invalid too.
    #[must_use]
    pub fn without_actions(definition: Definition) -> Option<Self> {
        let query = parser::parse(&definition.sql).ok()?;
        let mut parsed = definition.actions.iter().filter_map(|it| Action::parse(it, &query, &Sinks::new()).ok());
        let actions = [Action::Unavailable].into_iter().chain(parsed.find(|it| matches!(it, Action::Reject))).collect();
        Some(Self { definition, query, actions })
    }

    #[must_use]
    pub const fn definition(&self) -> &Definition {
        &self.definition
    }

    #[must_use]
    pub fn id(&self) -> &str {
        &self.definition.id
    }

    /// All sources but [`Self::message_events`].
    #[must_use]
    pub fn sources(&self) -> &[Source] {
        &self.query.sources
    }

    #[must_use]
    pub fn message_events(&self) -> &[MessageEvent] {
        &self.query.message_events
    }

    /// Whether it has events about clients as a source.
    #[must_use]
    pub fn has_events(&self) -> bool {
        self.sources().iter().any(|source| matches!(source, Source::Event(_)))
    }

    /// Whether it uses [`Details::birth`].
    #[must_use]
    pub const fn needs_births(&self) -> bool {
        self.query.needs_births
    }

    /// Whether a message is refused if this rule has a row for it, or fails.
    #[must_use]
    pub fn rejects(&self) -> bool {
        self.actions.iter().any(|action| matches!(action, Action::Reject))
    }

    pub(crate) fn sends_to(&self, bridge: &str) -> bool {
        self.actions.iter().any(|action| matches!(action, Action::Bridge(name, _) if **name == *bridge))
    }

    /// Whether FROM names the input.
    #[must_use]
    pub fn matches(&self, input: Input<'_>) -> bool {
        self.matches_with(input, Details::default())
    }

    /// Like [`Self::matches`], for an input with details.
    #[must_use]
    pub fn matches_with(&self, input: Input<'_>, details: Details<'_>) -> bool {
        if let Some(event) = input.message_event(details) {
            return self.message_events().contains(&event);
        }
        self.sources().iter().any(|source| match source {
            Source::Topic(filter) => input.event().is_none() && mqtt::topic::matches(filter, input.topic()),
            Source::Bridge(name) => input.bridge() == Some(name),
            Source::Event(event) => input.event() == Some(*event),
        })
    }

    /// A rule that cannot decide refuses too. Otherwise, a client could pass it with a payload that makes it fail.
    pub(crate) fn refuses(&self, made: &RunResult) -> bool {
        (made.rows > 0 || made.failure.is_some()) && self.rejects()
    }

    /// `show` gets each row, and `reasons` the tests that were false.
    pub(crate) fn run<'a>(
        &'a self,
        place: usize,
        fields: &Fields<'a>,
        budget: &mut Budget,
        reasons: Option<&mut Vec<String>>,
        show: &mut dyn FnMut(&[Entry<'a>]) -> Result<()>,
    ) -> RunResult {
        let mut made = RunResult::default();
        let ended = Evaluation::new(&self.query, fields, budget, reasons).rows(|row, budget| {
            let row = match row.and_then(|row| show(&row).map(|()| row)) {
                Ok(row) => row,
                Err(failure) => {
                    made.record_failed_bridges(&self.actions);
                    return made.record_failure(failure, budget);
                }
            };
            made.rows += 1;
            let scope = Scope { row: &row, aliases: &self.query.aliases, fields };
            for action in self.actions.iter().filter(|action| !matches!(action, Action::Reject)) {
                match run_action(action, place, self.has_loop(), &scope, budget).and_then(|it| check_output(it, budget))
                {
                    Ok(output) => made.outputs.push(output),
                    Err(failure) => {
                        made.failed_actions += 1;
                        made.record_failed_bridges([action]);
                        made.record_failure(failure, budget)?;
                    }
                }
            }
            Ok(())
        });
        if ended.is_err() {
            made.record_failed_bridges(&self.actions);
        }
        let failure = match ended {
            Ok(()) => made.failure.take(),
            Err(failure) if made.rows > 1 => Some(failure.context(format_args!("stopped at row {}", made.rows))),
            Err(failure) => Some(failure),
        };
        RunResult { failure: failure.map(|it| it.with_actions(made.outputs.len(), made.failed_actions)), ..made }
    }

    /// The original for `on_error`, with the reason if that fits. An event becomes JSON.
    pub(crate) fn error_output(
        &self,
        place: usize,
        input: Input<'_>,
        failure: &Failure,
        limits: Limits,
    ) -> Option<Output> {
        let topic = self.definition.on_error.as_ref()?;
        let original = input.message().map(|message| message.properties());
        let mut properties = original.unwrap_or_default().to_vec();
        for (name, value) in [("rule", self.id()), ("topic", input.topic()), ("error", &failure.to_string())] {
            put_user_property(&mut properties, &format!("brokerd-{name}"), value);
        }
        let mut message = match (input.payload(), input) {
            (None, Input::Context(event)) => Message::new(topic, &properties, &serde_json::to_vec(&event.fields).ok()?),
            (payload, _) => Message::new(topic, &properties, payload.unwrap_or_default()),
        };
        if !fits_packet_size(&message, limits) {
            message = Message::new(topic, &[], message.payload());
        }
        message.qos = input.qos();
        Some(Output::new(place, Destination::Subscribers { is_direct: true }, message))
    }
}

fn fits_packet_size(message: &Message, limits: Limits) -> bool {
    message.properties().len() + message.payload().len() <= limits.max_packet_size
}

fn check_output(output: Output, budget: &mut Budget) -> Result<Output> {
    budget.step(STEPS_PER_OUTPUT)?;
    budget.charge_scan(output.message.topic_bytes().len())?;
    // The row for a bridge has metadata beside the payload, and is never a packet for a client. The budget limits it.
    if matches!(output.destination, Destination::Subscribers { .. })
        && !fits_packet_size(&output.message, budget.limits)
    {
        return Err(Failure::new("an output is larger than mqtt.max_packet_size"));
    }
    Ok(output)
}

fn run_action(
    action: &Action,
    rule: usize,
    is_in_loop: bool,
    scope: &Scope<'_, '_>,
    budget: &mut Budget,
) -> Result<Output> {
    match action {
        Action::Republish(republish) => {
            let Republished { message, expires_in, is_direct } =
                republish.build(scope, budget).map_err(|it| it.context("republish"))?;
            Ok(Output { rule, destination: Destination::Subscribers { is_direct }, message, expires_in })
        }
        Action::Bridge(name, shape) => {
            let input = scope.fields.input;
            let (properties, payload) =
                shape.encode(scope, is_in_loop, budget).map_err(|it| it.context(format_args!("bridge {name}")))?;
            // A bridge keeps the order of each topic, so all events of a client have the same one.
            let topic = match input.publisher().filter(|_| input.is_any_event(scope.fields.details)) {
                Some(client) => [TOPIC_PREFIX, name, "/", &client.client_id.replace(['+', '#'], "_")].concat(),
                None => [TOPIC_PREFIX, name, "/", input.topic()].concat(),
            };
            budget.allocate(topic.len())?;
            if !mqtt::topic::valid_name(&topic) {
                return Err(Failure::new("the topic is too long for the queue of a bridge"));
            }
            let mut message = Message::from_parts(&topic, Metadata::of(input.publisher(), ""), &properties, &payload);
            message.qos = Qos::AtLeastOnce;
            let expires_in = if let Input::Message(original) = input { original.expires_in } else { None };
            Ok(Output { rule, destination: Destination::Bridge(name.clone()), message, expires_in })
        }
        Action::Unavailable => Ok(Output::unavailable(rule)),
        Action::Console | Action::Reject => {
            let mut row = Vec::new();
            json::write_object(scope.row, &mut row, budget)?;
            Ok(Output::new(rule, Destination::Console, Message::new("", &[], &row)))
        }
    }
}

fn check_sizes(definition: &Definition) -> Result<(), CompileError> {
    let is_of_id = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    if !(1..=MAX_ID_LEN).contains(&definition.id.len()) || !definition.id.bytes().all(is_of_id) {
        let why =
            format!("`{}` is invalid: write 1 to {MAX_ID_LEN} characters of A-Z a-z 0-9 _ -", excerpt(&definition.id));
        return Err(CompileError::new("id", why));
    }
    let sizes = [
        ("actions", definition.actions.len(), MAX_ACTIONS, "actions"),
        ("examples", definition.examples.len(), MAX_EXAMPLES, "examples"),
        (
            "sql",
            serde_json::to_vec(definition).map_or(0, |json| json.len()),
            MAX_DEFINITION_SIZE,
            "bytes in all its keys",
        ),
    ];
    match sizes.into_iter().find(|(_, size, most, _)| size > most) {
        Some((key, size, most, unit)) => {
            Err(CompileError::new(key, format!("the rule has {size} {unit}, but at most {most} are allowed: split it")))
        }
        None => Ok(()),
    }
}
