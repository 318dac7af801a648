//! An operator configures the cluster through one node, also while another is down.

mod losses;

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::cluster::{CONVERGE_TIMEOUT, Cluster, wait_for_states};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Will};
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::eventually;
use tests::webhook::{Recorder, Webhook};

use crate::lost_node::{FAILOVER_TIMEOUT, wait_for_replicas};

async fn ctl(node: &Node, line: &str) -> Value {
    node.ctl().run(&line.split(' ').collect::<Vec<_>>()).await.ok()
}

/// The exit code and the messages of a command that must fail.
async fn refusal(node: &Node, line: &str) -> (i32, String) {
    let output = node.ctl().run(&line.split(' ').collect::<Vec<_>>()).await;
    assert_ne!(output.code, 0, "`{line}` has succeeded: {}", output.stdout);
    (output.code, output.stderr)
}

/// The value and its source.
async fn setting(node: &Node, key: &str) -> [String; 2] {
    let rows = ctl(node, &format!("conf show {key}")).await;
    ["value", "source"].map(|field| rows[0][field].as_str().unwrap().to_owned())
}

/// The client id is the tenant, up to its dash.
fn with_tenants(options: NodeOptions) -> NodeOptions {
    options
        .set("auth.identities", "true")
        .set("authz.no_match", "allow")
        .set("client_attrs", "[{name='org',from='clientid',regex='^([a-z]+)-'}]")
        .set("listeners.tcp.default.allow_anonymous", "true")
        .set("listeners.tcp.default.tenant", "${client_attrs.org}")
        .set("listeners.tcp.default.mountpoint", "t/${tenant}/")
}

async fn connect(node: &Node, connect: &Connect) -> Raw {
    eventually(FAILOVER_TIMEOUT, "the client is accepted", async || {
        let (client, connack) = Raw::try_connect(node.mqtt(), connect).await;
        if connack.code == 0 { Ok(client.timeout(FAILOVER_TIMEOUT)) } else { Err(format!("{:#x}", connack.code)) }
    })
    .await
}

async fn payloads(hook: &mut Recorder, count: usize) -> BTreeSet<String> {
    let mut payloads = BTreeSet::new();
    while payloads.len() < count {
        payloads.extend(hook.next().await.messages.iter().map(|it| it["payload"].as_str().unwrap().to_owned()));
    }
    payloads
}

/// One user, one offline session, and one retained, delayed and recorded message each.
async fn fill_tenant(node: &Node, tenant: &str) {
    node.ctl().run(&["users", "add", "ann", "--tenant", tenant]).await.ok();
    let mut device = connect(node, &Connect::v5(&format!("{tenant}-offline")).persistent()).await;
    device.subscribe("commands", 1).await;
    device.publish_retained("air/status", tenant.as_bytes(), 1).await;
    device.publish("$delayed/3600/later", b"x", 1).await;
    device.disconnect().await;
}

async fn tenant_data(node: &Node, tenant: &str) -> [u64; 5] {
    let data = ctl(node, &format!("tenants delete {tenant} --dry-run")).await;
    ["users", "sessions", "retained", "delayed", "recorded"].map(|field| data[field].as_u64().unwrap())
}

async fn wait_until_deleted(node: &Node, tenant: &str) {
    eventually(FAILOVER_TIMEOUT, "the tenant is gone", async || {
        let output = node.ctl().run(&["tenants", "delete", tenant, "--dry-run"]).await;
        if output.code == 4 { Ok(()) } else { Err(output.stdout + &output.stderr) }
    })
    .await;
}

