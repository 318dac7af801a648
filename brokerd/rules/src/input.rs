//! What a rule sees: the fields of a message or an event.

use std::cell::OnceCell;
use std::net::IpAddr;

use mqtt::codec::{Property, properties};
use mqtt::{Message, Publisher, Qos};

use crate::budget::Budget;
use crate::details::Details;
use crate::error::{Failure, Result};
use crate::json::{self, ParseError};
use crate::payload::{Payload, ShallowJson};
use crate::source::{Event, MessageEvent};
use crate::value::{Entry, Text, Value, find};

/// The fields of `*` for a message.
const MESSAGE_FIELDS: [&str; 15] = [
    "id",
    "clientid",
    "username",
    "peerhost",
    "peername",
    "topic",
    "qos",
    "flags",
    "payload",
    "pub_props",
    "client_attrs",
    "timestamp",
    "publish_received_at",
    "node",
    "event",
];
/// Further fields of a message that a bridge has fetched.
const BRIDGE_FIELDS: [&str; 3] = ["retain", "dup", "message_received_at"];
/// `*` has them only for a client that has them.
const SCOPE_FIELDS: [&str; 2] = ["tenant", "mountpoint"];
/// The publisher, in an event about a delivery.
const SENDER_FIELDS: [&str; 2] = ["from_clientid", "from_username"];
const EVENT_FIELDS: [&str; 9] = [
    "proto_name",
    "proto_ver",
    "connected_at",
    "disconnected_at",
    "reason",
    "keepalive",
    "clean_start",
    "expiry_interval",
    "is_bridge",
];

/// The error message for a field that only EMQX has.
pub(crate) fn emqx_only_field(name: &str) -> Option<String> {
    let names = ["sockname", "receive_maximum", "metadata", "headers"];
    let is_of_emqx = names.contains(&name)
        || matches!(name.strip_suffix("_props"), Some("conn" | "disconn" | "sub" | "unsub" | "puback"));
    is_of_emqx.then(|| format!("brokerd lacks the field `{name}` of EMQX: remove it, or select a fixed text AS {name}"))
}

pub(crate) fn field_names() -> impl Iterator<Item = &'static str> {
    MESSAGE_FIELDS.into_iter().chain(BRIDGE_FIELDS).chain(EVENT_FIELDS).chain(SCOPE_FIELDS).chain(SENDER_FIELDS)
}

/// A message and its publisher.
#[derive(Clone, Copy, Debug)]
pub struct Publication<'a> {
    pub message: &'a Message,
    /// The topic of `message`.
    pub topic: &'a str,
    /// Unique for each publication.
    pub id: u128,
    /// `None` for a message of an operator.
    pub publisher: Option<Publisher<'a>>,
    pub ip: Option<IpAddr>,
    pub port: Option<u16>,
    /// The MQTT bridge that has fetched the message.
    pub bridge: Option<&'a str>,
    /// In milliseconds since 1970.
    pub at: u64,
    /// The seconds until the message expires.
    pub expires_in: Option<u32>,
    pub node: &'a str,
}

/// The fields of an event, or of a sample message for a test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    pub fields: serde_json::Map<String, serde_json::Value>,
    /// Replaces the field `payload`, which cannot be binary.
    pub payload: Option<Vec<u8>>,
    /// Unique for each event. Random values are derived from it.
    pub seed: u128,
}

