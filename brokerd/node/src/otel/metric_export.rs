//! Converts metrics to OTLP. If a collector passes them on to Prometheus, they have the same names as at `/metrics`.

use brokerd_admin::health::Figure;
use brokerd_base::metrics;
use proto::otlp::metric::Data;
use proto::otlp::{
    AggregationTemporality, ExportMetricsServiceRequest, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint,
    Resource, ResourceMetrics, ScopeMetrics, Sum,
};

use super::scope;

const CUMULATIVE: i32 = AggregationTemporality::Cumulative as i32;

/// The metrics at the time `now`, of a node that started at `began`.
pub(super) fn request(
    resource: Resource,
    figures: &[Figure],
    histograms: &[metrics::Histogram],
    began: u64,
    now: u64,
) -> ExportMetricsServiceRequest {
    let metrics = figures.iter().map(|it| counter_or_gauge(it, began, now));
    let metrics = metrics.chain(histograms.iter().map(|it| histogram(it, began, now))).collect();
    let scope_metrics = vec![ScopeMetrics { scope: Some(scope()), metrics }];
    ExportMetricsServiceRequest { resource_metrics: vec![ResourceMetrics { resource: Some(resource), scope_metrics }] }
}

fn counter_or_gauge(figure: &Figure, began: u64, now: u64) -> Metric {
    let as_int = i64::try_from(figure.value).unwrap_or(i64::MAX);
    let start_time_unix_nano = if figure.is_counter { began } else { 0 };
    let point = NumberDataPoint { start_time_unix_nano, time_unix_nano: now, as_int };
    let data_points = vec![point];
    let (name, data) = if figure.is_counter {
        let sum = Sum { data_points, aggregation_temporality: CUMULATIVE, is_monotonic: true };
        (figure.name, Data::Sum(sum))
    } else {
        (figure.name.strip_suffix(".count").unwrap_or(figure.name), Data::Gauge(Gauge { data_points }))
    };
    Metric { name: format!("brokerd.{name}"), description: figure.help.into(), unit: String::new(), data: Some(data) }
}

fn histogram(histogram: &metrics::Histogram, began: u64, now: u64) -> Metric {
    let seconds = |micros: u64| micros as f64 / 1_000_000.0;
    let point = HistogramDataPoint {
        start_time_unix_nano: began,
        time_unix_nano: now,
        count: histogram.counts.iter().sum(),
        sum: seconds(histogram.micros),
        bucket_counts: histogram.counts.clone(),
        explicit_bounds: histogram.bounds.iter().map(|bound| seconds(*bound)).collect(),
    };
    let data = Data::Histogram(Histogram { data_points: vec![point], aggregation_temporality: CUMULATIVE });
    let name = histogram.name.strip_suffix(".seconds").unwrap_or(histogram.name);
    Metric { name: format!("brokerd.{name}"), description: histogram.help.into(), unit: "s".into(), data: Some(data) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_prometheus_without_suffixes() {
        let named = |name, is_counter| counter_or_gauge(&Figure { name, value: 7, is_counter, help: "" }, 1, 2).name;
        assert_eq!(named("packets.puback.sent", true), "brokerd.packets.puback.sent");
        assert_eq!(named("live_connections.count", false), "brokerd.live_connections");
        let (name, bounds) = ("store.commit.seconds", &[250, 1_000_000][..]);
        let metric =
            histogram(&metrics::Histogram { name, help: "", bounds, counts: vec![2, 3, 1], micros: 1_500_000 }, 1, 2);
        assert_eq!((metric.name.as_str(), metric.unit.as_str()), ("brokerd.store.commit", "s"));
        let Some(Data::Histogram(Histogram { data_points, .. })) = metric.data else { panic!("no histogram") };
        let point = &data_points[0];
        assert_eq!((point.count, point.sum, point.explicit_bounds.as_slice()), (6, 1.5, &[0.000_25, 1.0][..]));
    }
}
