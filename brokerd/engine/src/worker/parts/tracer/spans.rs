//! Records the steps of sampled messages for OpenTelemetry. While sampling is off, each publication and delivery costs
//! one check.

use brokerd_base::router::{Matches, PeerSet};
use brokerd_base::time::wall_nanos;
use brokerd_base::trace::{Value, Way};
use mqtt::Message;

use crate::worker::shard::Shard;

type Field = (&'static str, Value);

impl Shard {
    #[inline]
    pub(crate) fn message_trace(&self, message: &Message) -> Option<Way> {
        self.watching.message_traces.as_ref()?.of(message)
    }

    /// Records the receipt of a message, which started at `begun`, and its forwarding to peers.
    #[cold]
    pub(crate) fn note_received(
        &self,
        (message_trace, begun): (Way, u64),
        message: &Message,
        from: Option<u32>,
        matches: &Matches,
        peers: PeerSet,
    ) {
        let Some(message_traces) = &self.watching.message_traces else { return };
        let nodes = self.shared.forward.names(peers);
        let found = matches.local.len() + matches.shared.len();
        let client = from.and_then(|slot| self.about(slot).client);
        let more = [
            client.map(|client| ("messaging.client.id", Value::Text(client.to_owned()))),
            Some(("mqtt.subscriptions", Value::Number(found as u64))),
            (!nodes.is_empty()).then(|| ("mqtt.nodes", Value::Text(nodes.join(", ")))),
        ];
        message_traces.push(message_trace.received(begun, span_fields(message, more.into_iter().flatten())));
        for node in nodes {
            let to = ("mqtt.node", Value::Text(node.clone()));
            message_traces.push(message_trace.forwarded(wall_nanos(), &node, span_fields(message, [to])));
        }
    }

    /// Delivers a message to `sessions` sessions, and records the result.
    #[cold]
    pub(crate) fn note_delivery(
        &mut self,
        message_trace: Way,
        message: &Message,
        sessions: usize,
        deliver: impl FnOnce(&mut Self),
    ) {
        let (begun, before) = (wall_nanos(), self.out.tally);
        deliver(self);
        let Some(message_traces) = &self.watching.message_traces else { return };
        let after = &self.out.tally;
        let became = [
            ("mqtt.subscriptions", sessions as u64),
            ("mqtt.sent", after.all_published().saturating_sub(before.all_published())),
            ("mqtt.dropped", after.all_dropped().saturating_sub(before.all_dropped())),
        ];
        let became = became.map(|(name, number)| (name, Value::Number(number)));
        message_traces.push(message_trace.delivered(
            begun,
            self.shared.origin,
            &self.shared.node,
            span_fields(message, became),
        ));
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
