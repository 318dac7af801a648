//! A restore with the configuration of the lost node: its listeners are open, and it has its bridges and rules.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::Value;
use tests::cluster::{CONVERGE_TIMEOUT, Cluster};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Will};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};
use tests::webhook::Recorder;

const DEVICES: usize = 12;
const APPLICATIONS: usize = 4;

fn production_options(options: NodeOptions, webhook: SocketAddr) -> NodeOptions {
    let republish = "[{ function = 'republish', args = { topic = 'state/event', payload = 'left ${clientid}' } }]";
    options
        .set("persistence.backend", "disk")
        .set("node.workers", "3")
        .set("bridges.shop.address", &format!("http://{webhook}"))
        .set("bridges.shop.topic", "['orders/#']")
        .set("rules.left.sql", "SELECT clientid FROM \"$events/client/disconnected\" WHERE reason = 'node_down'")
        .set("rules.left.actions", republish)
        .set("rules.due.sql", "SELECT payload FROM \"due\"")
        .set("rules.due.actions", "['http:shop']")
}

async fn connect(node: &Node, id: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(id).persistent()).await.timeout(CONVERGE_TIMEOUT)
}

async fn run(node: &Node, words: &[&str]) -> Value {
    node.ctl().run(words).await.ok()
}

async fn wait_for_dead_letter(node: &Node) {
    eventually(MAX_WAIT, "the dead-letter queue has its message", async || {
        let letters = node.ctl().run(&["bridges", "rejected", "shop"]).await.stdout;
        if letters.contains("orders/bad") { Ok(()) } else { Err(letters) }
    })
    .await;
}

struct Backup {
    path: String,
    _directory: tempfile::TempDir,
}

impl Backup {
    async fn export_from(node: &Node) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup").display().to_string();
        run(node, &["data", "export", &path]).await;
        Self { path, _directory: directory }
    }

    /// Has connected devices with wills, offline applications, and a webhook that is down.
    async fn sample_site() -> Self {
        let webhook = Recorder::start(|request| if request.messages.is_empty() { 200 } else { 503 }).await;
        let old = Node::start(production_options(NodeOptions::single("old"), webhook.address())).await;
        let mut devices = Vec::new();
        for number in 0..DEVICES {
            let will = Will::new("state/will", &format!("will device{number}"));
            devices
                .push(Raw::connect(old.mqtt(), &Connect::v5(&format!("device{number}")).persistent().will(will)).await);
        }
        for number in 0..APPLICATIONS {
            let mut application = connect(&old, &format!("application{number}")).await;
            application.subscribe("state/#", 1).await;
            application.disconnect().await;
        }
        devices[0].publish("orders/bad", b"bad", 1).await;
        eventually(MAX_WAIT, "the message is skipped", async || {
            let skipped = old.ctl().run(&["bridges", "skip", "shop"]).await;
            if skipped.code == 0 { Ok(()) } else { Err(skipped.stderr) }
        })
        .await;
        wait_for_dead_letter(&old).await;
        devices[0].publish("orders/1", b"waiting order", 1).await;
        devices[0].publish_retained("setting", b"retained", 1).await;
        devices[0].publish("$delayed/2/due", b"delayed order", 1).await;
        Self::export_from(&old).await
    }
}

async fn assert_site_restored(node: &Node, webhook: &mut Recorder) {
    let of_device = |number| ["will", "left"].map(|what| format!("{what} device{number}"));
    for number in 0..APPLICATIONS {
        let mut application = connect(node, &format!("application{number}")).await;
        let mut missing: BTreeSet<_> = (0..DEVICES).flat_map(of_device).collect();
        while !missing.is_empty() {
            missing.remove(application.receive().await.text());
        }
    }
    let mut bodies = String::new();
    while !(bodies.contains("waiting order") && bodies.contains("delayed order")) {
        bodies += webhook.next().await.text();
    }
    wait_for_dead_letter(node).await;
    let mut reader = connect(node, "reader").await;
    reader.subscribe("setting", 1).await;
    assert_eq!(reader.receive().await.text(), "retained");
}

#[tokio::test]
async fn import_needs_no_other_configuration_and_no_restart() {
    let (backup, mut webhook) = (Backup::sample_site().await, Recorder::start(|_| 200).await);
    let first = Node::start(production_options(NodeOptions::clustered("n1", &[]), webhook.address())).await;
    let imported = run(&first, &["data", "import", &backup.path]).await;
    let listed = run(&first, &["sessions", "list"]).await.as_array().unwrap().len();
    assert_eq!(
        (&imported["sessions"], &imported["skipped"], listed),
        (&listed.into(), &0.into(), DEVICES + APPLICATIONS)
    );
    let again = first.ctl().run(&["data", "import", &backup.path]).await;
    assert!(again.stderr.contains("is not empty"), "{again:?}");

    let second =
        Node::start(production_options(NodeOptions::clustered("n2", &[first.cluster()]), webhook.address())).await;
    let cluster = Cluster { nodes: vec![first, second] };
    cluster.wait_until_all_up().await;
    assert_site_restored(&cluster.nodes[1], &mut webhook).await;
}

