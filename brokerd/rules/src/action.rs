//! Parses the actions of a rule, and builds their messages.

use std::sync::Arc;

use mqtt::codec::{self, put_user_property};
use mqtt::{Message, Qos, topic};
use serde_json::{Map, Value as Json};

use crate::budget::{Budget, Limits};
use crate::error::{Failure, Result, excerpt, suggestion};
use crate::json;
use crate::query::Query;
use crate::scanner::ParseResult;
use crate::sink::{Shape, SinkKind, Sinks};
use crate::template::{OutputKind, Scope, Template};
use crate::value::{Value, utf8};

const SYNTAX_HINT: &str = "write \"TYPE:NAME\" for a bridge, or the function republish, console or reject";
const ARGUMENTS: [&str; 7] =
    ["topic", "payload", "qos", "retain", "user_properties", "mqtt_properties", "direct_dispatch"];
const PROPERTIES: [(&str, u8); 5] = [
    ("Payload-Format-Indicator", PAYLOAD_FORMAT),
    ("Message-Expiry-Interval", MESSAGE_EXPIRY),
    ("Content-Type", 0x03),
    ("Response-Topic", 0x08),
    ("Correlation-Data", 0x09),
];
const PAYLOAD_FORMAT: u8 = 0x01;
const MESSAGE_EXPIRY: u8 = 0x02;
/// Rules must not publish under these first levels.
const RESERVED_ROOTS: [&str; 7] = ["$SYS", "$presence", "$rule", "$events", "$share", "$queue", "$exclusive"];

#[derive(Debug)]
pub(crate) enum Action {
    Republish(Box<Republish>),
    Bridge(Arc<str>, Arc<Shape>),
    Console,
    Reject,
    /// Replaces an action that this node cannot perform.
    Unavailable,
}

#[derive(Debug)]
pub(crate) struct Republish {
    topic: Template,
    payload: Option<Template>,
    qos: Option<Template>,
    retain: Option<Template>,
    direct_dispatch: Option<Template>,
    user_properties: Option<Template>,
    properties: Vec<(u8, Template)>,
}

/// A message of `republish`.
pub(crate) struct Republished {
    pub(crate) message: Message,
    pub(crate) expires_in: Option<u32>,
    /// Whether the message bypasses all rules (`direct_dispatch`).
    pub(crate) is_direct: bool,
}

impl Action {
    pub(crate) fn parse(action: &Json, query: &Query, sinks: &Sinks) -> ParseResult<Self> {
        let (function, arguments) = match action {
            Json::String(text) => (text, None),
            Json::Object(fields) => {
                if let Some(other) = fields.keys().find(|key| !matches!(key.as_str(), "function" | "args")) {
                    return Err(format!("has the key `{}`: move it into `args`", excerpt(other)));
                }
                let Some(Json::String(function)) = fields.get("function") else {
                    return Err(format!("has no function: {SYNTAX_HINT}"));
                };
                (function, fields.get("args").and_then(Json::as_object))
            }
            _ => return Err(format!("is neither a text nor a table: {SYNTAX_HINT}")),
        };
        match function.split_once(':') {
            None if function == "republish" => {
                Republish::parse(arguments.unwrap_or(&Map::new()), query).map(|it| Self::Republish(Box::new(it)))
            }
            None if function == "console" => Ok(Self::Console),
            None if function == "reject" => Ok(Self::Reject),
            None => Err(format!("`{}` is no action: {SYNTAX_HINT}", excerpt(function))),
            Some((kind, name)) => Self::parse_bridge(kind, name, query, sinks),
        }
    }

    fn parse_bridge(kind: &str, name: &str, query: &Query, sinks: &Sinks) -> ParseResult<Self> {
        let sink = sinks.get(name).ok_or_else(|| unknown_bridge(name, sinks))?;
        if sink.kind == SinkKind::Mqtt {
            return Err(format!("`{name}` is a bridge to an MQTT broker: republish to a topic that it sends"));
        }
        if SinkKind::named(kind) != Some(sink.kind) {
            return Err(format!(
                "`{name}` is not of the type `{}`: write \"{}:{name}\"",
                excerpt(kind),
                sink.kind.word()
            ));
        }
        sink.shape.check_names(Some(query)).map_err(|mistake| format!("bridges.{name}.{mistake}"))?;
        Ok(Self::Bridge(name.into(), sink.shape.clone()))
    }
}

