//! The path of sampled messages across the cluster: received, sent to another node, delivered. The sampling decision
//! and the OpenTelemetry span ids follow from the message id, which is the same on every node. So nodes need not
//! exchange anything for this. If the buffer is full, spans are lost.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};

use mqtt::{Message, MessageId};
use parking_lot::Mutex;

use super::Value;
use super::sent::user_property;
use crate::time::wall_nanos;

/// The limit for spans that wait for export.
const MAX_PENDING: usize = 4_096;
/// The limit for a text in a span, because clients choose topics and client ids.
const MAX_TEXT_BYTES: usize = 1_024;

#[derive(Debug)]
pub struct MessageTraces {
    /// One in this many messages is sampled.
    one_in: NonZeroU64,
    spans: Mutex<Vec<MessageSpan>>,
    dropped: AtomicU64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanOperation {
    /// A client's message arrived, and its receivers were looked up.
    Receive,
    /// The message was passed to the link to another node.
    Forward,
    /// The message was passed to the sessions of one worker.
    Deliver,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageSpan {
    pub what: SpanOperation,
    /// The trace id.
    pub trace: u128,
    pub span: u64,
    /// The id of the parent span; 0 if there is none.
    pub parent: u64,
    /// Nanoseconds since 1970.
    pub begun: u64,
    pub ended: u64,
    pub fields: Vec<(&'static str, Value)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageTrace {
    id: MessageId,
    trace: u128,
    /// The id of the publisher's own span.
    publisher_span: u64,
}

impl MessageTraces {
    /// Samples one message in `one_in`, and those that their publisher samples.
    #[must_use]
    pub const fn new(one_in: NonZeroU64) -> Self {
        Self { one_in, spans: Mutex::new(Vec::new()), dropped: AtomicU64::new(0) }
    }

    /// The trace of a message, if it is sampled. All nodes make the same decision. A publisher that traces its messages
    /// samples them itself.
    #[must_use]
    pub fn of(&self, message: &Message) -> Option<MessageTrace> {
        let id = message.id;
        if id.sequence == 0 {
            return None; // from this node itself, such as those below $SYS
        }
        if let Some((trace, publisher_span, is_chosen)) =
            user_property(message.properties(), "traceparent").and_then(parse_traceparent)
        {
            return is_chosen.then_some(MessageTrace { id, trace, publisher_span });
        }
        let high = splitmix64(id.origin ^ splitmix64(u64::from(id.worker)));
        let low = splitmix64(high ^ id.sequence);
        let trace = u128::from(high) << 64 | u128::from(low);
        low.is_multiple_of(self.one_in.get()).then_some(MessageTrace { id, trace, publisher_span: 0 })
    }

    /// Buffers a span for export, unless the buffer is full.
    pub fn push(&self, mut step: MessageSpan) {
        for (_, value) in &mut step.fields {
            if let Value::Text(text) = value {
                text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
            }
        }
        let mut steps = self.spans.lock();
        if steps.len() < MAX_PENDING {
            steps.push(step);
        } else {
            self.lost(1);
        }
    }

    pub fn lost(&self, steps: usize) {
        self.dropped.fetch_add(steps as u64, Ordering::Relaxed);
    }

    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub fn take(&self) -> Vec<MessageSpan> {
        std::mem::take(&mut self.spans.lock())
    }
}

impl MessageTrace {
    #[must_use]
    pub fn received(&self, begun: u64, fields: Vec<(&'static str, Value)>) -> MessageSpan {
        self.build_span(SpanOperation::Receive, self.span_id(""), self.publisher_span, begun, fields)
    }

    #[must_use]
    pub fn forwarded(&self, begun: u64, node: &str, fields: Vec<(&'static str, Value)>) -> MessageSpan {
        self.build_span(SpanOperation::Forward, self.span_id(node), self.span_id(""), begun, fields)
    }

    /// The message was passed to sessions of this node, whose identity and name are `origin` and `node`.
    #[must_use]
    pub fn delivered(&self, begun: u64, origin: u64, node: &str, fields: Vec<(&'static str, Value)>) -> MessageSpan {
        let parent = self.span_id(if self.id.origin == origin { "" } else { node });
        self.build_span(SpanOperation::Deliver, splitmix64(parent ^ splitmix64(origin) ^ begun), parent, begun, fields)
    }

    fn build_span(
        &self,
        what: SpanOperation,
        span: u64,
        parent: u64,
        begun: u64,
        fields: Vec<(&'static str, Value)>,
    ) -> MessageSpan {
        // The wall clock may have been set back.
        MessageSpan { what, trace: self.trace, span, parent, begun, ended: wall_nanos().max(begun), fields }
    }

    /// The id of the span by which the message arrived at a node. `node` is empty for the node that got the message
    /// from its client.
    fn span_id(&self, node: &str) -> u64 {
        let own = splitmix64(self.id.origin ^ splitmix64(u64::from(self.id.worker) ^ splitmix64(self.id.sequence)));
        node.bytes().fold(own, |hash, byte| splitmix64(hash ^ u64::from(byte)))
    }
}

/// Spreads a number over all 64 bits, by the last steps of SplitMix64. Every version must compute the same.
const fn splitmix64(number: u64) -> u64 {
    let number = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let number = (number ^ number >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let number = (number ^ number >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    number ^ number >> 31
}

/// Parses `VERSION-TRACE-PARENT-FLAGS` of the W3C Trace Context. Returns the trace id, the publisher's span id, and the
/// sampled flag.
fn parse_traceparent(text: &str) -> Option<(u128, u64, bool)> {
    let digits = |from: usize, to: usize| {
        text.get(from..to).filter(|part| part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')))
    };
    let has_dashes = [2, 35, 52].iter().all(|at| text.as_bytes().get(*at) == Some(&b'-'));
    let is_known = text.len() == 55 || text.len() > 55 && !text.starts_with("00") && text.as_bytes()[55] == b'-';
    let version = digits(0, 2).filter(|version| *version != "ff" && has_dashes && is_known);
    let trace = u128::from_str_radix(digits(3, 35)?, 16).ok().filter(|trace| *trace != 0)?;
    let span = u64::from_str_radix(digits(36, 52)?, 16).ok().filter(|span| *span != 0)?;
    let flags = u8::from_str_radix(digits(53, 55)?, 16).ok()?;
    version.map(|_| (trace, span, flags & 1 == 1))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    fn message(sequence: u64, traceparent: Option<&str>) -> Message {
        let text = |text: &str| [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat();
        let property =
            |value| [vec![1, 1, 38], text("a"), text("b"), vec![38], text("traceparent"), text(value)].concat();
        let mut message = Message::new("t", &traceparent.map(property).unwrap_or_default(), b"");
        message.id = MessageId { origin: 7, worker: 1, sequence };
        message
    }

    #[test]
    fn sampling_is_the_same_on_every_node() {
        let nodes =
            [MessageTraces::new(NonZeroU64::new(10).unwrap()), MessageTraces::new(NonZeroU64::new(10).unwrap())];
        let [here, there] = nodes.map(|message_traces| {
            (1..=10_000).filter_map(|at| message_traces.of(&message(at, None))).collect::<Vec<_>>()
        });
        assert_eq!(here, there);
        assert!((900..1_100).contains(&here.len()), "{}", here.len());
    }

    #[test]
    fn spans_on_several_nodes_form_one_trace() {
        let message_trace = MessageTraces::new(NonZeroU64::MIN).of(&message(1, None)).unwrap();
        let (received, forwarded) = (message_trace.received(1, vec![]), message_trace.forwarded(2, "n2", vec![]));
        let (here, there) = (message_trace.delivered(3, 7, "n1", vec![]), message_trace.delivered(3, 8, "n2", vec![]));
        assert_eq!((received.parent, forwarded.parent, here.parent), (0, received.span, received.span));
        assert_eq!(there.parent, forwarded.span);
        let mut spans = [&received, &forwarded, &here, &there].map(|step| step.span);
        spans.sort_unstable();
        assert!(spans.windows(2).all(|two| two[0] != two[1]), "{spans:?}");
    }

    #[test]
    fn traceparent_sets_parent_and_sampling() {
        let message_traces = MessageTraces::new(NonZeroU64::MAX);
        let step = message_traces.of(&message(1, Some(TRACEPARENT))).unwrap().received(1, vec![]);
        assert_eq!((step.trace, step.parent), (0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c, 0xb7ad_6b71_6920_3331));
        let all = MessageTraces::new(NonZeroU64::MIN);
        assert_eq!(all.of(&message(1, Some(&TRACEPARENT.replace("-01", "-00")))), None, "it is not recorded there");
        for junk in [
            "",
            "00",
            &TRACEPARENT[..54],
            &TRACEPARENT.replace('b', "B"),
            &TRACEPARENT.replace("0af7", "é7"),
            &format!("{TRACEPARENT}-x"),
        ] {
            assert_eq!(parse_traceparent(junk), None, "{junk}");
            assert!(all.of(&message(1, Some(junk))).is_some(), "junk is no parent");
        }
        assert!(parse_traceparent(&format!("01{}-later", &TRACEPARENT[2..])).is_some());
    }

    #[test]
    fn span_buffer_is_bounded() {
        let (message_traces, message) = (MessageTraces::new(NonZeroU64::MIN), message(1, None));
        let message_trace = message_traces.of(&message).unwrap();
        let long = || vec![("topic", Value::Text("é".repeat(60_000)))];
        (0..MAX_PENDING + 3).for_each(|_| message_traces.push(message_trace.received(1, long())));
        assert_eq!(message_traces.dropped(), 3);
        let taken = message_traces.take();
        assert!(
            taken.iter().all(|step| matches!(&step.fields[0].1, Value::Text(text) if text.len() == MAX_TEXT_BYTES))
        );
        message_traces.push(message_trace.received(1, vec![]));
        assert_eq!((message_traces.take().len(), message_traces.dropped()), (1, 3), "there is room again");
    }
}