impl Context {
    /// Adds example values for the missing fields. The field `event` says what happened, by default a publication.
    #[must_use]
    pub fn with_defaults(mut self, now: u64) -> Self {
        use serde_json::json;
        let event = Input::Context(&self).event();
        let common = json!({
            "clientid": "client-1", "username": "user-1", "peerhost": "127.0.0.1", "peername": "127.0.0.1:50000",
            "client_attrs": {}, "timestamp": now, "node": "node-1",
        });
        let own = match event {
            None => json!({
                "event": "message.publish", "id": format!("{:032X}", self.seed), "topic": "t/a", "qos": 1, "payload": "",
                "flags": {"dup": false, "retain": false}, "pub_props": {"User-Property": {}},
            }),
            Some(Event::Connected) => json!({
                "keepalive": 60, "clean_start": true, "is_bridge": false, "expiry_interval": 0,
            }),
            Some(Event::Disconnected) => json!({"disconnected_at": now, "reason": "normal"}),
            Some(Event::Subscribed | Event::Unsubscribed) => json!({"topic": "t/a", "qos": 1}),
        };
        let of_event = event.map(|_| json!({"proto_name": "MQTT", "proto_ver": 5, "connected_at": now}));
        let (sender, message_event) = ("publisher-1", Input::Context(&self).message_event(Details::default()));
        let of_message = event.is_none().then(|| match message_event {
            None => json!({"publish_received_at": now}),
            Some(MessageEvent::Dropped) => json!({"publish_received_at": now, "reason": "no_subscribers"}),
            Some(MessageEvent::Acked) => json!({"from_clientid": sender, "from_username": "user-2"}),
            Some(MessageEvent::DeliveryDropped) => {
                json!({"from_clientid": sender, "from_username": "user-2", "reason": "queue_full"})
            }
        });
        for defaults in [common, own].into_iter().chain(of_event).chain(of_message) {
            let serde_json::Value::Object(defaults) = defaults else { continue };
            for (name, value) in defaults {
                self.fields.entry(name).or_insert(value);
            }
        }
        self
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.fields.get(name)?.as_str()
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    Message(&'a Publication<'a>),
    Context(&'a Context),
}

impl<'a> Input<'a> {
    pub(crate) fn event(self) -> Option<Event> {
        let Self::Context(context) = self else { return None };
        Event::named(context.text("event")?)
    }

    pub(crate) fn message_event(self, details: Details<'_>) -> Option<MessageEvent> {
        let Self::Context(context) = self else { return details.event };
        MessageEvent::named(context.text("event")?)
    }

    /// Whether this is an event about a client or a message, and no publication.
    pub(crate) fn is_any_event(self, details: Details<'_>) -> bool {
        self.event().is_some() || self.message_event(details).is_some()
    }

    pub(crate) fn bridge(self) -> Option<&'a str> {
        match self {
            Self::Message(publication) => publication.bridge,
            Self::Context(context) => context.text("event")?.strip_prefix(crate::source::BRIDGE_PREFIX),
        }
    }

    /// Empty for an event without one.
    #[must_use]
    pub fn topic(self) -> &'a str {
        match self {
            Self::Message(publication) => publication.topic,
            Self::Context(context) => context.text("topic").unwrap_or_default(),
        }
    }

    #[must_use]
    pub fn publisher(self) -> Option<Publisher<'a>> {
        match self {
            Self::Message(publication) => publication.publisher,
            Self::Context(it) => Some(Publisher { client_id: it.text("clientid")?, username: it.text("username") }),
        }
    }

    pub(crate) fn message(self) -> Option<&'a Message> {
        if let Self::Message(publication) = self { Some(publication.message) } else { None }
    }

    pub(crate) fn payload(self) -> Option<&'a [u8]> {
        match self {
            Self::Message(publication) => Some(publication.message.payload()),
            Self::Context(context) => context.payload.as_deref().or_else(|| context.text("payload").map(str::as_bytes)),
        }
    }

    /// Events have QoS 1.
    pub(crate) fn qos(self) -> Qos {
        match self {
            Self::Message(publication) => publication.message.qos,
            Self::Context(context) => {
                let qos = context.fields.get("qos").filter(|_| self.event().is_none());
                qos.and_then(|qos| Qos::from_bits(qos.as_u64()?.try_into().ok()?)).unwrap_or(Qos::AtLeastOnce)
            }
        }
    }

    /// In milliseconds since 1970.
    pub(crate) fn now(self) -> u64 {
        match self {
            Self::Message(publication) => publication.at,
            Self::Context(context) => context.fields.get("timestamp").and_then(|at| at.as_u64()).unwrap_or(0),
        }
    }

    pub(crate) const fn seed(self) -> u128 {
        match self {
            Self::Message(publication) => publication.id,
            Self::Context(context) => context.seed,
        }
    }
}

