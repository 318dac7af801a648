//! This node's metrics for Grafana dashboards made for EMQX. `/metrics` at `health.listen` has them with our own names.

use std::fmt::Write;

use brokerd_admin::health::Figure;
use hyper::StatusCode;
use proto::admin::node_question::Question;
use proto::admin::{Certificate, Nothing};

use super::metrics::aliases;
use super::nodes::is_running;
use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::Node;

/// Names that EMQX uses only for Prometheus, with ours.
const PROMETHEUS_ALIASES: [(&str, &str); 3] = [
    ("packets_connect", "packets.connect.received"),
    ("vm_total_memory", "memory.limit.bytes"),
    ("vm_used_memory", "memory.used.bytes"),
];

pub(super) async fn scrape(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    if call.param("mode")?.is_some_and(|mode| mode != "node") {
        return Err(ApiError::bad_param("`mode` must be node: scrape each node separately"));
    }
    let members = node.asker.members();
    let running = members.iter().filter(|member| is_running(member)).count();
    let mut page = render(&node.subject.figures().await);
    write(&mut page, "cluster_nodes_running", "gauge", running as u64);
    write(&mut page, "cluster_nodes_stopped", "gauge", (members.len() - running) as u64);
    write_certificates(&mut page, node).await;
    Ok(answer::with_bytes(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", page))
}

fn render(figures: &[Figure]) -> String {
    let mut page = String::with_capacity(figures.len() * 96);
    for figure in figures {
        let kind = if figure.is_counter { "counter" } else { "gauge" };
        let others = PROMETHEUS_ALIASES.iter().filter(|(_, own)| *own == figure.name).map(|(name, _)| *name);
        for name in [figure.name].into_iter().chain(aliases(figure.name)).chain(others) {
            write(&mut page, &name.replace('.', "_"), kind, figure.value);
        }
    }
    page
}

fn write(page: &mut String, name: &str, kind: &str, value: u64) {
    let _ = writeln!(page, "# TYPE emqx_{name} {kind}\nemqx_{name} {value}");
}

/// The expiry of the listeners' certificates, in seconds since 1970. On an error, the other metrics are still served.
async fn write_certificates(page: &mut String, node: &Node) {
    let rows =
        node.rows::<Certificate>(Question::Certificates(Nothing {}), node.local_target()).await.unwrap_or_default();
    let mut kind = "# TYPE emqx_cert_expiry_at gauge\n";
    for (_, row) in rows.iter().filter(|(_, row)| row.expires > 0) {
        // The certificates of the API and of `admin.listen` have no kind.
        let Some((of, name)) = row.listener.split_once(':') else { continue };
        let labels = format!("listener_type={of:?},listener_name={name:?}");
        let _ = writeln!(page, "{}emqx_cert_expiry_at{{{labels}}} {}", std::mem::take(&mut kind), row.expires);
    }
}

#[test]
fn metrics_have_all_emqx_aliases() {
    let figure = |name, is_counter| Figure { name, value: 3, is_counter, help: "" };
    let page = render(&[figure("packets.connect.received", true), figure("subscriptions.count", false)]);
    let names: Vec<&str> = page.lines().filter_map(|line| line.strip_suffix(" 3")).collect();
    let wanted = [
        "emqx_packets_connect_received",
        "emqx_client_connect",
        "emqx_packets_connect",
        "emqx_subscriptions_count",
        "emqx_suboptions_count",
        "emqx_subscribers_count",
    ];
    assert_eq!(names, wanted);
    assert!(page.contains("# TYPE emqx_client_connect counter\n"), "{page}");
}
