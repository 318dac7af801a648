//! A reload applies all changes or none. Also covers keys that need a restart, and the output for operators.

use serde_json::json;
use tests::users::AuthFiles;

use super::*;

#[tokio::test]
async fn dry_run_shows_the_difference_and_changes_nothing() {
    let it = ConfiguredNode::start("").await;
    it.write("mqtt.max_inflight = 7\nnode.drain_rate = 9");
    let shown = it.node.ctl().table(&["conf", "reload", "--dry-run"]).await;
    let wanted = "n1: would change 1 key\n  mqtt.max_inflight: 100 -> 7\n\
                  n1: a restart is needed for 1 key\n  node.drain_rate: 500 -> 9\n";
    assert_eq!((shown.code, shown.stdout.as_str()), (0, wanted));
    assert_eq!(it.value("mqtt.max_inflight").await, "100");
    it.wait_for_alarm("restart_pending", false).await;
}

#[tokio::test]
async fn restart_stays_pending_until_the_file_is_changed_back() {
    let it = ConfiguredNode::start("").await;
    let changes = json!([
        { "key": "mqtt.max_inflight", "old": "100", "new": "7", "needs_restart": false },
        { "key": "mqtt.retain_available", "old": "true", "new": "false", "needs_restart": true },
    ]);
    let wanted = json!({ "n1": { "applied": true, "error": null, "changes": changes, "warnings": [] } });
    assert_eq!(it.reload("mqtt.max_inflight = 7\nmqtt.retain_available = false").await, wanted);
    assert_eq!([it.value("mqtt.max_inflight").await, it.value("mqtt.retain_available").await], ["7", "true"]);
    it.client("a").await.publish_retained("still/possible", b"x", 1).await;
    for command in ["status", "doctor"] {
        let said = it.node.ctl().table(&[command]).await.stdout;
        assert!(said.contains("mqtt.retain_available"), "{said}");
    }
    it.wait_for_log("a changed key needs a restart").await;
    it.reload("mqtt.max_inflight = 7").await;
    it.wait_for_alarm("restart_pending", false).await;
    eventually(MAX_WAIT, "the audit log has the reload", async || {
        let audit = it.node.ctl().run(&["audit", "list"]).await.stdout;
        if audit.contains("conf reload") { Ok(()) } else { Err(audit) }
    })
    .await;
}

#[tokio::test]
async fn any_error_changes_nothing() {
    let it = ConfiguredNode::start("").await;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let free = tests::ports::free();
    for (wrong, named) in [
        ("mqtt.max_inflite = 1".to_owned(), "mqtt.max_inflite"),
        ("auth.password_file = '/nonexistent/passwords'".to_owned(), "auth.password_file"),
        (format!("listeners.tcp.z.bind = '{}'", taken.local_addr().unwrap()), "listeners.tcp.z.bind"),
    ] {
        let answer = it.try_reload(&format!("mqtt.max_inflight = 7\nlisteners.tcp.a.bind = '{free}'\n{wrong}")).await;
        assert!(answer.code == 1 && answer.stderr.contains(named), "{answer:?}");
        assert_eq!(it.value("mqtt.max_inflight").await, "100");
        assert!(is_closed(free).await);
    }
}

#[tokio::test]
async fn error_on_one_node_changes_no_node() {
    let [first, second] = ConfiguredNode::pair("").await;
    second.write("mqtt.max_inflight = 0");
    let answer = first.try_reload("mqtt.max_inflight = 7").await;
    assert!(answer.code == 1 && answer.stderr.contains("nothing was changed, because the check failed on `n2`"));
    assert_eq!(first.value("mqtt.max_inflight").await, "100");
    second.node.ctl().run(&["conf", "reload", "--node", "n1"]).await.ok();
    assert_eq!([first.value("mqtt.max_inflight").await, second.value("mqtt.max_inflight").await], ["7", "100"]);
}

#[tokio::test]
async fn equal_errors_and_changes_are_printed_once() {
    let [first, second] = ConfiguredNode::pair("").await;
    second.write("\nmqtt.max_inflight = 0");
    let said = first.try_reload("mqtt.max_inflight = 0").await.stderr;
    assert!(said.starts_with("n1, n2: mqtt.max_inflight = 0 (") && said.lines().count() == 2, "{said}");
    first.write("mqtt.max_inflight = 7");
    second.write("mqtt.max_inflight = 7");
    let said = first.node.ctl().table(&["conf", "reload"]).await.stdout;
    assert_eq!(said, "n1, n2: reloaded; changed 1 key\n  mqtt.max_inflight: 100 -> 7\n");
}

#[tokio::test]
async fn sighup_applies_the_log_settings() {
    let it = ConfiguredNode::start("").await;
    it.write("log.format = 'json'\nlog.filter = 'info,brokerd::sys=debug'");
    it.node.sighup();
    it.wait_for_log("\"reloaded the configuration\"").await;
    let level = it.node.ctl().run(&["log", "level"]).await.stdout;
    assert!(level.contains("brokerd::sys=debug"), "{level}");
}

#[tokio::test]
async fn sighup_with_an_invalid_file_still_reloads_users() {
    let files = AuthFiles::new(&["ann"], "allow all all #");
    let passwords = format!("auth.password_file = '{}'", files.passwords().display());
    let it = ConfiguredNode::start(&passwords).await;
    let mut ann = Raw::connect(it.node.mqtt(), &Connect::v5("a").login("ann", "ann")).await;
    files.write_users(&["bob"]);
    it.write(&format!("{passwords}\nmqtt.max_inflight = 0"));
    it.node.sighup();
    assert_eq!(ann.expect_close().await, Some(NOT_AUTHORIZED));
    it.wait_for_log("cannot reload the configuration: keeping the old one").await;
    it.wait_for_log("reloaded certificates").await;
}

#[tokio::test]
async fn reload_needs_a_regular_file() {
    let node = Node::start(NodeOptions { config_file: Some("/dev/null".into()), ..NodeOptions::single("n1") }).await;
    let answer = node.ctl().run(&["conf", "reload"]).await;
    assert!(answer.code == 1 && answer.stderr.contains("is not a regular file"), "{answer:?}");
}
