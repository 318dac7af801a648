//! `brokerctl data export` and `import`: what clients find on a node that imported another's archive, and what a
//! rejected archive leaves behind.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::{Value, json};
use tests::cluster::{Cluster, wait_for_states};
use tests::ctl::CtlOutput;
use tests::node::{Node, NodeOptions};
use tests::packet::{self, Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::stores::{Backend, StoreServer};
use tests::wait::{MAX_WAIT, eventually};
use tokio::io::AsyncReadExt;

fn options(name: &str) -> NodeOptions {
    NodeOptions::single(name).set("persistence.backend", "disk")
}

async fn on_disk(name: &str) -> Node {
    Node::start(options(name)).await
}

struct Archive(tempfile::TempDir);

impl Archive {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }
    fn path(&self) -> PathBuf {
        self.0.path().join("backup.brokerd")
    }
    async fn export_from(node: &Node) -> Self {
        let archive = Self::new();
        export(node, &archive.path()).await.ok();
        archive
    }
}

async fn export(node: &Node, to: &Path) -> CtlOutput {
    node.ctl().run(&["data", "export", to.to_str().unwrap()]).await
}

async fn import(node: &Node, from: &Path) -> CtlOutput {
    node.ctl().run(&["data", "import", from.to_str().unwrap()]).await
}

fn persistent_connect(id: &str) -> Connect {
    Connect::v5(id).persistent()
}

async fn wait_until_offline(node: &Node, id: &str) {
    eventually(MAX_WAIT, &format!("{id} is away"), async || {
        let session = node.ctl().run(&["sessions", "show", id]).await;
        if session.json["connected"] == false { Ok(()) } else { Err(session.stdout) }
    })
    .await;
}

/// Creates the session of an offline client, with this many QoS 1 messages in its queue.
async fn fill_queue(node: &Node, id: &str, messages: usize) {
    let mut client = Raw::connect(node.mqtt(), &persistent_connect(id)).await;
    client.subscribe(id, 2).await;
    client.disconnect().await;
    wait_until_offline(node, id).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5(&format!("to {id}"))).await;
    for number in 0..messages {
        publisher.publish(id, number.to_string().as_bytes(), 1).await;
    }
}

async fn assert_is_empty(node: &Node, when: &str) {
    assert_eq!(node.ctl().run(&["sessions", "list"]).await.ok(), json!([]), "{when}");
    assert_eq!(node.ctl().run(&["retainer", "topics"]).await.ok(), json!([]), "{when}");
}

/// A client that stops in the middle of its exchanges. Two messages are in flight, one of them released, and one more
/// is queued. The client's own QoS 2 message is received but not released.
async fn leave_messages_in_flight(node: &Node) {
    let mut client = Raw::connect(node.mqtt(), &persistent_connect("middle")).await;
    client.subscribe("m/+", 2).await;
    client.subscribe("late", 1).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    for topic in ["m/sent", "m/released"] {
        publisher.publish(topic, topic.as_bytes(), 2).await;
        let publish = client.expect_publish().await;
        if topic == "m/released" {
            client.send(&packet::acknowledge(0x50, publish.id)).await;
            assert!(matches!(client.expect().await, Packet::Pubrel(id, _) if id == publish.id));
        }
    }
    client.send(&PublishOut::new("once", b"once", 2, 77).encode(Version::V5)).await;
    assert!(matches!(client.expect().await, Packet::Pubrec(77, _)));
    client.abort();
    wait_until_offline(node, "middle").await;
    publisher.publish("m/queued", b"m/queued", 1).await;
    publisher.publish_retained("kept/value", b"retained", 1).await;
    publisher.publish("$delayed/5/late", b"late", 1).await;
}

