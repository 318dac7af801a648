//! Rules that are stored in the cluster: a change at one node applies to all, even if one of them was offline.

use serde_json::{Value, json};
use tests::cluster::{Cluster, wait_for_states};
use tests::ctl::CtlOutput;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

async fn run(node: &Node, words: &[&str]) -> Value {
    node.ctl().run(&[words, &["--timeout", "30s"]].concat()).await.ok()
}

/// Adds a rule that copies `in` to `out/ID`.
async fn add(node: &Node, id: &str) -> Value {
    add_with_action(node, id, &format!("republish:out/{id}")).await.ok()
}

/// The first rule creates a store on each node. On a busy disk, a node may confirm that too late.
async fn add_with_action(node: &Node, id: &str, action: &str) -> CtlOutput {
    let words = ["rules", "add", id, "--sql", "SELECT * FROM \"in\"", "--action", action, "--timeout", "30s"];
    let added = node.ctl().run(&words).await;
    if added.code != 3 {
        return added;
    }
    eventually(MAX_WAIT, "all nodes confirm the rule", async || {
        let enabled = node.ctl().run(&["rules", "enable", id]).await;
        if enabled.code == 3 { Err(enabled.stderr) } else { Ok(enabled) }
    })
    .await
}

fn with_users(options: NodeOptions, has_users: &str) -> NodeOptions {
    options
        .set("auth.identities", has_users)
        .set("listeners.tcp.default.allow_anonymous", "true")
        .set("authz.no_match", "allow")
}

/// The topics of the outputs for one message at this node. A last message shows that no further output follows.
async fn outputs(node: &Node) -> Vec<String> {
    let mut reader = Raw::connect(node.mqtt(), &Connect::v5(&format!("reader-{}", node.name()))).await;
    let mut writer = Raw::connect(node.mqtt(), &Connect::v5(&format!("writer-{}", node.name()))).await;
    reader.subscribe("out/#", 1).await;
    writer.publish("in", b"{}", 1).await;
    writer.publish("out/end", b"", 1).await;
    let mut topics = Vec::new();
    loop {
        match reader.receive().await.topic {
            topic if topic == "out/end" => break,
            topic => topics.push(topic),
        }
    }
    reader.disconnect().await;
    writer.disconnect().await;
    topics
}

#[tokio::test]
async fn rule_changes_apply_on_every_node() {
    let cluster = Cluster::start(2).await;
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    assert!(!first.data_dir().join("rules").exists(), "a node without rules has no store for them");
    assert_eq!(
        add(first, "a").await["nodes"],
        json!([{ "node": "n1", "error": null }, { "node": "n2", "error": null }])
    );
    assert_eq!(outputs(second).await, ["out/a"]);
    run(second, &["rules", "update", "a", "--action", "republish:out/b"]).await;
    assert_eq!(outputs(first).await, ["out/b"]);
    let shown = run(first, &["rules", "show", "a"]).await;
    assert_eq!((&shown["metrics"]["passed"], &shown["node_metrics"][1]["metrics"]["passed"]), (&json!(2), &json!(1)));
    run(first, &["rules", "reset", "a"]).await;
    run(first, &["rules", "disable", "a"]).await;
    assert_eq!(outputs(second).await, [""; 0]);
    assert_eq!(run(second, &["rules", "list"]).await[0]["metrics"]["matched"], 0);
    run(first, &["rules", "enable", "a"]).await;
    assert_eq!(outputs(second).await, ["out/b"]);
    run(first, &["rules", "delete", "a"]).await;
    assert_eq!(outputs(second).await, [""; 0]);
    assert_eq!(second.ctl().run(&["rules", "show", "a"]).await.code, 4);
    let refused = first.ctl().run(&["users", "add", "ann"]).await;
    assert!(refused.stderr.contains("auth.identities = true"), "rules bring no user database: {refused:?}");
}

#[tokio::test]
async fn rules_survive_a_restart_and_reach_a_new_node() {
    let mut first = Node::start(with_users(NodeOptions::clustered("n1", &[]), "true")).await;
    add(&first, "a").await;
    first.restart().await;
    assert_eq!(outputs(&first).await, ["out/a"]);
    let mut second = Node::start(NodeOptions::clustered("n2", &[first.cluster()])).await;
    assert_eq!(outputs(&second).await, ["out/a"], "before its first client, and without a user database");
    first.terminate().await;
    second.restart().await;
    assert_eq!(outputs(&second).await, ["out/a"], "from its own disk");
}

