//! `brokerctl bench` with a real broker. Its counts match what was sent, and it reports violated guarantees.

mod connections;
mod devices;
mod faults;
mod messages;
mod offline;

use serde_json::Value;
use tests::ctl::Ctl;
use tests::node::{Node, NodeOptions};

async fn node() -> Node {
    Node::start(NodeOptions::single("n1")).await
}

/// The report of a run without faults.
async fn bench(node: &Node, line: &str) -> Value {
    let (target, pid) = (node.mqtt().to_string(), node.pid().to_string());
    let words = ["--target", &target, "--pid", &pid];
    bench_at(&words, line).await
}

async fn bench_at(words: &[&str], line: &str) -> Value {
    let line: Vec<_> = ["bench"].into_iter().chain(line.split(' ')).chain(words.iter().copied()).collect();
    Ctl::new("unix:/nowhere").run(&line).await.ok()
}

#[track_caller]
fn assert_counts(report: &Value, about: &str, figures: &[(&str, u64)]) {
    for (name, value) in figures {
        assert_eq!(report[*name], *value, "{about}: `{name}` in {report}");
    }
}

/// Checks that these values exist and are above 0.
#[track_caller]
fn assert_measured(report: &Value, about: &str, figures: &[&str]) {
    for name in figures {
        assert!(report[*name].as_f64().is_some_and(|value| value > 0.0), "{about}: `{name}` in {report}");
    }
}