#[tokio::test]
async fn clients_continue_after_import() {
    let old = on_disk("old").await;
    leave_messages_in_flight(&old).await;
    fill_queue(&old, "plain", 20).await;
    let archive = Archive::export_from(&old).await;
    drop(old);
    let mut new = on_disk("new").await;
    let imported = import(&new, &archive.path()).await.ok();
    let expected = json!({"sessions": 2, "messages": 23, "retained": 1, "delayed": 1, "identities": 0, "skipped": 0});
    assert_eq!(imported, expected);

    let mut watcher = Raw::connect(new.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("once", 2).await;
    watcher.subscribe("kept/#", 1).await;
    let retained = watcher.receive().await;
    assert_eq!((retained.text(), retained.retain), ("retained", true));

    let (mut client, connack) = Raw::connect_with_ack(new.mqtt(), &persistent_connect("middle")).await;
    assert!(connack.session_present);
    let sent = client.receive().await;
    assert_eq!((sent.text(), sent.dup), ("m/sent", true));
    let Packet::Pubrel(id, _) = client.expect().await else { panic!("PUBREL of what was released") };
    client.send(&packet::acknowledge(0x70, id)).await;
    let mut texts = vec![client.receive().await.text().to_owned(), client.receive().await.text().to_owned()];
    texts.sort();
    assert_eq!(texts, ["late", "m/queued"]);
    client.publish_packet(PublishOut::new("once", b"once", 2, 77).duplicate()).await;
    watcher.expect_silence().await; // published earlier, on the old node
    watcher.publish("m/new", b"m/new", 2).await;
    assert_eq!(client.receive().await.text(), "m/new");
    client.disconnect().await;

    new.restart().await;
    let (mut client, connack) = Raw::connect_with_ack(new.mqtt(), &persistent_connect("plain")).await;
    assert!(connack.session_present, "what was imported is in the store of the new node");
    for number in 0..20 {
        assert_eq!(client.receive().await.text(), number.to_string());
    }
    client.expect_silence().await;
}

#[tokio::test]
async fn archived_packet_identifier_hides_no_later_message() {
    let mut old = on_disk("old").await;
    let mut crashed = Raw::connect(old.mqtt(), &persistent_connect("crashed")).await;
    crashed.send(&PublishOut::new("t", b"earlier", 2, 77).encode(Version::V5)).await;
    assert!(matches!(crashed.expect().await, Packet::Pubrec(77, _)));
    old.kill9();
    old.restart().await;
    // This saves its record as that of an offline session.
    Raw::connect(old.mqtt(), &persistent_connect("crashed")).await.disconnect().await;
    wait_until_offline(&old, "crashed").await;
    let mut clients = Vec::new();
    for id in ["connected", "offline", "repeats"] {
        let mut client = Raw::connect(old.mqtt(), &persistent_connect(id)).await;
        client.send(&PublishOut::new("t", b"earlier", 2, 77).encode(Version::V5)).await;
        assert!(matches!(client.expect().await, Packet::Pubrec(77, _)));
        clients.push(client);
    }
    for id in ["offline", "repeats"] {
        clients.remove(1).abort();
        wait_until_offline(&old, id).await;
    }
    let archive = Archive::export_from(&old).await;
    let mut new = on_disk("new").await;
    import(&new, &archive.path()).await.ok();
    new.restart().await;

    let mut watcher = Raw::connect(new.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("t", 1).await;
    for (id, text, is_dup) in [
        ("connected", "earlier", true),
        ("offline", "earlier", false),
        ("repeats", "later", true),
        ("crashed", "later", true),
    ] {
        let publish = PublishOut::new("t", text.as_bytes(), 2, 77);
        let mut client = Raw::connect(new.mqtt(), &persistent_connect(id)).await;
        client.publish_packet(if is_dup { publish.duplicate() } else { publish }).await;
        assert_eq!(watcher.receive().await.text(), text, "from {id}");
    }
}

const JOBS: u32 = 20;
/// The size of the queue between the two members, at which a full pipe holds the export.
const LARGE_QUEUE_BYTES: usize = 20_000_000;

/// An export that has read the session `receiver`, but not the member `source` with its jobs.
struct HeldExport {
    process: tokio::process::Child,
    bytes: Vec<u8>,
}

impl HeldExport {
    async fn start(node: &Node) -> Self {
        Self::fill(node).await;
        Self::hold(node).await
    }

    async fn fill(node: &Node) {
        for (id, filter) in [("receiver", "other"), ("large", "large"), ("source", "$share/g/jobs")] {
            let mut client = Raw::connect(node.mqtt(), &persistent_connect(id)).await;
            client.subscribe(filter, 1).await;
            client.disconnect().await;
            wait_until_offline(node, id).await;
        }
        let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
        publisher.publish_numbers("jobs", 0..JOBS).await;
        for _ in 0..100 {
            publisher.publish("large", &vec![0; LARGE_QUEUE_BYTES / 100], 1).await;
        }
    }

    async fn hold(node: &Node) -> Self {
        let mut command = tokio::process::Command::new(tests::binaries::brokerctl());
        command.arg("--endpoint").arg(format!("unix:{}", node.admin_socket().display())).args(["data", "export", "-"]);
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let bytes = vec![process.stdout.as_mut().unwrap().read_u8().await.unwrap()];
        Self { process, bytes }
    }

    /// Returns a new node that has imported the archive.
    async fn finish(&mut self) -> Node {
        self.process.stdout.as_mut().unwrap().read_to_end(&mut self.bytes).await.unwrap();
        assert!(self.process.wait().await.unwrap().success());
        let archive = Archive::new();
        std::fs::write(archive.path(), &self.bytes).unwrap();
        let new = on_disk("new").await;
        import(&new, &archive.path()).await.ok();
        new
    }

    /// Returns how often the archive has the large queue.
    async fn assert_has_all_jobs(mut self) -> usize {
        let new = self.finish().await;
        let mut member = Raw::connect(new.mqtt(), &persistent_connect("source")).await;
        let mut received = BTreeSet::new();
        while received.len() < JOBS as usize {
            received.insert(member.receive().await.payload);
        }
        self.bytes.len() / LARGE_QUEUE_BYTES
    }
}

#[tokio::test]
async fn one_pass_exports_the_jobs_that_move_meanwhile() {
    let old = Node::start(options("old").set("persistence.queue_bytes", "64MB")).await;
    let export = HeldExport::start(&old).await;
    let mut receiver = Raw::connect(old.mqtt(), &persistent_connect("receiver")).await;
    receiver.subscribe("$share/g/jobs", 1).await;
    for _ in 0..JOBS {
        receiver.expect_publish().await;
    }
    assert_eq!(export.assert_has_all_jobs().await, 1);
}

#[tokio::test]
async fn export_has_a_delayed_message_that_falls_due_on_another_node() {
    let options = |node: NodeOptions| {
        node.set("persistence.backend", "disk").set("persistence.replicas", "0").set("persistence.queue_bytes", "64MB")
    };
    let cluster = Cluster::start_with(2, options).await;
    let [first, second] = &cluster.nodes[..] else { unreachable!() };
    HeldExport::fill(first).await;
    Raw::connect(second.mqtt(), &Connect::v5("office")).await.publish("$delayed/2/other", b"later", 1).await;
    let mut export = HeldExport::hold(first).await;
    eventually(MAX_WAIT, "the message has fallen due", async || {
        let session = first.ctl().run(&["sessions", "show", "receiver"]).await;
        if session.json["queued_msgs"] == 1 { Ok(()) } else { Err(session.stdout) }
    })
    .await;
    let new = export.finish().await;
    let mut receiver = Raw::connect(new.mqtt(), &persistent_connect("receiver")).await;
    assert_eq!(receiver.receive().await.text(), "later");
}

#[tokio::test]
async fn export_of_a_database_outlasts_the_stop_of_another_node() {
    let store = StoreServer::start(Backend::Redis);
    let mut cluster = Cluster::start_with(2, |node| store.options(node).set("persistence.queue_bytes", "64MB")).await;
    let export = HeldExport::start(&cluster.nodes[0]).await;
    cluster.nodes[1].terminate().await;
    assert_eq!(export.assert_has_all_jobs().await, 2, "the stopped node may have moved jobs");
}

#[tokio::test]
async fn damaged_archive_changes_nothing() {
    let old = on_disk("old").await;
    fill_queue(&old, "pump", 3).await;
    let archive = Archive::export_from(&old).await;
    let whole = std::fs::read(archive.path()).unwrap();
    let mut changed = whole.clone();
    *changed.last_mut().unwrap() ^= 1;
    let mut new = on_disk("new").await;
    for (bytes, why) in [
        (&whole[..whole.len() - 1], "is truncated at byte"),
        (&changed[..], "is damaged at byte"),
        (b"{\"not\": \"an archive\"}", "is not an archive of brokerd"),
        (b"", "is not an archive of brokerd"),
    ] {
        std::fs::write(archive.path(), bytes).unwrap();
        let answer = import(&new, &archive.path()).await;
        assert_eq!(answer.code, 1, "{why}: {}", answer.stdout);
        assert!(answer.stderr.contains(why), "{why}: {}", answer.stderr);
        assert_is_empty(&new, why).await;
    }
    new.restart().await;
    assert_is_empty(&new, "after a restart").await;
    std::fs::write(archive.path(), &whole).unwrap();
    assert_eq!(import(&new, &archive.path()).await.ok()["sessions"], 1, "a refusal is no obstacle to the next");
}

#[tokio::test]
async fn interrupted_import_resumes_at_start() {
    let old = on_disk("old").await;
    fill_queue(&old, "pump", 3).await;
    let archive = Archive::export_from(&old).await;
    let mut new = on_disk("new").await;
    // The state after a crash, before or after a part was applied.
    std::fs::copy(archive.path(), new.data_dir().join("import.archive")).unwrap();
    std::fs::write(new.data_dir().join("import.partial"), b"half").unwrap();
    new.restart().await;
    let (mut client, connack) = Raw::connect_with_ack(new.mqtt(), &persistent_connect("pump")).await;
    assert!(connack.session_present);
    for number in 0..3 {
        assert_eq!(client.receive().await.text(), number.to_string());
    }
    for left in ["import.archive", "import.partial"] {
        assert!(!new.data_dir().join(left).exists(), "{left} is left");
    }
}

#[tokio::test]
async fn import_needs_empty_standalone_node_with_store() {
    let old = on_disk("old").await;
    fill_queue(&old, "pump", 1).await;
    let archive = Archive::export_from(&old).await;
    let in_memory = Node::start(NodeOptions::single("memory").set("persistence.backend", "memory")).await;
    let cluster = Cluster::start_with(2, |options| options.set("persistence.backend", "disk")).await;
    let other = format!("`{}` is up", cluster.nodes[1].name());
    for (node, why) in [
        (&old, "this node is not empty: 1 sessions"),
        (&in_memory, "stores nothing"),
        (&cluster.nodes[0], other.as_str()),
    ] {
        let answer = import(node, &archive.path()).await;
        assert_eq!(answer.code, 1, "{why}: {}", answer.stdout);
        assert!(answer.stderr.contains(why), "{why}: {}", answer.stderr);
    }
}

#[tokio::test]
async fn failed_export_leaves_no_file() {
    let in_memory = Node::start(NodeOptions::single("memory").set("persistence.backend", "memory")).await;
    let archive = Archive::new();
    let answer = export(&in_memory, &archive.path()).await;
    assert_eq!(answer.code, 1, "{}", answer.stderr);
    assert!(answer.stderr.contains("stores nothing to export"), "{}", answer.stderr);
    assert_eq!(std::fs::read_dir(archive.0.path()).unwrap().count(), 0);
    std::fs::write(archive.path(), b"precious").unwrap();
    let node = on_disk("n1").await;
    let answer = export(&node, &archive.path()).await;
    assert!(answer.code == 1 && answer.stderr.contains("exists"), "{}", answer.stderr);
    assert_eq!(std::fs::read(archive.path()).unwrap(), b"precious");
}

#[tokio::test]
async fn one_archive_has_all_nodes() {
    let large = |options: NodeOptions| options.set("mqtt.max_packet_size", "8MiB").set("persistence.backend", "disk");
    let cluster = Cluster::start_with(2, large).await;
    for (number, node) in cluster.nodes.iter().enumerate() {
        let id = format!("client-{number}");
        fill_queue(node, &id, 2).await;
        let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("large")).await;
        publisher.publish(&id, &vec![b'x'; 5 << 20], 1).await;
    }
    let archive = Archive::new();
    let exported = export(&cluster.nodes[0], &archive.path()).await.ok();
    assert_eq!(exported["nodes"], json!(["n1", "n2"]));
    drop(cluster);
    let new = Node::start(large(NodeOptions::single("new"))).await;
    assert_eq!(import(&new, &archive.path()).await.ok()["sessions"], 2);
    for number in 0..2 {
        let (mut client, connack) =
            Raw::connect_with_ack(new.mqtt(), &persistent_connect(&format!("client-{number}"))).await;
        assert!(connack.session_present);
        let sizes = [client.receive().await, client.receive().await, client.receive().await];
        assert_eq!(sizes.map(|publish| publish.payload.len()), [1, 1, 5 << 20]);
    }
}

#[tokio::test]
async fn export_without_down_member_needs_a_flag() {
    let alone = |options: NodeOptions| options.set("persistence.backend", "disk").set("persistence.replicas", "0");
    let mut cluster = Cluster::start_with(2, alone).await;
    cluster.nodes[1].kill9();
    wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    let archive = Archive::new();
    let answer = export(&cluster.nodes[0], &archive.path()).await;
    assert!(answer.code == 3 && answer.stderr.contains("`n2`: it is down"), "{answer:?}");
    assert_eq!(std::fs::read_dir(archive.0.path()).unwrap().count(), 0);
    let path = archive.path();
    let answer = cluster.nodes[0].ctl().run(&["data", "export", "--skip-down", path.to_str().unwrap()]).await;
    assert!(answer.stderr.contains("left out n2, which is down"), "{answer:?}");
    assert_eq!(answer.ok()["nodes"], json!(["n1"]));
}

#[tokio::test]
async fn missing_archive_is_reported() {
    let node = on_disk("n1").await;
    let answer = import(&node, Path::new("/nowhere/backup.brokerd")).await;
    assert_eq!((answer.code, &answer.json), (1, &Value::Null));
    assert!(answer.stderr.contains("cannot read `/nowhere/backup.brokerd`"), "{}", answer.stderr);
}