async fn six_jobs(options: impl Fn(NodeOptions) -> NodeOptions, has_down_node: bool) {
    let options = |node| with_tenants(options(node));
    let mut cluster = Cluster::start_with(3, options).await;
    if has_down_node {
        cluster.nodes[2].kill9();
        wait_for_states(&cluster.nodes[0], &[("n3", "down")]).await;
        wait_for_states(&cluster.nodes[1], &[("n3", "down")]).await;
    }
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);

    let added = ctl(first, "tenants add acme --max-connections 2").await;
    let states: Vec<&Value> = added["nodes"].as_array().unwrap().iter().map(|node| &node["state"]).collect();
    assert_eq!(states, ["applied", "applied", if has_down_node { "down" } else { "applied" }]);
    let will = Will { retain: true, ..Will::new("air/will", "gone") };
    let mut device = connect(second, &Connect::v5("acme-1").will(will)).await;
    let other = connect(second, &Connect::v5("acme-2")).await;
    assert_eq!(Raw::try_connect(second.mqtt(), &Connect::v5("acme-3")).await.1.code, 0x97);
    other.disconnect().await;

    let mut hook = Recorder::start(|_| 200).await;
    ctl(first, &format!("bridges add shop --address http://{}/token", hook.address())).await;
    let rule = ["rules", "add", "orders", "--sql", "SELECT * FROM \"t/+/orders\"", "--action", "http:shop"];
    first.ctl().run(&rule).await;
    ctl(first, "histories add air --topic t/+/air/#").await;
    device.publish("orders", b"first", 1).await;
    assert_eq!(payloads(&mut hook, 1).await, ["first".to_owned()].into());

    ctl(first, "conf set mqtt.receive_maximum 7").await;
    assert_eq!(setting(second, "mqtt.receive_maximum").await, ["7", "stored"]);
    ctl(second, "conf rollback mqtt.receive_maximum").await;
    assert_eq!(setting(first, "mqtt.receive_maximum").await, ["1000", "default"]);

    let fourth = Node::start(options(NodeOptions::clustered("n4", &[first.cluster()]))).await;
    connect(&fourth, &Connect::v5("bolt-1")).await.publish("orders", b"second", 1).await;
    assert!(payloads(&mut hook, 1).await.contains("second"));
    assert_eq!(setting(&fourth, "tenants.limits.acme").await, ["2", "stored"]);

    fill_tenant(&fourth, "acme").await;
    fill_tenant(first, "bolt").await;
    assert_eq!(tenant_data(first, "acme").await, [1, 2, 1, 1, 1]);
    assert_eq!(refusal(first, "tenants delete acme").await.0, 2, "it asks first");
    let deleted = ctl(second, "tenants delete acme --yes").await;
    assert_eq!(deleted["state"], if has_down_node { "waiting" } else { "none" });
    assert_eq!(device.expect_close().await, Some(0x98));
    let recorded = tests::history::rows(first, "#").await;
    assert_eq!(recorded.iter().map(|row| &row["payload"]).collect::<Vec<_>>(), ["bolt"]);

    if has_down_node {
        assert_eq!(Raw::try_connect(first.mqtt(), &Connect::v5("acme-1")).await.1.code, 0x97);
        cluster.nodes[2].restart().await;
        assert_eq!(setting(&cluster.nodes[2], "history.air.topic").await[1], "stored");
    }
    wait_until_deleted(&cluster.nodes[2], "acme").await;
    assert_eq!(tenant_data(&cluster.nodes[2], "bolt").await[..2], [1, 1]);
    assert_eq!(ctl(&fourth, "retainer topics").await.as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn six_jobs_with_replicas() {
    six_jobs(|node| node.set("persistence.backend", "disk"), false).await;
}

#[tokio::test]
async fn six_jobs_with_replicas_and_a_down_node() {
    six_jobs(|node| node.set("persistence.backend", "disk"), true).await;
}

#[tokio::test]
async fn six_jobs_in_memory_with_a_down_node() {
    six_jobs(|node| node, true).await;
}

#[tokio::test]
async fn six_jobs_in_a_database() {
    let server = StoreServer::start(Backend::Redis);
    six_jobs(|node| server.options(node), false).await;
}

#[tokio::test]
async fn deletion_reaches_the_disk_of_a_node_that_was_down() {
    let options =
        |node: NodeOptions| with_tenants(node).set("persistence.backend", "disk").set("persistence.replicas", "0");
    let mut cluster = Cluster::start_with(2, options).await;
    ctl(&cluster.nodes[0], "histories add air --topic t/+/air/#").await;
    for tenant in ["bolt", "acme", "cora"] {
        fill_tenant(&cluster.nodes[1], tenant).await;
    }
    cluster.nodes[1].kill9();
    wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    assert_eq!(ctl(&cluster.nodes[0], "tenants delete acme --yes").await["absent_nodes"], json!(["n2"]));
    assert!(refusal(&cluster.nodes[0], "tenants add acme").await.1.contains("is being deleted"));
    assert!(refusal(&cluster.nodes[0], "users add bob --tenant acme").await.1.contains("is being deleted"));
    cluster.nodes[0].kill9();
    for node in &mut cluster.nodes {
        node.restart().await;
    }
    wait_until_deleted(&cluster.nodes[0], "acme").await;
    cluster.nodes.iter_mut().for_each(Node::kill9);
    for node in &mut cluster.nodes {
        node.restart().await;
    }
    cluster.wait_until_all_up().await;
    wait_until_deleted(&cluster.nodes[0], "acme").await;
    assert_eq!(tenant_data(&cluster.nodes[0], "cora").await, [1, 1, 1, 1, 1]);
    assert_eq!(tests::history::rows(&cluster.nodes[0], "#").await.len(), 2);
    ctl(&cluster.nodes[0], "tenants add acme").await;
}

#[tokio::test]
async fn bridge_and_its_rule_move_from_the_file_with_a_backlog() {
    let mut hook = Webhook::start().await.timeout(FAILOVER_TIMEOUT);
    let directory = tempfile::tempdir().unwrap();
    let (local, moved) = (directory.path().join("brokerd.toml"), directory.path().join("move.toml"));
    let sections = format!(
        "[bridges.shop]\naddress = 'http://{}/token'\ntimeout = '1h'\n\
         [rules.orders]\nsql = 'SELECT * FROM \"orders\"'\nactions = ['http:shop']\n",
        hook.address()
    );
    [&local, &moved].into_iter().for_each(|file| std::fs::write(file, &sections).unwrap());
    let options = |node| NodeOptions { config_file: Some(local.clone()), ..node }.set("persistence.backend", "disk");
    let mut cluster = Cluster::start_with(3, options).await;
    wait_for_replicas(&cluster, "1").await;
    let first = &cluster.nodes[0];
    let mut publisher = connect(&cluster.nodes[1], &Connect::v5("shop")).await;
    publisher.publish_numbers("orders", 0..100).await;

    assert!(refusal(first, &format!("conf load {}", moved.display())).await.1.contains("--hidden"));
    let loaded = ctl(first, &format!("conf load --hidden {}", moved.display())).await;
    assert_eq!(loaded["nodes"][2]["state"], "hidden");
    assert!(!loaded.to_string().contains("differs") && !loaded.to_string().contains("token"), "{loaded}");
    publisher.publish_numbers("orders", 100..200).await;
    std::fs::write(&local, "").unwrap();
    tokio::join!(ctl(first, "conf reload"), publisher.publish_numbers("orders", 200..400));
    assert_eq!(setting(first, "bridges.shop.timeout").await[1], "stored");
    assert_eq!(ctl(first, &format!("conf apply -f {}", moved.display())).await["changes"], json!([]));
    assert!(refusal(first, "bridges delete shop --yes").await.1.contains("the stored rule orders would stop"));

    cluster.nodes.iter_mut().for_each(Node::kill9);
    cluster.nodes.iter_mut().for_each(Node::respawn);
    let mut received = BTreeSet::new();
    while received.len() < 400 {
        received.extend(hook.messages().await.iter().map(|it| it["payload"].to_string()));
        hook.respond(200).await;
    }
}

#[tokio::test]
async fn reload_names_the_stored_value_that_a_file_hides_or_reveals() {
    let directory = tempfile::tempdir().unwrap();
    let local = directory.path().join("brokerd.toml");
    std::fs::write(&local, "").unwrap();
    let cluster = Cluster::start_with(1, |node| NodeOptions { config_file: Some(local.clone()), ..node }).await;
    let node = &cluster.nodes[0];
    ctl(node, "conf set mqtt.max_inflight 11").await;
    for (file, old, new) in [("mqtt.max_inflight = 3", "11", "3"), ("", "3", "11")] {
        std::fs::write(&local, file).unwrap();
        let output = ctl(node, "conf reload").await.to_string();
        assert!(output.contains(&format!(r#""old":"{old}""#)), "{output}");
        assert!(output.contains(&format!(r#""new":"{new}""#)), "{output}");
    }
}

#[tokio::test]
async fn one_node_can_refuse_a_change_for_all() {
    let options = |node: NodeOptions| match node.name.as_str() {
        "n1" => node.set("stored.destinations.crm.address", "http://127.0.0.1:1"),
        _ => node.set("mqtt.max_inflight", "3"),
    };
    let cluster = Cluster::start_with(2, options).await;
    let first = &cluster.nodes[0];
    for (line, expected) in [
        (
            "bridges add crm --address http://127.0.0.1:1 --destination crm",
            "n2: bridges.crm.destination (stored): this node has no",
        ),
        ("conf set mqtt.max_inflight 5", "n2: mqtt.max_inflight: is set in --set"),
        ("conf set mqtt.receive_maximum 0", "n1, n2: mqtt.receive_maximum = 0 (stored): expected an integer"),
        ("conf set mqtt.max_inflihgt 5", "did you mean mqtt.max_inflight?"),
        ("conf set admin.listen 127.0.0.1:1", "cannot be stored"),
        ("conf set stored.writers *", "cannot be stored"),
        ("bridges add crm --address http://127.0.0.1:1 --set headers_file=/etc/passwd", "cannot name a file"),
    ] {
        let (code, why) = refusal(first, line).await;
        assert!(code == 1 && why.contains(expected), "{line}: {why}");
    }
    assert_eq!(ctl(first, "conf versions").await, json!([]));
    eventually(CONVERGE_TIMEOUT, "an alarm names the key that differs", async || {
        let alarms = ctl(first, "alarms list").await.to_string();
        if alarms.contains("config_differs") && alarms.contains("mqtt.max_inflight") { Ok(()) } else { Err(alarms) }
    })
    .await;
    let table = first.ctl().table(&["conf", "diff"]).await.stdout;
    assert!(
        table.contains("mqtt.max_inflight") && !table.contains("node.") && !table.contains("admin.listen"),
        "{table}"
    );
    assert!(first.ctl().table(&["conf", "diff", "--all"]).await.stdout.contains("node.name"));
}

#[tokio::test]
async fn local_value_wins_before_and_after_a_restart() {
    let mut node = Node::start(NodeOptions::single("n1").set("mqtt.max_inflight", "3")).await;
    ctl(&node, "conf set mqtt.max_inflight 5 --hidden").await;
    ctl(&node, "conf set mqtt.receive_maximum 7").await;
    for _ in 0..2 {
        assert_eq!(setting(&node, "mqtt.max_inflight").await, ["3", "--set"]);
        assert_eq!(setting(&node, "mqtt.receive_maximum").await, ["7", "stored"]);
        node.kill9();
        node.restart().await;
    }
}

#[tokio::test]
async fn change_that_deletes_messages_needs_a_confirmation() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let hook = Webhook::start().await;
    ctl(&node, &format!("bridges add shop --address http://{} --topic a --set timeout=1h", hook.address())).await;
    ctl(&node, "histories add air --topic a").await;
    let mut publisher = connect(&node, &Connect::v5("p")).await;
    for _ in 0..3 {
        publisher.publish("a", &[b'x'; 40_000], 1).await;
    }
    for line in ["histories set air --max-bytes 64KiB", "histories delete air", "bridges delete shop"] {
        let (code, why) = refusal(&node, line).await;
        assert!(code == 2 && why.contains(" 3 ") && why.contains("--yes"), "{line}: {why}");
    }
    ctl(&node, "bridges delete shop --keep-messages").await;
    ctl(&node, "conf rollback bridges.shop").await;
    assert_eq!(ctl(&node, "bridges list").await[0]["waiting"], 3);
    ctl(&node, "bridges delete shop --yes").await;
    ctl(&node, "histories delete air --yes").await;
    assert_eq!(ctl(&node, "sessions list").await.to_string().matches('$').count(), 0);
}

#[tokio::test]
async fn backup_restores_the_configuration_with_its_backlog() {
    let options = || NodeOptions::single("n1").set("persistence.backend", "disk");
    let mut old = Node::start(options()).await;
    let mut hook = Webhook::start().await.timeout(FAILOVER_TIMEOUT);
    ctl(&old, &format!("bridges add shop --address http://{}/token --topic a --set timeout=1h", hook.address())).await;
    ctl(&old, "histories add air --topic a").await;
    ctl(&old, "tenants add acme --messages-rate 9").await;
    connect(&old, &Connect::v5("p")).await.publish_numbers("a", 0..3).await;
    hook.messages().await;
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("backup");
    ctl(&old, &format!("data export {}", archive.display())).await;
    old.kill9();

    let rehearsal = Node::start(options().set("stored.ignore", "bridges")).await;
    ctl(&rehearsal, &format!("data import {}", archive.display())).await;
    assert_eq!(ctl(&rehearsal, "bridges list").await, json!([]));
    let new = Node::start(options()).await;
    ctl(&new, &format!("data import {}", archive.display())).await;
    assert_eq!(setting(&new, "tenants.limits.acme").await, ["9", "stored"]);
    connect(&new, &Connect::v5("p")).await.publish_numbers("a", 3..4).await;
    assert_eq!(tests::history::numbers(&new, "a").await, [3, 2, 1, 0]);
    let mut received = BTreeSet::new();
    while received.len() < 4 {
        received.extend(hook.messages().await.iter().map(|it| it["payload"].to_string()));
        hook.respond(200).await;
    }
}

#[tokio::test]
async fn history_on_a_down_node_gets_no_topic_and_is_not_deleted() {
    let options = |node: NodeOptions| node.set("persistence.backend", "disk").set("persistence.replicas", "0");
    let mut cluster = Cluster::start_with(2, options).await;
    ctl(&cluster.nodes[0], "histories add air --topic a").await;
    let history = tests::history::wait_for(&cluster.nodes[0], "a node records", |it| it["node"].is_string()).await;
    let holder = usize::from(history["node"] == "n2");
    cluster.nodes[holder].kill9();
    let (down, other) = (cluster.nodes[holder].name(), &cluster.nodes[1 - holder]);
    wait_for_states(other, &[(down, "down")]).await;
    ctl(other, "histories set air --keep 2h").await;
    assert!(refusal(other, "histories delete air --yes").await.1.contains("may have its messages"));
    assert!(refusal(other, "histories set air --topic a --topic b").await.1.contains(&format!("until {down} returns")));
}

#[tokio::test]
async fn file_with_a_wrong_rule_stores_nothing() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    for rule in ["sql = 'SELEC'", "sql = 'SELECT * FROM \"t\"'\nactions = ['http:missing']"] {
        std::fs::write(&file, format!("[history.air]\ntopic = ['a']\n[rules.r]\n{rule}")).unwrap();
        assert!(refusal(&node, &format!("conf apply -f {}", file.path().display())).await.1.contains("rules.r"));
        assert_eq!(ctl(&node, "conf versions").await, json!([]));
    }
}

#[tokio::test]
async fn node_with_outdated_values_leaves_the_queues_in_a_database_alone() {
    let server = StoreServer::start(Backend::Redis);
    let mut cluster = Cluster::start_with(2, |node| server.options(node).set("cluster.join_timeout", "1s")).await;
    let mut hook = Webhook::start().await.timeout(FAILOVER_TIMEOUT);
    ctl(&cluster.nodes[0], "bridges add shop --address http://127.0.0.1:1 --topic old").await;
    ctl(&cluster.nodes[0], "histories add air --topic # --keep 1s").await;
    cluster.nodes[1].terminate().await;
    wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    losses::owner(&cluster, "$bridge/shop").await; // until a node has its queue, a new topic needs a confirmation
    ctl(
        &cluster.nodes[0],
        &format!("bridges set shop --address http://{} --topic new --set timeout=1h", hook.address()),
    )
    .await;
    ctl(&cluster.nodes[0], "histories set air --keep 1h").await;
    connect(&cluster.nodes[0], &Connect::v5("p")).await.publish_numbers("new", 0..3).await;
    cluster.nodes[0].kill9();
    cluster.nodes[1].restart().await;
    let states = ctl(&cluster.nodes[1], "conf versions").await;
    assert_eq!([&states[0]["state"], &states[1]["state"]], ["failed", "failed"], "{states}");

    cluster.nodes[0].restart().await;
    let mut received = BTreeSet::new();
    while received.len() < 3 {
        received.extend(hook.messages().await.iter().map(|it| it["payload"].to_string()));
        hook.respond(200).await;
    }
    tests::history::wait_for(&cluster.nodes[1], "the history has its messages", |it| it["messages"] == 3).await;
}

#[tokio::test]
async fn only_one_of_concurrent_creations_succeeds() {
    let cluster = Cluster::start(3).await;
    for round in 0..5 {
        let name = format!("t{round}");
        let add = async |node: usize| cluster.nodes[node].ctl().run(&["tenants", "add", &name]).await.code;
        let mut codes: [i32; 3] = tokio::join!(add(0), add(1), add(2)).into();
        codes.sort_unstable();
        assert_eq!(codes, [0, 1, 1]);
    }
}