/// An input with its payload as JSON, which all rules share.
pub(crate) struct Fields<'a> {
    pub(crate) input: Input<'a>,
    pub(crate) details: Details<'a>,
    /// The rule that has republished the message. As in EMQX, it stands for the client.
    pub(crate) republisher: Option<&'a str>,
    payload: Option<Payload<'a>>,
    /// An empty message with the loop markers that bridges have added to the input.
    marks: OnceCell<Message>,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(input: Input<'a>, details: Details<'a>, republisher: Option<&'a str>) -> Self {
        let payload = input.payload().filter(|_| !details.lacks_message).map(Payload::new);
        Self { input, details, republisher, payload, marks: OnceCell::new() }
    }

    pub(crate) fn qos(&self) -> Qos {
        self.details.qos.unwrap_or_else(|| self.input.qos())
    }

    /// Whether a text is a client id, a user name or an attribute of the input.
    pub(crate) fn is_client_name(&self, text: &[u8]) -> bool {
        let mut names = Vec::new();
        let sender = self.input.message().and_then(|message| sender(message, self.details));
        for client in [self.input.publisher(), sender].into_iter().flatten() {
            names.extend([client.client_id].into_iter().chain(client.username));
        }
        names.extend(self.details.scope.into_iter().flat_map(|scope| scope.attributes()).map(|(_, value)| value));
        if let Input::Context(context) = self.input {
            let attributes = context.fields.get("client_attrs").and_then(|it| it.as_object());
            names.extend(attributes.into_iter().flatten().filter_map(|(_, value)| value.as_str()));
            names.extend(SENDER_FIELDS.into_iter().filter_map(|name| context.text(name)));
        }
        names.iter().any(|name| name.as_bytes() == text)
    }

    pub(crate) fn get(&self, name: &str, budget: &mut Budget) -> Result<Value<'a>> {
        match (self.input, name) {
            (_, "id" | "topic" | "flags" | "payload" | "pub_props") if self.details.lacks_message => Ok(Value::Missing),
            (input, "payload") => Ok(input.payload().map_or(Value::Missing, |it| Value::Text(Text::Borrowed(it)))),
            (Input::Context(context), _) => context.fields.get(name).map_or(Ok(Value::Missing), from_json),
            (Input::Message(_), "clientid") if let Some(rule) = self.republisher => Ok(rule.into()),
            (Input::Message(_), "username") if self.republisher.is_some() => Ok(Value::Missing),
            (Input::Message(publication), _) => message_field(publication, self.details, name, budget),
        }
    }

    /// Each loop marker needs a digest of the payload. The original's digest is computed once for all rows.
    pub(crate) fn inherit_loop_markers(&self, payload: &[u8], out: &mut Vec<u8>, budget: &mut Budget) -> Result<()> {
        let Some(original) = self.input.message().filter(|it| !it.properties().is_empty()) else { return Ok(()) };
        let mut inherit = |from: &Message, payload: &[u8], out: &mut Vec<u8>| {
            let count =
                properties(from.properties()).filter(|it| matches!(it, Property::User("brokerd-bridge", _))).count();
            budget.charge_read(from.properties().len() + count * (256 + (from.payload().len() + payload.len()) / 8))?;
            bridge::inherit_marks(from, payload, out);
            Ok(())
        };
        let mut marks = Vec::new();
        if self.marks.get().is_none() {
            inherit(original, &[], &mut marks)?;
        }
        inherit(self.marks.get_or_init(|| Message::new("", &marks, &[])), payload, out)
    }

    /// The fields of `*`.
    pub(crate) fn all(&self, budget: &mut Budget) -> Result<Vec<Entry<'a>>> {
        let names: Vec<&'a str> = match self.input {
            Input::Message(publication) => message_field_names(publication, self.details),
            Input::Context(context) => {
                let has_only_bytes = context.payload.is_some() && !context.fields.contains_key("payload");
                context.fields.keys().map(String::as_str).chain(has_only_bytes.then_some("payload")).collect()
            }
        };
        budget.step(names.len())?;
        names.into_iter().map(|name| Ok((name.into(), self.get(name, budget)?))).collect()
    }

    /// Reads a text as JSON. The payload is read only once.
    pub(crate) fn parse(&self, text: &Text<'a>, budget: &mut Budget) -> Result<Value<'a>, ParseError> {
        match self.as_payload(text) {
            Some(payload) => payload.whole.value(budget),
            None => json::parse(text, budget),
        }
    }

    fn as_payload(&self, text: &[u8]) -> Option<&Payload<'a>> {
        self.payload.as_ref().filter(|payload| std::ptr::eq(payload.whole.text, text))
    }

    fn shallow_json(&self, text: &[u8], budget: &mut Budget) -> Result<Option<&ShallowJson<'a>>> {
        self.as_payload(text).map_or(Ok(None), |payload| payload.shallow_json(budget))
    }

    /// Fails if the text exceeds the limits, because the result is then unknown.
    pub(crate) fn is_json(&self, text: &Text<'a>, budget: &mut Budget) -> Result<bool> {
        match self.shallow_json(text, budget)? {
            Some(outline) => Ok(!matches!(outline, ShallowJson::Malformed)),
            None => Ok(!json::missing_if_malformed(self.parse(text, budget))?.is_missing()),
        }
    }

    /// The start of a path. Fails if the payload is not JSON. An event has none, and a large object stays text.
    pub(crate) fn payload_json(&self, budget: &mut Budget) -> Result<Value<'a>> {
        let Some(payload) = &self.payload else { return Ok(Value::Missing) };
        match payload.shallow_json(budget)? {
            Some(ShallowJson::Object(_)) => Ok(Value::Text(Text::Borrowed(payload.whole.text))),
            _ => payload.whole.value(budget).map_err(|why| why.failure().context("cannot read the payload")),
        }
    }

    /// One step into an object, or into JSON text with one. All other values have no keys.
    pub(crate) fn value_at_key(&self, value: &Value<'a>, key: &[u8], budget: &mut Budget) -> Result<Value<'a>> {
        match value {
            Value::Object(entries) => {
                budget.charge_lookup(key, entries.len())?;
                Ok(find(entries, key).cloned().unwrap_or_default())
            }
            Value::Text(text) if let Some(ShallowJson::Object(members)) = self.shallow_json(text, budget)? => {
                budget.charge_lookup(key, members.len())?;
                let member = members.iter().rfind(|(name, _)| name.as_bytes() == key);
                member.map_or(Ok(Value::Missing), |(_, member)| member.value(budget).map_err(ParseError::failure))
            }
            Value::Text(text) => match json::missing_if_malformed(self.parse(text, budget))? {
                object @ Value::Object(_) => self.value_at_key(&object, key, budget),
                _ => Ok(Value::Missing),
            },
            _ => Ok(Value::Missing),
        }
    }

    /// Parses text as JSON, with a missing value for invalid JSON. Returns other values unchanged.
    pub(crate) fn parse_if_text(&self, value: Value<'a>, budget: &mut Budget) -> Result<Value<'a>> {
        if let Value::Text(text) = &value { json::missing_if_malformed(self.parse(text, budget)) } else { Ok(value) }
    }
}

fn message_field_names(publication: &Publication<'_>, details: Details<'_>) -> Vec<&'static str> {
    let mut names = MESSAGE_FIELDS.to_vec();
    names.extend(publication.bridge.into_iter().flat_map(|_| BRIDGE_FIELDS));
    if let Some(scope) = details.scope {
        names.extend(scope.tenant().map(|_| "tenant").into_iter().chain(scope.mountpoint().map(|_| "mountpoint")));
    }
    if is_about_delivery(details) {
        names.retain(|name| *name != "publish_received_at");
        names.extend(SENDER_FIELDS);
    }
    names.extend(details.reason.map(|_| "reason"));
    names
}

