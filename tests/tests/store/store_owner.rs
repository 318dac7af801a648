//! A database belongs to one broker, which finds its data there under any name.

use std::io::Write;

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions, SECRET};
use tests::packet::{Connect, Will};
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::{MAX_WAIT, eventually};

const OTHER_SECRET: &str = "a secret of another cluster";

async fn assert_refused(options: NodeOptions, parts: &[&str]) {
    assert_ends(&mut Node::launch(options), parts).await;
}

async fn assert_ends(node: &mut Node, parts: &[&str]) {
    let status = node.wait_for_exit().await;
    let log = node.log();
    assert!(!status.success() && parts.iter().all(|part| log.contains(part)), "{status}, {parts:?}: {log}");
}

async fn queue_command(node: &Node) {
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device").persistent()).await;
    device.subscribe("commands", 1).await;
    device.disconnect().await;
    Raw::connect(node.mqtt(), &Connect::v5("office")).await.publish("commands", b"before", 1).await;
}

/// The second command shows that the node routes to the session before its client returns.
async fn assert_commands_arrive(node: &Node) {
    Raw::connect(node.mqtt(), &Connect::v5("office")).await.publish("commands", b"after", 1).await;
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device").persistent()).await;
    assert_eq!([device.receive().await.text(), device.receive().await.text()], ["before", "after"]);
}

#[tokio::test]
async fn standalone_node_keeps_its_database_from_others_and_finds_it_under_a_new_name() {
    let run = async |backend, key| {
        let store = StoreServer::start(backend);
        let mut node = Node::start(store.options(NodeOptions::single("old"))).await;
        queue_command(&node).await;
        assert_refused(store.options(NodeOptions::single("old")), &["in use by a running broker", key]).await;
        node.kill9();
        assert_refused(store.options(NodeOptions::single("new")), &["`node.name = \"old\"`", key]).await;
        let staging = store.options(NodeOptions::single("old")).set("cluster.name", "staging");
        assert_refused(staging, &["belongs to the cluster \"brokerd\"", key]).await;
        node.options_mut().name = "new".into();
        node.restart().await;
        assert_commands_arrive(&node).await;
    };
    tokio::join!(
        run(Backend::Redis, "persistence.redis.prefix"),
        run(Backend::Postgres, "persistence.postgres.database"),
        run(Backend::Mariadb, "persistence.mysql.database"),
    );
}

#[tokio::test]
async fn renamed_node_publishes_the_wills_and_delayed_messages_of_its_former_name() {
    let store = StoreServer::start(Backend::Redis);
    let mut node = Node::start(store.options(NodeOptions::single("old"))).await;
    let mut reader = Raw::connect(node.mqtt(), &Connect::v5("reader").persistent()).await;
    reader.subscribe("t", 1).await;
    reader.disconnect().await;
    let will = Will { qos: 1, ..Will::new("t", "will") };
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device").will(will)).await;
    device.publish("$delayed/2/t", b"delayed", 1).await;
    node.kill9();
    node.options_mut().name = "new".into();
    node.restart().await;
    let mut reader = Raw::connect(node.mqtt(), &Connect::v5("reader").persistent()).await;
    let mut texts = [reader.receive().await.text().to_owned(), reader.receive().await.text().to_owned()];
    texts.sort();
    assert_eq!(texts, ["delayed", "will"]);
}

#[tokio::test]
async fn replacement_without_the_bans_is_refused_until_the_record_is_deleted() {
    let store = StoreServer::start(Backend::Redis);
    let options =
        |name| store.options(NodeOptions::single(name)).set("auth.identities", "true").set("authz.no_match", "allow");
    let mut node = Node::start(options("n1").set("listeners.tcp.default.allow_anonymous", "true")).await;
    queue_command(&node).await;
    node.ctl().run(&["banned", "add", "ip", "127.0.0.2"]).await.ok();
    node.kill9();
    assert_refused(options("n1"), &["bans", "delete the key `{brokerd}:owner`"]).await;
    store.tell_redis("DEL {brokerd}:owner");
    let node = Node::start(options("n1").set("listeners.tcp.default.allow_anonymous", "true")).await;
    assert_commands_arrive(&node).await;
}

#[tokio::test]
async fn hanging_node_stops_after_its_replacement_has_started() {
    let store = StoreServer::start(Backend::Postgres);
    let mut old = Node::start(store.options(NodeOptions::single("n1"))).await;
    queue_command(&old).await;
    old.pause();
    let new = Node::start(store.options(NodeOptions::single("n1"))).await;
    old.resume();
    assert_ends(&mut old, &["another broker has taken over"]).await;
    assert_commands_arrive(&new).await;
}

