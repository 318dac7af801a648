//! The metrics for Prometheus, with the alert rules and the dashboard that use them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tests::http::get;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

fn config(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../config").join(name)
}

/// The complaints of promtool. `None` if there are none, or if promtool is missing.
fn promtool(arguments: &[&str], input: &str) -> Option<String> {
    use std::io::Write;
    let mut promtool = Command::new("promtool");
    promtool.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut promtool = match promtool.spawn() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            println!("SKIPPED: promtool is missing");
            return None;
        }
        promtool => promtool.unwrap(),
    };
    promtool.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = promtool.wait_with_output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    (!output.status.success()).then(|| String::from_utf8_lossy(&said).into_owned())
}

fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("brokerd_")).collect()
}

#[tokio::test]
async fn alerts_and_dashboard_use_existing_metrics() {
    let options =
        NodeOptions::clustered("n1", &[]).set("health.listen", "127.0.0.1:0").set("persistence.backend", "disk");
    let options = options
        .set("bridges.shop.address", &format!("http://{}", tests::ports::free()))
        .set("bridges.shop.topic", "['orders/#']");
    let node = Node::start(options).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("one").persistent()).await;
    client.subscribe("t", 1).await;
    client.publish("t", b"x", 1).await;
    let page = eventually(MAX_WAIT, "the node runs the bridge", async || {
        let (status, page) = get(node.health(), "/metrics").await.unwrap();
        assert_eq!(status, 200);
        if page.contains("brokerd_bridge_up{") { Ok(page) } else { Err(page) }
    })
    .await;
    // Two names are older than the rule that times are in seconds, and break it.
    let is_old = |line: &&str| !line.contains("_microseconds") && !line.contains("_milliseconds");
    let checked: Vec<_> = page.lines().filter(is_old).collect();
    assert_eq!(promtool(&["check", "metrics"], &(checked.join("\n") + "\n")), None);
    let commits = page.lines().find_map(|line| line.strip_prefix("brokerd_store_commit_seconds_count "));
    assert!(commits.unwrap().parse::<u64>().unwrap() > 0, "{page}");

    let served = metric_names(&page);
    for file in ["prometheus/alerts.yaml", "grafana/brokerd.json"] {
        let text = std::fs::read_to_string(config(file)).unwrap();
        let unknown: Vec<_> = metric_names(&text).difference(&served).copied().collect();
        assert!(unknown.is_empty(), "{file} asks for what is not served: {unknown:?}");
    }
}

#[test]
fn alert_rules_pass_their_tests() {
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/alerts.yaml");
    assert_eq!(promtool(&["test", "rules", cases], ""), None);
}

#[test]
fn dashboard_queries_are_valid() {
    let text = std::fs::read_to_string(config("grafana/brokerd.json")).unwrap();
    let dashboard: serde_json::Value = serde_json::from_str(&text).unwrap();
    let targets = dashboard["panels"].as_array().unwrap().iter().filter_map(|panel| panel["targets"].as_array());
    let questions: Vec<_> = targets.flatten().map(|target| target["expr"].as_str().unwrap()).collect();
    assert!(questions.len() > 20, "{questions:?}");
    // promtool reads only rules, so each expression becomes one.
    let rule = |(number, question): (usize, &&str)| {
        let question = question.replace("$__rate_interval", "5m").replace("$job", "brokerd");
        serde_json::json!({ "record": format!("question:{number}"), "expr": question })
    };
    let rules: Vec<_> = questions.iter().enumerate().map(rule).collect();
    let groups = serde_json::json!({ "groups": [{ "name": "dashboard", "rules": rules }] });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), groups.to_string()).unwrap();
    assert_eq!(promtool(&["check", "rules", file.path().to_str().unwrap()], ""), None);
}