/// The node has run before, so its bridges have sessions, as after a crash during an import.
#[tokio::test]
async fn restore_flag_imports_before_the_listeners_open() {
    let (backup, mut webhook) = (Backup::sample_site().await, Recorder::start(|_| 200).await);
    let mut node = Node::start(production_options(NodeOptions::clustered("n1", &[]), webhook.address())).await;
    let refusal = |node: &Node, path: &str| {
        let output = node.run_with(&["--restore", path]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    refusal(&node, &backup.path); // it is running
    node.kill9();
    let truncated = format!("{}.truncated", backup.path);
    std::fs::write(&truncated, &std::fs::read(&backup.path).unwrap()[..200]).unwrap();
    assert!(refusal(&node, &truncated).contains("is truncated"));
    assert!(node.run_with(&["--restore", &backup.path]).status.success());
    node.restart().await;
    assert_site_restored(&node, &mut webhook).await;
    node.kill9();
    assert!(refusal(&node, &backup.path).contains("is not empty"));
}

#[tokio::test]
async fn early_clients_get_allowed_archived_messages() {
    let options = |name| NodeOptions::single(name).set("persistence.backend", "disk");
    let old = Node::start(options("old")).await;
    for id in ["online", "offline", "clean"] {
        let mut client = connect(&old, id).await;
        client.subscribe("open", 1).await;
        client.subscribe("secret", 1).await;
        client.disconnect().await;
    }
    let mut publisher = Raw::connect(old.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("secret", b"secret", 1).await;
    publisher.publish("open", b"archived", 1).await;
    publisher.publish_retained("setting", b"archived", 1).await;
    let backup = Backup::export_from(&old).await;

    let acl = format!("{}.acl", backup.path);
    std::fs::write(&acl, "deny all all secret\nallow all all open\nallow all all setting\n").unwrap();
    let mut new = Node::start(options("new").set("auth.acl_file", &acl)).await;
    let (mut online, mut offline) = (connect(&new, "online").await, connect(&new, "offline").await);
    offline.subscribe("open", 1).await;
    offline.disconnect().await;
    let mut clean = Raw::connect(new.mqtt(), &Connect::v5("clean")).await;
    clean.publish("open", b"early", 1).await;
    clean.publish_retained("setting", b"early", 1).await;
    let imported = run(&new, &["data", "import", &backup.path]).await;
    assert_eq!(["sessions", "messages", "skipped"].map(|field| imported[field].clone()), [2, 2, 1]);
    clean.publish("open", b"later", 1).await;
    clean.expect_silence().await;
    assert_eq!([online.receive().await.text(), online.receive().await.text()], ["archived", "later"]);

    new.restart().await;
    let mut offline = connect(&new, "offline").await;
    for text in ["early", "archived", "later"] {
        assert_eq!(offline.receive().await.text(), text);
    }
    offline.subscribe("setting", 1).await;
    assert_eq!(offline.receive().await.text(), "early");
}

/// Restores into a directory in which no node has run.
async fn restored_node(options: NodeOptions, backup: &Backup) -> Node {
    let data = format!("{}.data", backup.path);
    let mut restore = tokio::process::Command::new(tests::binaries::brokerd());
    restore.args(["--config", "/dev/null", "--restore", &backup.path, "--set", "persistence.backend=disk", "--set"]);
    assert!(restore.arg(format!("node.data_dir={data}")).status().await.unwrap().success());
    Node::start(options.set("node.data_dir", &data)).await
}

#[tokio::test]
async fn archived_will_reaches_a_new_bridge() {
    let old = Node::start(NodeOptions::single("old").set("persistence.backend", "disk")).await;
    let _device = Raw::connect(old.mqtt(), &Connect::v5("device").persistent().will(Will::new("due", "gone"))).await;
    let (backup, mut webhook) = (Backup::export_from(&old).await, Recorder::start(|_| 200).await);
    let _node = restored_node(production_options(NodeOptions::single("n1"), webhook.address()), &backup).await;
    while !webhook.next().await.text().contains("gone") {}
}

#[tokio::test]
async fn late_restore_raises_an_alarm() {
    let on_disk = |options: NodeOptions| options.set("persistence.backend", "disk");
    let old = Node::start(on_disk(NodeOptions::single("old"))).await;
    connect(&old, "device").await.subscribe("a", 1).await;
    connect(&old, "writer").await.publish("a", b"", 1).await;
    let (backup, early) =
        (Backup::export_from(&old).await, Node::start(on_disk(NodeOptions::clustered("n2", &[]))).await);
    let mut device = connect(&early, "device").await;
    let node = restored_node(on_disk(NodeOptions::clustered("n1", &[early.cluster()])), &backup).await;
    let alarms = node.ctl().run(&["alarms", "list"]).await.stdout;
    assert!(alarms.contains("restore_incomplete"), "{alarms}");
    device.subscribe("a", 1).await;
    assert_eq!(device.receive().await.topic, "a", "the archived message has waited for a subscription");
}
