//! Records the steps of sampled messages for OpenTelemetry. While sampling is off, each publication and delivery costs
//! one check.

use brokerd_base::router::Matches;
use brokerd_base::time::wall_nanos;
use brokerd_base::trace::{MessageTrace, Value};
use mqtt::Message;
use mqtt::session::Tally;

use crate::worker::parts::tracer::{Tracer, event_context};
use crate::worker::sessions::table::{Sessions, Slot};

type Field = (&'static str, Value);

impl Tracer {
    #[inline]
    pub(crate) fn span_of(&self, message: &Message) -> Option<MessageTrace> {
        self.spans.as_ref()?.of(message)
    }

    /// Records the receipt of a message, which started at `begun`, and its forwarding to peers.
    #[cold]
    pub(crate) fn record_receipt(
        &self,
        sessions: &Sessions,
        (span, begun): (MessageTrace, u64),
        message: &Message,
        from: Option<Slot>,
        matches: &Matches,
        nodes: Vec<String>,
    ) {
        let Some(spans) = &self.spans else { return };
        let found = matches.local.len() + matches.shared.len();
        let client = from.and_then(|slot| event_context(sessions, slot).client);
        let more = [
            client.map(|client| ("messaging.client.id", Value::Text(client.to_owned()))),
            Some(("mqtt.subscriptions", Value::Number(found as u64))),
            (!nodes.is_empty()).then(|| ("mqtt.nodes", Value::Text(nodes.join(", ")))),
        ];
        spans.push(span.received(begun, span_fields(message, more.into_iter().flatten())));
        for node in nodes {
            let to = ("mqtt.node", Value::Text(node.clone()));
            spans.push(span.forwarded(wall_nanos(), &node, span_fields(message, [to])));
        }
    }

    /// Records the delivery of a message to `sessions` sessions. `origin` and `node` name this node.
    #[cold]
    pub(crate) fn record_delivery(
        &self,
        (span, begun): (MessageTrace, u64),
        message: &Message,
        sessions: usize,
        (before, after): (&Tally, &Tally),
        (origin, node): (u64, &str),
    ) {
        let Some(spans) = &self.spans else { return };
        let became = [
            ("mqtt.subscriptions", sessions as u64),
            ("mqtt.sent", after.all_published().saturating_sub(before.all_published())),
            ("mqtt.dropped", after.all_dropped().saturating_sub(before.all_dropped())),
        ];
        let became = became.map(|(name, number)| (name, Value::Number(number)));
        spans.push(span.delivered(begun, origin, node, span_fields(message, became)));
    }
}

/// Common attributes of all steps, named by OpenTelemetry's semantic conventions for messaging.
fn span_fields(message: &Message, more: impl IntoIterator<Item = Field>) -> Vec<Field> {
    let mut fields = vec![
        ("messaging.destination.name", Value::Text(message.topic().to_owned())),
        ("messaging.message.body.size", Value::Number(message.payload().len() as u64)),
        ("mqtt.qos", Value::Number(message.qos as u64)),
    ];
    fields.extend(more);
    fields
}
