//! Encodes a message for a sink: the output of a rule or a template, or else JSON. Topics and payloads come from
//! clients, so they are written as JSON strings.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use bridge::{Envelope, Failure, Kind, Outgoing, uuid};
use mqtt::codec::{Property, properties};
use mqtt::{Message, Publisher};
use rules::{Publication, Request, Shape};
use serde::{Serialize, Serializer};

/// About the size of the fields other than topic, properties and payload.
const RECORD_OVERHEAD: usize = 128;

#[derive(Clone, Debug, Default)]
pub(crate) struct Record {
    pub(crate) envelope: Arc<Envelope>,
    /// The topic at the other side.
    pub(crate) topic: Arc<str>,
    /// Identifies the record in answers.
    pub(crate) number: u64,
    pub(crate) request: Request,
}

#[derive(Serialize)]
struct JsonRecord<'a> {
    id: String,
    at: u64,
    topic: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<Base64<'a>>,
    qos: u8,
    retain: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    clientid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    username: Option<&'a str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    user_properties: BTreeMap<&'a str, &'a str>,
}

/// The encoding of a payload that is not text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BinaryFormat {
    Base64,
    /// Into `payload`, in PostgreSQL's format of `bytea`.
    Hex,
}

/// Encodes directly into the output.
struct Base64<'a>(&'a [u8]);

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self.0, &STANDARD))
    }
}

/// The client that published a message. A rule may mark its own messages in the same way, but is no client.
pub(super) fn client_of(message: &Message) -> Option<Publisher<'_>> {
    message.publisher().filter(|it| it.client_id != rules::TOPIC_PREFIX)
}

impl Record {
    /// Fails if a value of the message does not fit the templates. `node` is the name of this node.
    pub(crate) fn new(outgoing: Outgoing, shape: &Shape, node: &str) -> Result<Self, Failure> {
        let Outgoing { envelope, topic, number, .. } = outgoing;
        let Envelope { id, at, ref message } = *envelope;
        let publisher = client_of(message);
        let (ip, port, bridge, expires_in) = (None, None, None, None);
        let publication = Publication { message, topic: &topic, id, publisher, ip, port, bridge, at, expires_in, node };
        let refused = |why| Failure::new(Kind::Refused, format!("it does not fit the template: {why}"));
        let request = shape.request(&publication).map_err(refused)?;
        Ok(Self { envelope, topic, number, request })
    }

    /// Appends the body, or one JSON object.
    pub(super) fn write(&self, binary: BinaryFormat, out: &mut Vec<u8>) {
        if let Some(body) = &self.request.body {
            return out.extend_from_slice(body);
        }
        let Envelope { id, at, message } = &*self.envelope;
        let (publisher, others) = (client_of(message), message.properties());
        let user = |property| if let Property::User(name, value) = property { Some((name, value)) } else { None };
        let payload = text(message.payload())
            .map(Cow::from)
            .or_else(|| (binary == BinaryFormat::Hex).then(|| hex(message.payload()).into()));
        let fields = JsonRecord {
            id: uuid(*id),
            at: *at,
            topic: &self.topic,
            payload_base64: payload.is_none().then(|| Base64(message.payload())),
            payload,
            qos: message.qos as u8,
            retain: message.retain,
            clientid: publisher.map(|publisher| publisher.client_id),
            username: publisher.and_then(|publisher| publisher.username),
            user_properties: properties(others).filter_map(user).collect(),
        };
        out.reserve(self.estimated_size());
        let written = serde_json::to_writer(out, &fields);
        debug_assert!(written.is_ok(), "a vector takes all bytes, and all keys are strings");
    }

    fn estimated_size(&self) -> usize {
        let message = &self.envelope.message;
        RECORD_OVERHEAD + self.topic.len() + message.properties().len() + message.payload().len()
    }
}

/// The payload, if it goes into `payload` and not into `payload_base64`. PostgreSQL's text cannot contain NUL.
fn text(payload: &[u8]) -> Option<&str> {
    std::str::from_utf8(payload).ok().filter(|_| !payload.contains(&0))
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 + 2 * bytes.len());
    text.push_str("\\x");
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    text.extend(digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])));
    text
}

pub(super) fn json_array(batch: &[Record], binary: BinaryFormat) -> Vec<u8> {
    let mut out = Vec::with_capacity(2 + batch.iter().map(Record::estimated_size).sum::<usize>());
    out.push(b'[');
    for (index, record) in batch.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        record.write(binary, &mut out);
    }
    out.push(b']');
    out
}

pub(super) fn json_lines(batch: &[Record]) -> Vec<u8> {
    let mut out = Vec::with_capacity(batch.iter().map(Record::estimated_size).sum());
    for record in batch {
        record.write(BinaryFormat::Base64, &mut out);
        out.push(b'\n');
    }
    out
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use mqtt::Message;
    use serde_json::{Value, json};

    use super::*;

    fn json(message: Message) -> Value {
        let record = Record {
            topic: message.topic().into(),
            envelope: Arc::new(Envelope { id: 1, at: 2, message }),
            ..Record::default()
        };
        serde_json::from_slice::<Value>(&json_array(&[record.clone(), record], BinaryFormat::Base64)).unwrap()[1]
            .clone()
    }

    #[test]
    fn hostile_text_stays_text() {
        let text = "\"},{\"id\":\"x\r\n\r\nPOST / HTTP/1.1 '); DROP TABLE log; --\\ \u{1}\u{2028}";
        let read = json(Message::new(text, &[38, 0, 1, b'"', 0, 1, b'\\'], text.as_bytes()));
        assert_eq!((&read["topic"], &read["payload"]), (&text.into(), &text.into()));
        assert_eq!(read["user_properties"], json!({ "\"": "\\" }));
    }

    #[test]
    fn binary_payload_is_base64() {
        for (payload, wanted) in [(&b"a\0b"[..], "YQBi"), (&[0xff][..], "/w==")] {
            let read = json(Message::new("a", &[], payload));
            assert_eq!((&read["payload"], &read["payload_base64"]), (&Value::Null, &wanted.into()));
        }
        assert_eq!(json(Message::new("a", &[], b""))["payload"], "");
    }

    #[test]
    fn publisher_has_its_own_fields() {
        let publisher = Publisher { client_id: "pump", username: Some("ann") };
        let read = json(Message::new("a", &[], b"1").with_metadata(mqtt::Metadata::of(Some(publisher), "")));
        let wanted = json!({
            "id": "00000000-0000-0000-0000-000000000001", "at": 2, "topic": "a", "payload": "1", "qos": 0,
            "retain": false, "clientid": "pump", "username": "ann",
        });
        assert_eq!(read, wanted);
    }
}
