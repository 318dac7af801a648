//! `[otel]`: export of metrics and traces to OpenTelemetry. Unset keys fall back to the standard `OTEL_*` variables.
//! All programs of a machine share those, so an unsupported value only causes a warning.

use std::time::Duration;

use hyper::Uri;
use hyper::header::{HeaderName, HeaderValue};

use super::discovery::is_url;
use super::notation::parse_duration;
use super::problem::without_password;
use super::reader::Reader;
use super::{Problem, Secret, Source, Sources};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Otel {
    /// The collector for metrics.
    pub figures: Option<Collector>,
    /// The collector for message traces.
    pub steps: Option<Collector>,
    /// `service.name` in all reports.
    pub service: String,
    pub attributes: Vec<(String, String)>,
    /// The interval between reports of all metrics; 0 is off.
    pub metrics: Duration,
    /// One in this many messages is traced across the nodes; 0 is off.
    pub sample: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collector {
    /// `http://host:port`
    pub base: String,
    /// The path for HTTP. gRPC has its own path.
    pub path: String,
    pub protocol: Protocol,
    /// Additional headers, usually an API key of the receiver.
    pub headers: Vec<(String, Secret)>,
    pub timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1 with protobuf bodies.
    Http,
    Grpc,
}

const ENDPOINT_HINT: &str = "http:// and a host, with a port if it is not 80, as in http://127.0.0.1:4318";
const NO_TLS_WARNING: &str = "TLS is not supported, so nothing is reported: use http://HOST:PORT. For a collector with TLS, \
                      run a local collector that forwards the reports";

fn parse_endpoint(text: &str) -> Option<String> {
    (text.starts_with("http://") && is_url(text)).then(|| text.to_owned())
}

fn parse_protocol(text: &str) -> Option<Protocol> {
    match text {
        "http/protobuf" => Some(Protocol::Http),
        "grpc" => Some(Protocol::Grpc),
        _ => None,
    }
}

pub(super) fn read(r: &mut Reader, sources: &Sources) -> Otel {
    let period = "0s, or a time with its unit (ms, s, m, h, d), from 100ms to 1d";
    let fits = |it: &Duration| it.is_zero() || (Duration::from_millis(100)..=Duration::from_secs(86_400)).contains(it);
    let keys = ExporterKeys {
        endpoint: r.text("otel.endpoint", ENDPOINT_HINT, parse_endpoint),
        protocol: r.text("otel.protocol", "http/protobuf or grpc", parse_protocol),
    };
    let attributes = parse_pairs(sources.variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default());
    let named = attributes.iter().find(|(name, _)| name == "service.name").map(|(_, value)| value.clone());
    let interval = sources.variable("OTEL_METRIC_EXPORT_INTERVAL").and_then(|millis| millis.parse().ok());
    let metrics = r.text("otel.metrics", period, |text| parse_duration(text).filter(fits));
    Otel {
        figures: collector(r, sources, &keys, ("METRICS", "/v1/metrics")),
        steps: collector(r, sources, &keys, ("TRACES", "/v1/traces")),
        service: sources.variable("OTEL_SERVICE_NAME").map(str::to_owned).or(named).unwrap_or_else(|| "brokerd".into()),
        attributes: attributes.into_iter().filter(|(name, _)| !name.starts_with("service.")).collect(),
        metrics: metrics
            .or_else(|| interval.map(Duration::from_millis).filter(fits))
            .unwrap_or(Duration::from_secs(60)),
        sample: r.integer("otel.sample", 0, 0..=u64::from(u32::MAX)),
    }
}

struct ExporterKeys {
    endpoint: Option<String>,
    protocol: Option<Protocol>,
}

/// Precedence: the keys, then the variables for this signal, then the variables for all signals
/// (opentelemetry.io/docs/specs/otel/protocol/exporter).
fn collector(r: &mut Reader, sources: &Sources, keys: &ExporterKeys, (kind, path): (&str, &str)) -> Option<Collector> {
    let variable = |name: &str| {
        let names = [format!("OTEL_EXPORTER_OTLP_{kind}_{name}"), format!("OTEL_EXPORTER_OTLP_{name}")];
        names.into_iter().find_map(|name| sources.variable(&name).map(|value| (name.clone(), value.trim())))
    };
    let (base, path) = match &keys.endpoint {
        Some(base) => (base.clone(), path.to_owned()),
        None if r.is_set("otel.endpoint") || !is_enabled(sources, kind) => return None,
        None => {
            let (name, url) = variable("ENDPOINT")?;
            let Some((base, given)) = split_url(url) else {
                warn(r, &name, without_password(url), NO_TLS_WARNING);
                return None;
            };
            // A signal-specific variable has the full URL.
            let is_whole = name.contains(kind);
            (base, if is_whole { given.to_owned() } else { format!("{}{path}", given.trim_end_matches('/')) })
        }
    };
    let asked = variable("PROTOCOL").and_then(|(name, value)| {
        let known = parse_protocol(value);
        if known.is_none() {
            let why = "unsupported protocol: using http/protobuf at the same address. Supported are http/protobuf and \
                       grpc";
            warn(r, &name, value.to_owned(), why);
        }
        known
    });
    // The specification assigns a port to each protocol. The variable may be meant for other programs, so port 4318
    // always means HTTP.
    let protocol = match base.rsplit(':').next() {
        _ if keys.protocol.is_some() => keys.protocol,
        Some("4318") => Some(Protocol::Http),
        Some("4317") => asked.or(Some(Protocol::Grpc)),
        _ => asked,
    };
    let mut headers = Vec::new();
    if let Some((name, given)) = variable("HEADERS") {
        for (key, value) in parse_pairs(given) {
            if HeaderName::try_from(&key).is_ok() && HeaderValue::try_from(&value).is_ok() {
                headers.push((key.to_lowercase(), Secret::new(value)));
            } else {
                warn(r, &name, "(not shown)".into(), "ignored an invalid header: expected NAME=VALUE,...");
            }
        }
    }
    let timeout = variable("TIMEOUT").and_then(|(_, millis)| millis.parse().ok()).unwrap_or(10_000);
    Some(Collector {
        base,
        path,
        protocol: protocol.unwrap_or(Protocol::Http),
        headers,
        timeout: Duration::from_millis(timeout.clamp(100, 60_000)),
    })
}

/// Whether the variables enable OTLP export for this signal.
fn is_enabled(sources: &Sources, kind: &str) -> bool {
    let is_off = sources.variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let exporters = sources.variable(&format!("OTEL_{kind}_EXPORTER"));
    !is_off && exporters.is_none_or(|names| names.split(',').any(|name| name.trim() == "otlp"))
}

/// Splits a URL into `http://host:port` and the path.
fn split_url(url: &str) -> Option<(String, &str)> {
    let uri: Uri = url.parse().ok()?;
    let base = parse_endpoint(&format!("{}://{}", uri.scheme_str()?, uri.authority()?))?;
    let path = url.get(base.len()..).filter(|path| !path.is_empty()).unwrap_or("/");
    Some((base, path))
}

/// Parses `name=value,name=value`. The values may be percent-encoded.
fn parse_pairs(text: &str) -> Vec<(String, String)> {
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let value = percent_encoding::percent_decode_str(value.trim()).decode_utf8().ok()?;
        Some((name.trim().to_owned(), value.into_owned()))
    };
    text.split(',').filter_map(pair).collect()
}

fn warn(r: &mut Reader, name: &str, value: String, why: &str) {
    let problem = Problem {
        key: name.to_owned(),
        value: Some(value),
        source: Source::Environment(name.to_owned()),
        why: why.into(),
    };
    r.warn_once(problem);
}
