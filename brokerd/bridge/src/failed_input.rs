//! A message or an event for which a rule has failed, on its way to the dead-letter queue of the rule's bridge.
//!
//! It passes the bridge's queue, so that its publisher's acknowledgement covers it. There its topic is `$rule/BRIDGE`,
//! which the queue subscribes to, but no topic line can send. See `docs/contributing/store-format.md`.

use mqtt::codec::{self, Property, put_user_property};
use mqtt::{Message, Metadata, Publisher, Qos};

const TOPIC_PREFIX: &str = "$rule/";
const RULE: &str = "brokerd-rule";
const TOPIC: &str = "brokerd-topic";
const ERROR: &str = "brokerd-error";
/// Repeated, because a property has at most 65,535 bytes.
const FIELDS: &str = "brokerd-fields";
const HAS_PAYLOAD: &str = "brokerd-has-payload";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailedInput<'a> {
    pub rule: &'a str,
    /// Empty for an event without one.
    pub topic: &'a str,
    pub error: &'a str,
    /// What the rule could select beside the payload, as a JSON object.
    pub fields: String,
    /// `None` for an event without one.
    pub payload: Option<&'a [u8]>,
}

impl<'a> FailedInput<'a> {
    /// The message for the queue of a bridge.
    #[must_use]
    pub fn encode(&self, bridge: &str, publisher: Option<Publisher<'_>>) -> Message {
        let mut properties = Vec::new();
        for (name, value) in [(RULE, self.rule), (TOPIC, self.topic), (ERROR, &self.error.replace('\0', ""))] {
            put_user_property(&mut properties, name, value);
        }
        if self.payload.is_some() {
            put_user_property(&mut properties, HAS_PAYLOAD, "");
        }
        let mut rest = self.fields.as_str();
        while !rest.is_empty() {
            let (part, after) = rest.split_at(rest.floor_char_boundary(u16::MAX.into()));
            put_user_property(&mut properties, FIELDS, part);
            rest = after;
        }
        let (topic, metadata) = ([TOPIC_PREFIX, bridge].concat(), Metadata::of(publisher, ""));
        let mut message = Message::from_parts(&topic, metadata, &properties, self.payload.unwrap_or_default());
        message.qos = Qos::AtLeastOnce;
        message
    }

    /// `None` for any other message of a queue.
    #[must_use]
    pub fn decode(message: &'a Message) -> Option<Self> {
        message.topic().strip_prefix(TOPIC_PREFIX).filter(|bridge| !bridge.contains('/'))?;
        let mut input = Self::default();
        for property in codec::properties(message.properties()) {
            match property {
                Property::User(RULE, rule) => input.rule = rule,
                Property::User(TOPIC, topic) => input.topic = topic,
                Property::User(ERROR, error) => input.error = error,
                Property::User(FIELDS, part) => input.fields.push_str(part),
                Property::User(HAS_PAYLOAD, _) => input.payload = Some(message.payload()),
                _ => {}
            }
        }
        (!input.rule.is_empty()).then_some(input)
    }

    /// The reason of its dead letter.
    #[must_use]
    pub fn reason(&self) -> String {
        format!("the rule `{}` has failed: {}", self.rule, self.error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_survives_the_queue() {
        for payload in [None, Some(&b""[..]), Some(b"\xff")] {
            let input = FailedInput { rule: "bill", topic: "m/1", error: "no", fields: "ä".repeat(40_000), payload };
            let message = input.encode("shop", Some(Publisher { client_id: "meter", username: None }));
            assert_eq!(FailedInput::decode(&message), Some(input));
            assert_eq!(FailedInput::decode(&Message::new("$rule/shop/m/1", message.properties(), b"")), None);
        }
    }
}
