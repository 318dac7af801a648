//! Publishes messages from scripts. After status 200, all subscribers have the message, or it is queued for them.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use brokerd_engine::worker::{Published, delayed_topic};
use hyper::StatusCode;
use mqtt::codec::check_forwardable;
use mqtt::{Message, Qos, ReasonCode, topic};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::Node;

/// How long a peer or the store may take to accept a message.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BULK: usize = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PublishBody {
    topic: String,
    #[serde(default)]
    payload: String,
    #[serde(default, alias = "encoding")]
    payload_encoding: Encoding,
    #[serde(default)]
    qos: u8,
    #[serde(default)]
    retain: bool,
    /// Messages with the same client id keep their order.
    #[serde(default)]
    clientid: String,
    #[serde(default)]
    properties: Properties,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    #[default]
    Plain,
    Base64,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Properties {
    payload_format_indicator: Option<u8>,
    message_expiry_interval: Option<u32>,
    response_topic: Option<String>,
    correlation_data: Option<String>,
    content_type: Option<String>,
    user_properties: BTreeMap<String, String>,
}

impl Properties {
    /// The properties of an MQTT 5 PUBLISH (3.3.2.3), without those that the broker sets.
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if let Some(format) = self.payload_format_indicator {
            out.extend([1, format]);
        }
        for (id, value) in [(3, &self.content_type), (8, &self.response_topic), (9, &self.correlation_data)] {
            if let Some(value) = value {
                out.push(id);
                write_string(&mut out, value);
            }
        }
        for (name, value) in &self.user_properties {
            out.push(38);
            write_string(&mut out, name);
            write_string(&mut out, value);
        }
        out
    }
}

/// A text that is too long gets an invalid length, which the later check of all properties detects.
fn write_string(out: &mut Vec<u8>, text: &str) {
    out.extend(u16::try_from(text.len()).unwrap_or(0).to_be_bytes());
    out.extend(text.as_bytes());
}

struct ValidatedPublish {
    client_id: String,
    message: Message,
    expires_in: Option<u32>,
}

impl PublishBody {
    fn validate(self) -> Result<ValidatedPublish, ApiError> {
        let topic = &self.topic;
        let last = if topic::is_delayed(topic) { delayed_topic(topic).unwrap_or_default() } else { topic };
        if !topic::valid_name(topic) || last.is_empty() || matches!(last.split('/').next(), Some("$SYS" | "$rule")) {
            let why = format!(
                "`{}` is not a topic to publish to: it is empty, contains a wildcard, has an invalid delay, or belongs to \
                 the broker",
                excerpt(topic)
            );
            return Err(ApiError::new(StatusCode::BAD_REQUEST, BAD_TOPIC, why));
        }
        let Some(qos) = Qos::from_bits(self.qos) else { return Err(ApiError::bad_request("`qos` must be 0, 1 or 2")) };
        let payload = match self.payload_encoding {
            Encoding::Plain => self.payload.into_bytes(),
            Encoding::Base64 => STANDARD
                .decode(&self.payload)
                .map_err(|error| ApiError::bad_request(format!("`payload` is not base64: {error}")))?,
        };
        let properties = self.properties.encode();
        if !check_forwardable(&properties) {
            return Err(ApiError::bad_request("`properties` has a value that is too long, or an invalid topic"));
        }
        let mut message = Message::new(topic, &properties, &payload);
        (message.qos, message.retain) = (qos, self.retain);
        Ok(ValidatedPublish { client_id: self.clientid, message, expires_in: self.properties.message_expiry_interval })
    }
}

/// EMQX answers this error with a reason code.
const BAD_TOPIC: &str = "TOPIC_NAME_INVALID";

/// Answers like EMQX, with the reason code of a PUBACK.
fn error_response(refusal: ApiError) -> Result<Answer, ApiError> {
    if refusal.code != BAD_TOPIC {
        return Err(refusal);
    }
    let said = json!({ "reason_code": 144, "code": BAD_TOPIC, "message": refusal.message });
    Ok(answer::json(StatusCode::BAD_REQUEST, &said))
}

