//! pysparkplug as the edge node and the host, with the examples of `docs/sparkplug.md`.

use std::time::Duration;

use store::contract::servers::{Kind, Server};
use tests::wait::{eventually, within};

use super::*;

const DEADLINE: Duration = Duration::from_secs(60);

async fn run(scenario: &str, node: &Node) {
    let mut python = tokio::process::Command::new(tests::binaries::directory().join("../sparkplug-venv/bin/python"));
    python.args([concat!(env!("CARGO_MANIFEST_DIR"), "/sparkplug/plant.py"), scenario]);
    python.args([node.mqtt().ip().to_string(), node.mqtt().port().to_string()]).kill_on_drop(true);
    let output = within(DEADLINE, scenario, python.output()).await.expect("tests/needs installs pysparkplug");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// The first block in this language after a heading.
fn example(heading: &str, language: &str) -> &'static str {
    let section = include_str!("../../../../docs/sparkplug.md").split_once(&format!("## {heading}")).unwrap().1;
    section.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0
}

#[tokio::test]
async fn metrics_reach_postgres_with_their_names() {
    let (server, password) =
        (tokio::task::spawn_blocking(|| Server::start(Kind::Postgres)).await.unwrap(), file("word"));
    server.tell(example("Store metrics", "sql")).unwrap();
    let config = example("Store metrics", "toml")
        .replace("postgres://db.example.com/plant", &format!("postgres:///postgres?host={}", server.address()))
        .replace("/etc/brokerd/plant.password", password.path().to_str().unwrap());
    assert!(!config.contains("example.com"));
    let plant = Plant::start(single(), &config).await;
    run("report", &plant.node).await;
    let query = "SELECT string_agg(name || '=' || value::text, ' ' ORDER BY place) FROM metrics \
                 WHERE topic = 'spBv1.0/plant/DDATA/edge/pump' AND at = to_timestamp(1700000000)";
    let expected =
        r#"Speed=-5 Heat=21.1 Count=18446744073709551615 Doors=[true, false, false] Levels=[-1.5, "NaN"] x'); --=null"#;
    eventually(DEADLINE, "the metrics arrive", async || {
        let rows = server.tell(query);
        if rows.as_deref() == Some(expected) { Ok(()) } else { Err(format!("{rows:?}")) }
    })
    .await;
}

#[tokio::test]
async fn late_host_reads_the_certificate() {
    run("certificate", &Plant::start(single(), example("Certificates", "toml")).await.node).await;
}

#[tokio::test]
async fn rules_agree_with_the_library_on_every_field() {
    let config = r#"[rules.both]
        sql = 'SELECT spb_decode(payload) AS decoded, spb_encode(decoded) AS encoded FROM "in"'
        actions = [
            { function = "republish", args = { topic = "decoded", payload = "${decoded}", retain = true } },
            { function = "republish", args = { topic = "encoded", payload = "${encoded}", retain = true } },
        ]"#;
    run("fields", &Plant::start(single(), config).await.node).await;
}