/// Without its record, the store is as 0.5.0 has left it.
#[tokio::test]
async fn store_without_a_record_goes_to_the_node_that_has_used_it() {
    let store = StoreServer::start(Backend::Redis);
    let mut node = Node::start(store.options(NodeOptions::single("old"))).await;
    queue_command(&node).await;
    node.kill9();
    store.tell_redis("DEL {brokerd}:owner");
    std::fs::remove_file(node.data_dir().join("store-owner.brokerd")).unwrap();
    assert_refused(store.options(NodeOptions::single("new")), &["`node.name = \"old\"`"]).await;
    node.options_mut().name = "new".into();
    node.restart().await;
    assert_commands_arrive(&node).await;
}

#[tokio::test]
async fn one_of_several_brokers_that_start_at_once_gets_the_database() {
    let store = StoreServer::start(Backend::Postgres);
    let launch = |number| Node::launch(store.options(NodeOptions::single("n1")).set("cluster.name", number));
    let mut nodes = ["a", "b", "c", "d"].map(launch);
    let winner = eventually(MAX_WAIT, "all but one have ended", async || {
        let running: Vec<usize> = (0..nodes.len()).filter(|at| nodes[*at].exit_status().is_none()).collect();
        if let [winner] = running[..] { Ok(winner) } else { Err(format!("{running:?} run")) }
    })
    .await;
    for (at, node) in nodes.iter_mut().enumerate() {
        if at == winner {
            node.wait_until_ready().await;
        } else {
            assert_ends(node, &["belongs to the cluster"]).await;
        }
    }
}

#[tokio::test]
async fn standalone_node_grows_into_a_cluster_that_is_renamed_only_as_a_whole() {
    let store = StoreServer::start(Backend::Redis);
    let seed = tests::ports::free();
    let mut first = Node::start(store.options(NodeOptions::single("n1"))).await;
    queue_command(&first).await;
    *first.options_mut() = store.options(NodeOptions { cluster_bind: seed, ..NodeOptions::clustered("n1", &[]) });
    first.respawn();
    let second = Node::start(store.options(NodeOptions::clustered("n2", &[seed]))).await;
    first.wait_until_ready().await;
    let mut cluster = Cluster { nodes: vec![first, second] };
    cluster.wait_until_all_up().await;

    let stranger = NodeOptions { secret: Some(OTHER_SECRET.into()), ..NodeOptions::clustered("n3", &[]) };
    assert_refused(store.options(stranger), &["`cluster.secret` this node does not have"]).await;
    assert_refused(store.options(NodeOptions::single("n1")), &["`cluster.secret` this node does not have"]).await;

    for node in &mut cluster.nodes {
        node.options_mut().settings.push(("cluster.name".into(), "renamed".into()));
    }
    cluster.nodes[1].respawn();
    assert_ends(&mut cluster.nodes[1], &["stop all nodes before you change `cluster.name`"]).await;
    cluster.nodes.iter_mut().for_each(Node::respawn);
    for node in &mut cluster.nodes {
        node.wait_until_ready().await;
    }
    cluster.wait_until_all_up().await;
    assert_commands_arrive(&cluster.nodes[0]).await;
}

#[tokio::test]
async fn new_node_needs_only_the_rotated_secret() {
    let store = StoreServer::start(Backend::Redis);
    let mut secrets = tempfile::NamedTempFile::new().unwrap();
    writeln!(secrets, "{SECRET}").unwrap();
    let options = store.options(NodeOptions::single("n1")).set("cluster.bind", &tests::ports::free().to_string());
    let first = Node::start(options.set("cluster.secret_file", secrets.path().to_str().unwrap())).await;
    let before = store.tell_redis("GET {brokerd}:owner");
    for lines in [format!("{SECRET}\n{OTHER_SECRET}"), format!("{OTHER_SECRET}\n{SECRET}"), OTHER_SECRET.to_owned()] {
        std::fs::write(&secrets, lines).unwrap();
        first.ctl().run(&["cluster", "secrets", "reload"]).await.ok();
    }
    eventually(MAX_WAIT, "the record has changed", async || {
        let record = store.tell_redis("GET {brokerd}:owner");
        if record == before { Err(record) } else { Ok(()) }
    })
    .await;
    let second = store.options(NodeOptions::clustered("n2", &[first.cluster()]));
    assert_refused(second.clone(), &["`cluster.secret` this node does not have"]).await;
    let second = Node::start(NodeOptions { secret: Some(OTHER_SECRET.into()), ..second }).await;
    Cluster { nodes: vec![first, second] }.wait_until_all_up().await;
}