async fn publish(node: &Node, ready: ValidatedPublish) -> (StatusCode, Value) {
    let publishing = node.workers.publish(&ready.client_id, ready.message, ready.expires_in);
    let refused =
        |reason: u8, why: &str| (StatusCode::SERVICE_UNAVAILABLE, json!({ "reason_code": reason, "message": why }));
    match tokio::time::timeout(TIMEOUT, publishing).await {
        Ok(Some(Published::Delivered(id))) => {
            let id = format!("{:016X}{:04X}{:012X}", id.origin, id.worker, id.sequence);
            (StatusCode::OK, json!({ "id": id }))
        }
        Ok(Some(Published::Unheard)) => {
            let said = json!({ "reason_code": 16, "message": "no_matching_subscribers" });
            (StatusCode::ACCEPTED, said)
        }
        Ok(Some(Published::Refused(ReasonCode::QuotaExceeded))) => refused(
            151,
            "the message cannot be stored: a queue, a disk or the retained messages are at their limit. See `brokerctl status`",
        ),
        Ok(Some(Published::Refused(ReasonCode::PayloadFormatInvalid))) => {
            (StatusCode::BAD_REQUEST, json!({ "reason_code": 153, "message": "a rule rejects this message" }))
        }
        Ok(Some(Published::Refused(ReasonCode::PacketTooLarge))) => {
            let why =
                "the payload of a retained message exceeds `persistence.max_retained_payload`: send a smaller one";
            (StatusCode::BAD_REQUEST, json!({ "reason_code": 149, "message": why }))
        }
        Ok(Some(Published::Refused(ReasonCode::TopicNameInvalid))) => {
            let why = "only the broker publishes events with `mqtt.presence`, and certificates with `sparkplug.aware`: \
                       use another topic, such as that of the birth";
            (StatusCode::BAD_REQUEST, json!({ "reason_code": 144, "code": BAD_TOPIC, "message": why }))
        }
        Ok(Some(Published::Refused(reason))) => refused(
            reason as u8,
            "the store of this node does not answer, or a rule cannot run: see `brokerctl status`",
        ),
        Ok(None) => refused(139, "the node is stopping"),
        Err(_) => refused(128, "not all subscribers have it yet, and some may still get it: a node or a store is slow"),
    }
}

pub(super) async fn publish_single(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let ready = match call.json::<PublishBody>()?.validate() {
        Ok(ready) => ready,
        Err(refusal) => return error_response(refusal),
    };
    let (status, said) = publish(node, ready).await;
    Ok(answer::json(status, &said))
}

/// Accepts all messages or none. Each has its own result, and the worst one determines the status.
pub(super) async fn bulk(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let wishes: Vec<PublishBody> = call.json()?;
    if wishes.len() > MAX_BULK {
        let why = format!("the request has {} messages; at most {MAX_BULK} are allowed", wishes.len());
        return Err(ApiError::bad_request(why));
    }
    let ready: Result<Vec<ValidatedPublish>, ApiError> = wishes.into_iter().map(PublishBody::validate).collect();
    let ready = match ready {
        Ok(ready) => ready,
        Err(refusal) => return error_response(refusal),
    };
    let (mut worst, mut said) = (StatusCode::OK, Vec::new());
    for ready in ready {
        let (status, of_one) = publish(node, ready).await;
        worst = worst.max(status);
        said.push(of_one);
    }
    Ok(answer::json(worst, &said))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    fn validate(wish: Value) -> Result<Message, &'static str> {
        let wish: PublishBody = serde_json::from_value(wish).map_err(|_| "json")?;
        wish.validate().map(|ready| ready.message).map_err(|refusal| refusal.code)
    }

    #[test]
    fn message_matches_request() {
        let properties =
            json!({ "content_type": "text/plain", "user_properties": { "a": "b" }, "message_expiry_interval": 5 });
        let wish = json!({ "topic": "a/b", "payload": "AAE=", "payload_encoding": "base64", "qos": 2, "retain": true,
                           "properties": properties });
        let message = validate(wish).unwrap();
        assert_eq!((message.topic(), message.payload(), message.retain), ("a/b", &[0, 1][..], true));
        assert_eq!(message.properties(), b"\x03\x00\x0atext/plain\x26\x00\x01a\x00\x01b");
    }

    #[test]
    fn invalid_request_is_refused() {
        for (wish, code) in [
            (json!({ "topic": "a/#" }), BAD_TOPIC),
            (json!({ "topic": "" }), BAD_TOPIC),
            (json!({ "topic": "$SYS/a" }), BAD_TOPIC),
            (json!({ "topic": "$delayed/soon/a" }), BAD_TOPIC),
            (json!({ "topic": "$delayed/5/$SYS/a" }), BAD_TOPIC),
            (json!({ "topic": "$delayed/99999999999/a" }), BAD_TOPIC),
            (json!({ "topic": "a", "qos": 3 }), "BAD_REQUEST"),
            (json!({ "topic": "a", "payload": "%", "encoding": "base64" }), "BAD_REQUEST"),
            (json!({ "topic": "a", "properties": { "response_topic": "a/#" } }), "BAD_REQUEST"),
            (json!({ "topic": "a", "properties": { "content_type": "x".repeat(70_000) } }), "BAD_REQUEST"),
            (json!({ "topic": "a", "at": 5 }), "json"),
        ] {
            assert_eq!(validate(wish.clone()), Err(code), "{wish}");
        }
    }
}
