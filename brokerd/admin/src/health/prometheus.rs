//! Writes metrics in the text format of Prometheus, version 0.0.4. Only histograms and the metrics of bridges, rules and
//! tenants have labels. Other labels could have unbounded cardinality.

use std::fmt::Write;

use brokerd_base::metrics::Histogram;

use super::{Figure, Named};

impl Figure {
    #[must_use]
    pub fn exposed_name(&self) -> String {
        let shown: String = self.name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
        if self.is_counter {
            return format!("brokerd_{shown}_total");
        }
        // Our gauges for quantities end in `.count`, which Prometheus reserves for histograms.
        format!("brokerd_{}", shown.strip_suffix("_count").unwrap_or(&shown))
    }
}

pub(super) fn render(figures: &[Figure], histograms: &[Histogram], named: &[Named]) -> String {
    let mut page = String::with_capacity(figures.len() * 192 + histograms.len() * 1_024);
    for figure in figures {
        let (name, kind) = (figure.exposed_name(), if figure.is_counter { "counter" } else { "gauge" });
        let _ = writeln!(page, "# HELP {name} {}\n# TYPE {name} {kind}\n{name} {}", figure.help, figure.value);
    }
    histograms.iter().for_each(|histogram| write_histogram(&mut page, histogram));
    write_named(&mut page, "name", named);
    page
}

pub(super) fn write_named(page: &mut String, label: &str, named: &[Named]) {
    for Named { name, is_counter, help, values } in named {
        let kind = if *is_counter { "counter" } else { "gauge" };
        let _ = writeln!(page, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (whose, value) in values {
            let whose = whose.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let _ = writeln!(page, "{name}{{{label}=\"{whose}\"}} {value}");
        }
    }
}

/// Buckets are cumulative, with upper bounds in seconds.
fn write_histogram(page: &mut String, histogram: &Histogram) {
    let name = format!("brokerd_{}", histogram.name.replace('.', "_"));
    let _ = writeln!(page, "# HELP {name} {}\n# TYPE {name} histogram", histogram.help);
    let bounds = histogram.bounds.iter().map(|micros| seconds(*micros)).chain(["+Inf".into()]);
    let mut count = 0;
    for (bound, more) in bounds.zip(&histogram.counts) {
        count += more;
        let _ = writeln!(page, "{name}_bucket{{le=\"{bound}\"}} {count}");
    }
    let _ = writeln!(page, "{name}_sum {}\n{name}_count {count}", seconds(histogram.micros));
}

fn seconds(micros: u64) -> String {
    let (whole, part) = (micros / 1_000_000, micros % 1_000_000);
    let text = format!("{whole}.{part:06}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_counters_end_in_total() {
        let figures = [
            Figure { name: "packets.puback.sent", value: 7, is_counter: true, help: "PUBACK packets to clients" },
            Figure { name: "live_connections.count", value: 3, is_counter: false, help: "Connections of clients" },
        ];
        let expected = "\
# HELP brokerd_packets_puback_sent_total PUBACK packets to clients
# TYPE brokerd_packets_puback_sent_total counter
brokerd_packets_puback_sent_total 7
# HELP brokerd_live_connections Connections of clients
# TYPE brokerd_live_connections gauge
brokerd_live_connections 3
";
        assert_eq!(render(&figures, &[], &[]), expected);
    }

    #[test]
    fn buckets_are_cumulative() {
        let (name, help, bounds) = ("store.commit.seconds", "Commits", &[250, 1_000_000][..]);
        let histogram = Histogram { name, help, bounds, counts: vec![2, 3, 1], micros: 61_000_500 };
        let expected = "\
# HELP brokerd_store_commit_seconds Commits
# TYPE brokerd_store_commit_seconds histogram
brokerd_store_commit_seconds_bucket{le=\"0.00025\"} 2
brokerd_store_commit_seconds_bucket{le=\"1\"} 5
brokerd_store_commit_seconds_bucket{le=\"+Inf\"} 6
brokerd_store_commit_seconds_sum 61.0005
brokerd_store_commit_seconds_count 6
";
        assert_eq!(render(&[], &[histogram], &[]), expected);
    }
}
