//! Converts steps of messages to OTLP spans.

use brokerd_base::trace::{MessageSpan, SpanOperation, Value};
use proto::otlp::any_value::Value as Any;
use proto::otlp::{ExportTraceServiceRequest, Resource, ResourceSpans, ScopeSpans, Span, SpanKind};

use super::{attribute, scope, text};

pub(super) fn request(resource: Resource, steps: Vec<MessageSpan>) -> ExportTraceServiceRequest {
    let spans = steps.into_iter().map(span).collect();
    let scope_spans = vec![ScopeSpans { scope: Some(scope()), spans }];
    ExportTraceServiceRequest { resource_spans: vec![ResourceSpans { resource: Some(resource), scope_spans }] }
}

fn span(step: MessageSpan) -> Span {
    // Span names must be few, so the topic is an attribute.
    let (name, kind) = match step.what {
        SpanOperation::Receive => ("receive", SpanKind::Consumer),
        SpanOperation::Forward => ("forward", SpanKind::Producer),
        SpanOperation::Deliver => ("deliver", SpanKind::Producer),
    };
    let value = |value| match value {
        Value::Text(text) => Any::StringValue(text),
        Value::Number(number) => Any::IntValue(i64::try_from(number).unwrap_or(i64::MAX)),
        Value::Flag(flag) => Any::BoolValue(flag),
    };
    let system = [attribute("messaging.system", text("mqtt"))];
    let fields = step.fields.into_iter().map(|(key, one)| attribute(key, value(one)));
    Span {
        trace_id: step.trace.to_be_bytes().into(),
        span_id: step.span.to_be_bytes().into(),
        parent_span_id: if step.parent == 0 { Vec::new() } else { step.parent.to_be_bytes().into() },
        name: name.into(),
        kind: kind.into(),
        start_time_unix_nano: step.begun,
        end_time_unix_nano: step.ended,
        attributes: system.into_iter().chain(fields).collect(),
    }
}