#[tokio::test]
async fn deletion_stays_after_a_node_was_down() {
    let mut cluster = Cluster::start(2).await;
    let [first, second] = &mut cluster.nodes[..] else { panic!("two nodes") };
    add(first, "a").await;
    second.kill9();
    wait_for_states(first, &[("n2", "down")]).await;
    run(first, &["rules", "delete", "a"]).await;
    add(first, "b").await;
    second.restart().await;
    assert_eq!(outputs(second).await, ["out/b"]);
    assert_eq!(outputs(first).await, ["out/b"]);
}

#[tokio::test]
async fn silent_node_is_named_and_catches_up() {
    let cluster = Cluster::start(2).await;
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    second.pause();
    let added = first.ctl().run(&["rules", "add", "a", "--sql", "SELECT * FROM \"in\""]).await;
    second.resume();
    // On a busy machine, the first node may already count the second one as down.
    let was_asked = added.json["nodes"].as_array().unwrap().len() == 2;
    assert_eq!(
        (added.code, added.stderr.contains("`n2`")),
        if was_asked { (3, true) } else { (0, false) },
        "{added:?}"
    );
    eventually(3 * MAX_WAIT, "n2 has the rule", async || {
        let shown = second.ctl().run(&["rules", "show", "a", "--node", "n2"]).await;
        if shown.code == 0 { Ok(()) } else { Err(shown.stderr) }
    })
    .await;
}

#[tokio::test]
async fn backup_has_rules_with_or_without_users() {
    for (has_users, backend) in [("false", "memory"), ("true", "disk")] {
        let options = |name| with_users(NodeOptions::single(name), has_users).set("persistence.backend", backend);
        let (old, directory) = (Node::start(options("old")).await, tempfile::tempdir().unwrap());
        let archive = directory.path().join("backup").display().to_string();
        add(&old, "a").await;
        add(&old, "gone").await;
        run(&old, &["rules", "delete", "gone"]).await;
        if has_users == "true" {
            run(&old, &["users", "add", "ann"]).await;
        }
        run(&old, &["data", "export", &archive]).await;
        let refused = old.ctl().run(&["data", "import", &archive]).await;
        assert!(refused.stderr.contains("it has, or had, stored rules"), "{refused:?}");

        let mut new = Node::start(options("new")).await;
        run(&new, &["data", "import", &archive]).await;
        assert_eq!(outputs(&new).await, ["out/a"]);
        new.restart().await;
        assert_eq!(outputs(&new).await, ["out/a"]);
        assert_eq!(new.ctl().run(&["users", "show", "ann"]).await.code == 0, has_users == "true");
    }
}

#[tokio::test]
async fn configured_rules_are_read_only_and_compared() {
    let options = NodeOptions::clustered("n1", &[]).set("rules.own.sql", "SELECT * FROM \"in\"");
    let first = Node::start(options.set("bridges.shop.address", "http://127.0.0.1:1/")).await;
    let second = Node::start(NodeOptions::clustered("n2", &[first.cluster()])).await;
    wait_for_states(&first, &[("n2", "up")]).await;
    let refused = first.ctl().run(&["rules", "delete", "own"]).await;
    assert!(refused.code == 1 && refused.stderr.contains("[rules.own]"), "{refused:?}");

    let added = add_with_action(&first, "a", "http:shop").await;
    assert!(added.code == 0 && added.stderr.contains("does not run on n2"), "{added:?}");
    let mut device = Raw::connect(second.mqtt(), &Connect::v5("device")).await;
    assert_eq!(device.try_publish("in", b"{}").await, 0x83, "n2 cannot make the output");
    run(&second, &["rules", "disable", "a"]).await;
    assert!(device.try_publish("in", b"{}").await < 0x80);
    assert_eq!(second.ctl().run(&["rules", "enable", "a"]).await.code, 2, "n2 lacks the bridge");

    eventually(3 * MAX_WAIT, "an alarm about n2", async || {
        let alarms = first.ctl().run(&["alarms", "list"]).await.stdout;
        if alarms.contains("rules_differ") { Ok(()) } else { Err(alarms) }
    })
    .await;
}