pub(crate) fn unknown_bridge(name: &str, sinks: &Sinks) -> String {
    let remedy = suggestion(name, sinks.keys().map(String::as_str), "add it with `brokerctl bridges add`");
    format!("there is no bridge `{}`: {remedy}", excerpt(name))
}

/// Numbers and booleans are read as their text. An empty text stands for the default, as in EMQX.
fn template(arguments: &Map<String, Json>, name: &str, purpose: OutputKind) -> ParseResult<Option<Template>> {
    let text = match arguments.get(name) {
        None | Some(Json::Null) => return Ok(None),
        Some(Json::String(text)) if text.is_empty() && name == "payload" => "${.}".to_owned(),
        Some(Json::String(text)) if text.is_empty() => return Ok(None),
        Some(Json::String(text)) => text.clone(),
        Some(other @ (Json::Bool(_) | Json::Number(_))) => other.to_string(),
        Some(_) => return Err(format!("{name} is a list or a table: write a text")),
    };
    Template::parse(&text, purpose).map(Some).map_err(|why| format!("{name}: {why}"))
}

impl Republish {
    fn parse(arguments: &Map<String, Json>, query: &Query) -> ParseResult<Self> {
        let unknown =
            |given: &Map<String, Json>, known: &[&str]| match given.keys().find(|it| !known.contains(&it.as_str())) {
                Some(key) => Err(format!("`{}` is unknown: write one of {}", excerpt(key), known.join(", "))),
                None => Ok(()),
            };
        let given = arguments.get("mqtt_properties").and_then(Json::as_object).cloned().unwrap_or_default();
        unknown(arguments, &ARGUMENTS).and_then(|()| unknown(&given, &PROPERTIES.map(|(name, _)| name)))?;
        let mut properties = Vec::new();
        for (name, identifier) in PROPERTIES {
            properties.extend(template(&given, name, OutputKind::Body)?.map(|template| (identifier, template)));
        }
        let value = |name| template(arguments, name, OutputKind::Body);
        let no_topic = || "republish has no topic: add args = { topic = \"TOPIC\" }".to_owned();
        let republish = Self {
            topic: template(arguments, "topic", OutputKind::Topic)?.ok_or_else(no_topic)?,
            payload: value("payload")?,
            qos: value("qos")?,
            retain: value("retain")?,
            direct_dispatch: value("direct_dispatch")?,
            user_properties: value("user_properties")?,
            properties,
        };
        republish.check(query).map(|()| republish)
    }

    fn check(&self, query: &Query) -> ParseResult<()> {
        self.topic.check_names(Some(query)).map_err(|why| format!("topic: {why}"))?;
        self.payload.iter().try_for_each(|it| it.check_names(Some(query))).map_err(|why| format!("payload: {why}"))?;
        let example = self.topic.example();
        check_topic(&example, self.topic.prefix(), &Limits::default()).map_err(|why| format!("topic: {why}"))?;
        let flags = &["true", "false"][..];
        for (name, template, allowed) in [
            ("qos", &self.qos, &["0", "1", "2"][..]),
            ("retain", &self.retain, flags),
            ("direct_dispatch", &self.direct_dispatch, flags),
        ] {
            if template
                .as_ref()
                .is_some_and(|it| !(it.is_single_placeholder() || it.is_constant() && allowed.contains(&it.prefix())))
            {
                return Err(format!("{name} is invalid: write {}, or one placeholder", allowed.join(", ")));
            }
        }
        Ok(())
    }

    pub(crate) fn build(&self, scope: &Scope<'_, '_>, budget: &mut Budget) -> Result<Republished> {
        let topic = self.topic.render(scope, budget).map_err(|failure| failure.context("topic"))?;
        let topic = utf8(&topic)?;
        check_topic(topic, self.topic.prefix(), &budget.limits).map_err(|failure| failure.context("topic"))?;
        let mut payload = Vec::new();
        match (&self.payload, scope.payload(budget)?) {
            (Some(template), _) => payload = template.render(scope, budget).map_err(|it| it.context("payload"))?,
            (None, Value::Missing) => json::write_object(scope.row, &mut payload, budget)?,
            (None, original) => json::write_text_or_json(&original, &mut payload, budget)?,
        }
        let (mut properties, expires_in) = self.properties(scope, budget)?;
        scope.fields.inherit_loop_markers(&payload, &mut properties, budget)?;
        let mut message = Message::new(topic, &properties, &payload);
        let mut word = |template: &Option<Template>| render_text(template.as_ref(), scope, budget);
        message.qos = match word(&self.qos)?.as_deref() {
            None => scope.fields.qos(),
            Some([digit @ b'0'..=b'2']) => Qos::from_bits(digit - b'0').unwrap_or_default(),
            Some(_) => return Err(Failure::new("qos is not 0, 1 or 2")),
        };
        let mut flag = |template, name: &str| match word(template)?.as_deref() {
            None | Some(b"false" | b"0") => Ok(false),
            Some(b"true" | b"1") => Ok(true),
            Some(_) => Err(Failure::new(format!("{name} is neither true nor false"))),
        };
        message.retain = flag(&self.retain, "retain")?;
        Ok(Republished { message, expires_in, is_direct: flag(&self.direct_dispatch, "direct_dispatch")? })
    }

