//! Events about clients below `$presence`: their topics, contents and message ids. An event belongs to a connection,
//! and nodes drop it if a later connection of the client is already known.

use std::fmt::Write;
use std::sync::Arc;

use mqtt::MessageId;
use serde::{Deserialize, Serialize};

use super::{Epoch, Holder};

const TOPIC_PREFIX: &str = "$presence/";
/// The key prefix of an event that is replicated to another node. No client id contains it [MQTT-1.5.4-2].
const EVENT_KEY_PREFIX: &str = "\0\0";
pub(super) const EVENT_WORKER_ID: u16 = MessageId::EVENTS;
/// The number of the last event of a connection.
const LAST_EVENT_NUMBER: u32 = 0xf_ffff;

/// The payload of an event, in JSON.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub struct ClientEvent {
    pub event: String,
    pub client: String,
    /// Milliseconds since 1970.
    pub at: u64,
    pub node: String,
    pub address: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<String>,
    /// See [`order_text`].
    #[serde(default)]
    pub order: String,
    #[serde(flatten)]
    pub details: EventDetails,
}

/// Further fields for event rules. A stored event may lack them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventDetails {
    /// 3 for MQTT 3.1, 4 for 3.1.1, and 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<u8>,
    /// Milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connected_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keepalive: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clean_start: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_expiry: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_bridge: Option<bool>,
    /// The reason of a disconnection, as EMQX names it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// For each of the filters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub qos: Vec<u8>,
}

impl ClientEvent {
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default() // only maps with other keys can fail
    }

    #[must_use]
    pub fn from_json(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    /// The client id is one level of the topic. As in URLs, `%2F` stands for a slash.
    #[must_use]
    pub fn topic(&self) -> String {
        let mut topic = TOPIC_PREFIX.to_owned();
        for letter in self.client.chars() {
            match letter {
                '/' | '+' | '#' | '%' => drop(write!(topic, "%{:02X}", u32::from(letter))),
                _ => topic.push(letter),
            }
        }
        topic
    }
}

/// The key of a client's last event, which is replicated like a will.
#[must_use]
pub fn last_event_key(client_id: &str) -> Arc<str> {
    format!("{EVENT_KEY_PREFIX}{client_id}").into()
}

/// The client id in the key of a will, or of a last event.
#[must_use]
pub fn client_of(key: &str) -> &str {
    key.strip_prefix(EVENT_KEY_PREFIX).unwrap_or(key)
}

/// The message id of an event. The last event of a connection has no number. Other events have distinct numbers, which
/// wrap after a million.
#[must_use]
pub fn event_id(client_id: &str, epoch: Epoch, number: Option<u32>) -> MessageId {
    let number = number.map_or(LAST_EVENT_NUMBER, |number| number % LAST_EVENT_NUMBER);
    let worker = EVENT_WORKER_ID + u16::try_from(number >> 12).unwrap_or(0);
    let sequence = epoch.0 << 12 | u64::from(number & 0xfff);
    MessageId { origin: Holder::of(client_id).0, worker, sequence }
}

/// A text that sorts the events of one client in the order in which they happened. The last event of a connection has
/// no number.
#[must_use]
pub fn order_text(epoch: Epoch, number: Option<u64>) -> String {
    format!("{:014x}{:012x}", epoch.0, number.unwrap_or(u64::MAX) & ((1 << 48) - 1))
}

/// The connection of an event, and whether the event is its last one. `None` for other messages.
#[must_use]
pub const fn event_order(id: MessageId) -> Option<(Epoch, bool)> {
    let is_last = id.worker == EVENT_WORKER_ID + 0xff && id.sequence & 0xfff == 0xfff;
    if id.worker & 0xff00 == EVENT_WORKER_ID { Some((Epoch(id.sequence >> 12), is_last)) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_id_is_one_level_of_the_topic() {
        for (client, topic) in [("pump", "$presence/pump"), ("a/b%2F+#", "$presence/a%2Fb%252F%2B%23")] {
            let event = ClientEvent { client: client.into(), ..ClientEvent::default() };
            assert_eq!(event.topic(), topic);
        }
    }

    #[test]
    fn ids_and_orders_sort_as_the_events_happened() {
        let (old, new) = (Epoch((1 << 42) - 1), Epoch(1 << 42));
        let events = [(old, Some(4095)), (old, Some(4096)), (old, None), (new, Some(0)), (new, None)];
        let uuid = |id| mqtt::Receipt::new(id, mqtt::Qos::AtLeastOnce, 0).id;
        let keys = events
            .map(|(epoch, number)| (uuid(event_id("a", epoch, number)), order_text(epoch, number.map(u64::from))));
        assert!(keys.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1), "{keys:?}");
    }

    #[test]
    fn event_id_encodes_epoch_and_last_flag() {
        let epoch = Epoch(1_797_935_789_400_000);
        for number in [0, 1, 4096, LAST_EVENT_NUMBER - 1, LAST_EVENT_NUMBER, u32::MAX] {
            assert_eq!(event_order(event_id("a", epoch, Some(number))), Some((epoch, false)), "{number}");
        }
        assert_eq!(event_order(event_id("a", epoch, None)), Some((epoch, true)));
        assert_eq!(event_order(crate::registry::will_id("a", epoch)), None);
        assert_ne!(event_id("a", epoch, Some(1)), event_id("a", epoch, Some(4097)));
    }
}
