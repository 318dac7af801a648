//! `brokerctl rules test` without a broker, `rules try` on live traffic, and what the other commands print.

use serde_json::json;
use tempfile::TempDir;
use tests::ctl::Ctl;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

const HIGH_TEMP_SQL: &str = "SELECT payload.temp AS temp, clientid FROM \"sensors/#\" WHERE payload.temp > 30";

struct TempFiles(TempDir);

impl TempFiles {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.0.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    fn no_broker(&self) -> Ctl {
        Ctl::new(&format!("unix:{}/none.sock", self.0.path().display()))
    }
}

#[tokio::test]
async fn test_shows_rows_reasons_and_errors_without_a_broker() {
    let files = TempFiles::new();
    let (ctl, hot) = (files.no_broker(), files.write("hot.sql", HIGH_TEMP_SQL));
    let test = async |payload: &str| {
        let action = "republish:alerts/${clientid}";
        ctl.table(&["rules", "test", &hot, "--topic", "sensors/7", "--payload", payload, "--action", action]).await
    };
    let passed = test(r#"{"temp": 31}"#).await;
    assert!(passed.code == 0 && passed.stdout.contains(r#""temp":31"#), "{passed:?}");
    assert!(passed.stdout.contains("alerts/client-1"), "{passed:?}");
    let cold = test(r#"{"temp": 17}"#).await;
    assert!(cold.code == 0 && ["no row", "17", "30"].iter().all(|part| cold.stdout.contains(part)), "{cold:?}");
    let junk = test("junk").await;
    assert!(junk.code == 1 && junk.stdout.contains("cannot read the payload"), "{junk:?}");

    let copy = files.write("copy.json", r#"{"sql": "SELECT * FROM \"t\"", "actions": [{"function": "console"}]}"#);
    let words = ["rules", "test", &copy, "--topic", "t", "--payload", "\u{1b}[2J\u{9b}", "--action", "republish:u"];
    let shown = ctl.table(&words).await;
    assert!(shown.code == 0 && !shown.stdout.contains(['\u{1b}', '\u{9b}']), "{shown:?}");
}

#[tokio::test]
async fn test_reports_errors_with_location() {
    let files = TempFiles::new();
    for (name, text, why) in [
        ("a.sql", "SELECT FROM", "sql: line 1, column"),
        ("b.json", r#"{"sql": "SELECT * FROM \"t\"", "action": []}"#, "`action` is no key"),
        ("c.json", r#"{"sql": 7}"#, "sql: invalid type"),
        ("d.toml", "[rules.a]\nsql = ", "line 2"),
        ("e.toml", "[mqtt]", "has no rule"),
        ("f.toml", "rules = { a = 1 }", "is no section"),
        ("g.toml", "bridges.x = 1\nrules.a.sql = 'SELECT * FROM \"t\"'", "bridges.x.address"),
    ] {
        let refused = files.no_broker().run(&["rules", "test", &files.write(name, text), "--topic", "t"]).await;
        assert!(refused.code == 2 && refused.stderr.contains(why) && refused.stderr.contains(name), "{refused:?}");
    }
}

#[tokio::test]
async fn test_uses_the_bridges_of_a_configuration() {
    let files = TempFiles::new();
    let text = r#"
[bridges.chat]
address = "http://127.0.0.1:1/hook"
body = '{"text": "${clientid} is offline: ${reason}"}'

[rules.offline]
sql = 'SELECT * FROM "$events/client/disconnected"'
actions = ["http:chat"]

[rules.copy]
sql = 'SELECT topic FROM "t"'
actions = ["kafka:log"]
"#;
    let (ctl, file) = (files.no_broker(), files.write("brokerd.toml", text));
    let event = ["--event", "client.disconnected", "--clientid", "pump", "--context", r#"{"reason": "kicked"}"#];
    let tested = ctl.run(&[&["rules", "test", &file, "--rule", "offline"], &event[..]].concat()).await.ok();
    assert_eq!(tested[0]["outputs"][0]["payload"], r#"{"text": "pump is offline: kicked"}"#);
    let tested = ctl.run(&["rules", "test", &file, "--topic", "t"]).await.ok();
    assert_eq!(tested[0]["outputs"], json!([{ "action": "bridge:log", "payload": r#"{"topic":"t"}"# }]));
    assert_eq!(tested[1]["rows"], json!([]));
    assert_eq!(ctl.run(&["rules", "test", &file, "--topic", "t", "--rule", "other"]).await.code, 4);
}

#[tokio::test]
async fn try_shows_samples_and_sends_nothing() {
    let (node, files) = (Node::start(NodeOptions::single("n1")).await, TempFiles::new());
    let (ctl, hot) = (node.ctl(), files.write("hot.sql", HIGH_TEMP_SQL));
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("pump")).await;
    client.subscribe("alerts", 1).await;
    // The test cannot see when a trial begins, so it publishes all the time, and tries until a trial has seen that.
    let tried = eventually(3 * MAX_WAIT, "a trial with samples", async || {
        let words = ["rules", "try", &hot, "--for", "500ms", "--action", "republish:alerts"];
        let mut trying = std::pin::pin!(ctl.run(&words));
        loop {
            client.publish("sensors/7", br#"{"temp": 31}"#, 1).await;
            tokio::select! {
                biased;
                tried = &mut trying => break Some(tried.ok()).filter(|it| it["metrics"]["passed"] != 0).ok_or(String::new()),
                () = tokio::task::yield_now() => {}
            }
        }
    })
    .await;
    assert_eq!(tried["samples"][0]["report"]["outputs"][0]["topic"], "alerts", "{tried}");
    client.expect_silence().await;
    assert_eq!(ctl.run(&["rules", "list"]).await.ok(), json!([]));
    assert_eq!(ctl.run(&["rules", "try", &hot, "--for", "1h"]).await.code, 2);
}

#[tokio::test]
async fn changes_are_checked_and_audited() {
    let (node, files) = (Node::start(NodeOptions::single("n1")).await, TempFiles::new());
    let (ctl, hot) = (node.ctl(), files.write("hot.sql", HIGH_TEMP_SQL));
    ctl.run(&["rules", "add", &hot, "--on-error", "errors"]).await.ok();
    assert_eq!(ctl.run(&["rules", "add", &hot]).await.code, 1);
    assert_eq!(ctl.run(&["rules", "update", "hot", "--sql", "SELECT"]).await.code, 2);
    assert_eq!(ctl.run(&["rules", "disable", "cold"]).await.code, 4);

    Raw::connect(node.mqtt(), &Connect::v5("pump")).await.publish("sensors/7", b"junk", 1).await;
    let shown = ctl.table(&["rules", "show", "hot"]).await.stdout;
    assert!(shown.contains(HIGH_TEMP_SQL) && shown.contains("n1 sensors/7: "), "{shown}");
    let listed = ctl.table(&["rules", "list"]).await.stdout;
    let row: Vec<_> = listed.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(row, ["hot", "running", "cluster", "1", "0", "1", "sensors/#"]);

    ctl.run(&["rules", "update", &files.write("all.toml", "rules.hot.sql = 'SELECT * FROM \"t\"'")]).await.ok();
    assert_eq!(ctl.run(&["rules", "show", "hot"]).await.ok()["on_error"], json!(null), "a section is a whole rule");

    let audit = ctl.run(&["audit", "list", "--since", "1h", "--sort", "at"]).await.ok();
    let line = |row: &serde_json::Value| ["action", "subject"].map(|name| row[name].as_str().unwrap()).join(" ");
    let lines: Vec<_> = audit.as_array().unwrap().iter().map(line).collect();
    assert_eq!(lines, ["rules add hot", "rules add hot", "rules update hot", "rules disable cold", "rules update hot"]);
}