    /// Properties whose value is missing are left out.
    fn properties(&self, scope: &Scope<'_, '_>, budget: &mut Budget) -> Result<(Vec<u8>, Option<u32>)> {
        let (mut out, mut expires_in) = (Vec::new(), None);
        let wrong = || Failure::new("mqtt_properties or user_properties has a value that MQTT does not allow");
        for (identifier, template) in &self.properties {
            let Some(text) = render_text(Some(template), scope, budget)? else { continue };
            match *identifier {
                PAYLOAD_FORMAT => out.extend([PAYLOAD_FORMAT, utf8(&text)?.parse().map_err(|_| wrong())?]),
                MESSAGE_EXPIRY => expires_in = Some(utf8(&text)?.parse().map_err(|_| wrong())?),
                identifier => put_binary(&mut out, identifier, &text)?,
            }
        }
        let user = self.user_properties.as_ref().map(|it| it.value(scope, budget)).transpose()?.unwrap_or_default();
        for (name, value) in crate::value::entries_of(&user, budget)? {
            let mut text = Vec::new();
            json::write_text_or_json(&value, &mut text, budget)?;
            budget.step(1)?;
            budget.allocate(name.len())?;
            if name.len().max(text.len()) > u16::MAX.into() {
                return Err(wrong());
            }
            put_user_property(&mut out, utf8(&name)?, utf8(&text)?);
        }
        if codec::check_forwardable(&out) { Ok((out, expires_in)) } else { Err(wrong()) }
    }
}

fn render_text(template: Option<&Template>, scope: &Scope<'_, '_>, budget: &mut Budget) -> Result<Option<Vec<u8>>> {
    let value = template.map(|template| template.value(scope, budget)).transpose()?.filter(|it| !it.is_missing());
    let mut text = Vec::new();
    value.map(|value| json::write_text_or_json(&value, &mut text, budget).map(|()| text)).transpose()
}

pub(crate) fn put_binary(out: &mut Vec<u8>, identifier: u8, bytes: &[u8]) -> Result<()> {
    let length = u16::try_from(bytes.len()).map_err(|_| Failure::new("a property has more than 65535 bytes"))?;
    out.extend([&[identifier][..], &length.to_be_bytes(), bytes].concat());
    Ok(())
}

/// `fixed` is the literal prefix of the topic, before any placeholder.
pub(crate) fn check_topic(name: &str, fixed: &str, limits: &Limits) -> Result<()> {
    if !topic::valid_name(name) || name.chars().any(char::is_control) {
        return Err(Failure::new("it is empty, or has a wildcard or a control character: write a topic name"));
    }
    if name.len() > limits.max_topic_len || topic::levels(name) > limits.max_topic_levels {
        return Err(Failure::new("it exceeds mqtt.max_topic_len or mqtt.max_topic_levels: shorten it"));
    }
    if !name.starts_with('$') {
        return Ok(());
    }
    let first = name.split('/').next().unwrap_or_default();
    if fixed.len() <= first.len() && fixed != name {
        return Err(Failure::new("a placeholder is in a first level that begins with `$`: write that level out"));
    }
    if RESERVED_ROOTS.contains(&first) {
        return Err(Failure::new(format!("no rule may publish under {first}: choose another topic")));
    }
    match topic::parse_delayed(name) {
        None if first == "$delayed" => Err(Failure::new("it is no delayed topic: write $delayed/SECONDS/TOPIC")),
        Some((_, inner)) if inner.starts_with('$') => Err(Failure::new("a delayed topic begins with `$`: remove that")),
        _ => Ok(()),
    }
}