const fn is_about_delivery(details: Details<'_>) -> bool {
    matches!(details.event, Some(MessageEvent::Acked | MessageEvent::DeliveryDropped))
}

/// The publisher, if `clientid` is the subscriber.
fn sender<'a>(message: &'a Message, details: Details<'_>) -> Option<Publisher<'a>> {
    is_about_delivery(details).then(|| message.publisher()).flatten()
}

fn client_attributes<'a>(details: Details<'a>, budget: &mut Budget) -> Result<Value<'a>> {
    let attributes = details.scope.map(|scope| scope.attributes()).unwrap_or_default();
    budget.step(attributes.len())?;
    Value::object(attributes.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
}

fn message_field<'a>(
    publication: &Publication<'a>,
    details: Details<'a>,
    name: &str,
    budget: &mut Budget,
) -> Result<Value<'a>> {
    let Publication { message, publisher, ip, port, bridge, .. } = *publication;
    let text = |text: Option<&'a str>| text.map_or(Value::Missing, Value::from);
    let time = || Value::Int(publication.at.cast_signed());
    budget.step(if matches!(name, "id" | "peerhost" | "peername") { 2 } else { 0 })?;
    Ok(match (name, ip) {
        ("topic", _) => publication.topic.into(),
        ("clientid", _) => text(publisher.map(|it| it.client_id)),
        ("username", _) => text(publisher.and_then(|it| it.username)),
        // A queue does not keep the time of a message's arrival.
        ("publish_received_at", _) if is_about_delivery(details) => Value::Missing,
        ("timestamp" | "publish_received_at", _) => time(),
        ("qos", _) => Value::Int(details.qos.unwrap_or(message.qos) as i64),
        ("id", _) => Value::copy_text(format!("{:032X}", publication.id)),
        ("node", _) => publication.node.into(),
        ("peerhost", Some(ip)) => Value::copy_text(ip.to_string()),
        ("peername", Some(ip)) => Value::copy_text(port.map_or_else(|| ip.to_string(), |port| format!("{ip}:{port}"))),
        ("event", _) => match bridge {
            Some(bridge) => Value::copy_text(format!("{}{bridge}", crate::source::BRIDGE_PREFIX)),
            None => details.event.map_or("message.publish", MessageEvent::name).into(),
        },
        ("flags", _) => {
            Value::object(vec![("dup".into(), Value::Bool(false)), ("retain".into(), Value::Bool(message.retain))])?
        }
        ("pub_props", _) => publish_properties(publication, budget)?,
        ("client_attrs", _) => client_attributes(details, budget)?,
        ("tenant", _) => text(details.scope.and_then(|scope| scope.tenant())),
        ("mountpoint", _) => text(details.scope.and_then(|scope| scope.mountpoint())),
        ("from_clientid", _) => text(sender(message, details).map(|it| it.client_id)),
        ("from_username", _) => text(sender(message, details).and_then(|it| it.username)),
        ("reason", _) => text(details.reason),
        ("retain", _) if bridge.is_some() => Value::Bool(message.retain),
        ("dup", _) if bridge.is_some() => Value::Bool(false),
        ("message_received_at", _) if bridge.is_some() => time(),
        _ => Value::Missing,
    })
}

