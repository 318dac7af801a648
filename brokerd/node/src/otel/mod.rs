//! Exports metrics and the traces of sampled messages to OpenTelemetry collectors by OTLP. Never blocks other work:
//! data that a collector does not accept is dropped and counted.

mod metric_export;
mod post;
mod spans;

use std::sync::Arc;
use std::time::Duration;

use brokerd_admin::health::Subject;
use brokerd_base::alarms::{AlarmCause, Board, Description, command_with_name};
use brokerd_base::escape_for_log;
use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::time::wall_nanos;
use brokerd_base::trace::MessageTraces;
use brokerd_config::{self as config, Collector, Protocol};
use prost::Message;
use proto::otlp::{AnyValue, InstrumentationScope, KeyValue, PartialSuccess, Resource, any_value};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Parts {
    pub settings: config::Otel,
    pub node: String,
    pub subject: Arc<dyn Subject>,
    /// The steps of sampled messages, if they are recorded.
    pub ways: Option<Arc<MessageTraces>>,
    /// Receives an alarm if the collector accepts nothing.
    pub alarms: Arc<Board>,
    pub counters: Arc<Counters>,
}

/// The gRPC paths for both kinds of reports.
const METRICS_PATH: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
const TRACES_PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// The result of the last report of one kind.
#[derive(Default)]
struct ExportStatus {
    /// The collector that did not accept the last report, and the reason.
    error: Option<(Collector, String)>,
    /// The last logged reason for a partial refusal.
    last_logged: Option<String>,
}

/// Sends reports until `stop`. Returns at once if no collector is configured.
pub(crate) async fn run(parts: Parts, stop: CancellationToken) {
    let (figures, steps) = (parts.settings.figures.clone(), parts.settings.steps.clone());
    if figures.is_none() && steps.is_none() {
        return;
    }
    let (every, began) = (parts.settings.metrics, wall_nanos());
    let (mut told, mut of_steps, mut of_figures) = (Instant::now(), ExportStatus::default(), ExportStatus::default());
    let look = POLL_INTERVAL.min(if every.is_zero() { POLL_INTERVAL } else { every });
    while tokio::time::timeout(look, stop.cancelled()).await.is_err() {
        let telling = async {
            if let Some(to) = &steps {
                parts.export_spans(to, &mut of_steps).await;
            }
            if let Some(to) = figures.as_ref().filter(|_| !every.is_zero() && told.elapsed() >= every) {
                told = Instant::now();
                parts.export_metrics(to, began, &mut of_figures).await;
            }
        };
        if stop.run_until_cancelled(telling).await.is_none() {
            return;
        }
        let trouble = of_steps.error.as_ref().or(of_figures.error.as_ref());
        parts.alarms.report("otel", trouble.map(|(to, why)| alarm(to, why)).into_iter().collect(), Instant::now());
    }
}

fn alarm(to: &Collector, why: &str) -> AlarmCause {
    let Collector { base, path, protocol, .. } = to;
    let path = if matches!(path.as_str(), "/v1/metrics" | "/v1/traces") { path } else { "" }; // others may have a key
    let (by, next) = match protocol {
        Protocol::Http => {
            ("http/protobuf", command_with_name("curl -i", &format!("{base}{path}"), "brokerctl conf show"))
        }
        Protocol::Grpc => ("grpc", "brokerctl conf show otel".into()),
    };
    let what = Description::new(
        format!("the OpenTelemetry collector at {base} does not accept reports over {by}: {why}"),
        "Metrics and traces are lost. Clients are not affected. Check the collector, `otel.endpoint` and \
         `otel.protocol`.",
    );
    AlarmCause::warning("otel", base, what, next)
}

impl Parts {
    async fn export_spans(&self, to: &Collector, fate: &mut ExportStatus) {
        let Some(message_traces) = &self.ways else { return };
        let steps = message_traces.take();
        let count = steps.len();
        if count > 0 {
            let report = spans::request(self.resource(), steps);
            self.export(to, TRACES_PATH, report, fate).await;
            if fate.error.is_some() {
                message_traces.lost(count);
            }
        }
        self.counters.add(Counter::OtelDropped, message_traces.dropped() - self.counters.get(Counter::OtelDropped));
    }

    async fn export_metrics(&self, to: &Collector, began: u64, fate: &mut ExportStatus) {
        let (figures, histograms) = (self.subject.figures().await, self.subject.histograms());
        let report = metric_export::request(self.resource(), &figures, &histograms, began, wall_nanos());
        self.export(to, METRICS_PATH, report, fate).await;
    }

    async fn export<M>(&self, to: &Collector, service: &'static str, report: M, fate: &mut ExportStatus)
    where
        M: Message + Default + 'static,
    {
        match post::post(to, service, report).await {
            Ok(refused) => {
                self.counters.inc(Counter::OtelExports);
                self.counters.add(Counter::OtelRejected, u64::try_from(refused.rejected).unwrap_or(0));
                let (rejected, is_whole) = (refused.rejected, refused == PartialSuccess::default());
                let reason = (!is_whole).then_some(refused.error_message);
                if let Some(reason) = reason.as_deref().filter(|_| reason != fate.last_logged) {
                    let reason = escape_for_log(reason);
                    let endpoint = &to.base;
                    tracing::warn!(endpoint, rejected, reason, "OpenTelemetry refuses a part of what it takes");
                }
                (fate.error, fate.last_logged) = (None, reason);
            }
            Err(why) => {
                self.counters.inc(Counter::OtelFailures);
                fate.error = Some((to.clone(), why));
            }
        }
    }

    /// Describes this node with the attribute names of OpenTelemetry.
    fn resource(&self) -> Resource {
        let own = [
            ("service.name", self.settings.service.as_str()),
            ("service.instance.id", &self.node),
            ("service.version", env!("CARGO_PKG_VERSION")),
        ];
        let given = self.settings.attributes.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        Resource { attributes: own.into_iter().chain(given).map(|(key, value)| attribute(key, text(value))).collect() }
    }
}

fn scope() -> InstrumentationScope {
    InstrumentationScope { name: "brokerd".into(), version: env!("CARGO_PKG_VERSION").into() }
}

fn attribute(key: &str, value: any_value::Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

fn text(value: &str) -> any_value::Value {
    any_value::Value::StringValue(value.to_owned())
}