fn publish_properties<'a>(publication: &Publication<'a>, budget: &mut Budget) -> Result<Value<'a>> {
    let encoded = publication.message.properties();
    budget.charge_read(encoded.len() * 4)?;
    let (mut all, mut user, mut pairs) = (Vec::new(), Vec::new(), Vec::new());
    for property in properties(encoded) {
        let (name, value) = match property {
            Property::User(key, value) => {
                budget.step(2)?;
                user.push((key.into(), value.into()));
                pairs.push(Value::object(vec![("key".into(), key.into()), ("value".into(), value.into())])?);
                continue;
            }
            Property::PayloadFormat(is_text) => ("Payload-Format-Indicator", Value::Int(is_text.into())),
            Property::ContentType(text) => ("Content-Type", text.into()),
            Property::ResponseTopic(topic) => ("Response-Topic", topic.into()),
            Property::CorrelationData(bytes) => ("Correlation-Data", Value::Text(Text::Borrowed(bytes))),
            _ => continue,
        };
        all.push((name.into(), value));
    }
    all.extend(publication.expires_in.map(|it| ("Message-Expiry-Interval".into(), Value::Int(it.into()))));
    all.push(("User-Property".into(), Value::object(json::without_repeated_keys(user))?));
    if !pairs.is_empty() {
        all.push(("User-Property-Pairs".into(), Value::array(pairs)?));
    }
    Value::object(all)
}

/// `serde_json` reads no value that is nested more than 128 levels deep.
fn from_json(json: &serde_json::Value) -> Result<Value<'_>, Failure> {
    use serde_json::Value as Json;
    match json {
        Json::Null => Ok(Value::Null),
        Json::Bool(value) => Ok(Value::Bool(*value)),
        Json::Number(it) => {
            it.as_i128().map_or_else(|| Value::float(it.as_f64().unwrap_or(0.0)), |it| Ok(Value::from_i128(it)))
        }
        Json::String(text) => Ok(text.as_str().into()),
        Json::Array(items) => Value::array(items.iter().map(from_json).collect::<Result<_>>()?),
        Json::Object(entries) => {
            let entry = |(key, value)| Ok((String::as_str(key).into(), from_json(value)?));
            Value::object(entries.iter().map(entry).collect::<Result<_>>()?)
        }
    }
}
