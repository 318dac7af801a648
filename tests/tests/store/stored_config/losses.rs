//! A change of a bridge or a history loses no message and no secret unasked, and a deletion leaves no message behind.

use serde_json::{Value, json};
use tests::cluster::{Cluster, wait_for_states};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::wait::eventually;
use tests::webhook::{Recorder, Webhook};

use super::{connect, ctl, refusal};
use crate::lost_node::{self, FAILOVER_TIMEOUT};

const SESSIONS: [&str; 3] = ["$bridge/shop", "$bridge/shop/rejected", "$history/air"];

async fn add_bridge_and_history(node: &Node, hook: &Webhook) {
    let keys = "--topic a --set timeout=1h --set when_full=drop_oldest --set queue_bytes=256MiB";
    ctl(node, &format!("bridges add shop --address http://{} {keys}", hook.address())).await;
    ctl(node, "histories add air --topic a").await;
}

/// More than 64 KiB.
async fn publish_backlog(node: &Node) {
    let mut publisher = connect(node, &Connect::v5("p")).await;
    for _ in 0..3 {
        publisher.publish("a", &[b'x'; 40_000], 1).await;
    }
}

/// The index of the node that has a session.
pub(super) async fn owner(cluster: &Cluster, session: &str) -> usize {
    let name: Value = eventually(FAILOVER_TIMEOUT, "a node has the session", async || {
        let shown = cluster.nodes[0].ctl().run(&["sessions", "show", session]).await;
        if shown.code == 0 { Ok(shown.json["node"].clone()) } else { Err(shown.stderr) }
    })
    .await;
    cluster.nodes.iter().position(|node| name == node.name()).unwrap()
}

async fn assert_asks(node: &Node, line: &str, loss: &str) {
    let (code, why) = refusal(node, line).await;
    assert!(code == 2 && why.contains(loss) && why.contains("--yes"), "{line}: {why}");
}

#[tokio::test]
async fn smaller_limits_need_a_confirmation_while_no_node_can_count() {
    let options = |node: NodeOptions| node.set("persistence.backend", "disk").set("persistence.replicas", "0");
    let mut cluster = Cluster::start_with(2, options).await;
    let hook = Webhook::start().await;
    add_bridge_and_history(&cluster.nodes[0], &hook).await;
    for (session, lossy, harmless) in [
        ("$bridge/shop", "bridges set shop --set queue_bytes=64KiB", "bridges set shop --set queue_bytes=1GiB"),
        ("$history/air", "histories set air --keep 1s", "histories set air --keep 2h"),
    ] {
        let owner = owner(&cluster, session).await;
        cluster.nodes[owner].kill9();
        let other = &cluster.nodes[1 - owner];
        wait_for_states(other, &[(cluster.nodes[owner].name(), "down")]).await;
        assert_asks(other, lossy, "no node can count").await;
        ctl(other, harmless).await;
        cluster.nodes[owner].restart().await;
        cluster.wait_until_all_up().await;
    }
}

#[tokio::test]
async fn node_without_a_majority_deletes_no_bridge() {
    let (cluster, hook) = (lost_node::start("1").await, Webhook::start().await);
    add_bridge_and_history(&cluster.nodes[0], &hook).await;
    let lone = &cluster.nodes[owner(&cluster, "$bridge/shop").await];
    let others: Vec<&Node> = cluster.nodes.iter().filter(|node| node.name() != lone.name()).collect();
    others.iter().copied().for_each(Node::pause);
    wait_for_states(lone, &[(others[0].name(), "down"), (others[1].name(), "down")]).await;
    assert!(refusal(lone, "bridges delete shop --yes").await.1.contains("may have its messages"));
    assert_asks(lone, "bridges set shop --set queue_bytes=64KiB", "no node can count").await;
}

#[tokio::test]
async fn node_that_has_missed_a_deletion_drops_the_queues_that_it_began() {
    let options = |node: NodeOptions| node.set("persistence.backend", "memory").set("cluster.join_timeout", "1s");
    let mut cluster = Cluster::start_with(2, options).await;
    let hook = Webhook::start().await;
    cluster.nodes[1].terminate().await;
    wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    add_bridge_and_history(&cluster.nodes[0], &hook).await;
    cluster.nodes[1].restart().await;
    cluster.wait_until_all_up().await;
    cluster.nodes[1].terminate().await;
    wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    ctl(&cluster.nodes[0], "bridges delete shop --yes").await;
    ctl(&cluster.nodes[0], "histories delete air --yes").await;
    cluster.nodes[0].kill9();

    cluster.nodes[1].restart().await;
    publish_backlog(&cluster.nodes[1]).await;
    assert_eq!(ctl(&cluster.nodes[1], "bridges list").await[0]["waiting"], 3);
    cluster.nodes[0].restart().await;
    for session in SESSIONS {
        eventually(FAILOVER_TIMEOUT, "the session is gone", async || {
            let shown = cluster.nodes[1].ctl().run(&["sessions", "show", session]).await;
            if shown.code == 4 { Ok(()) } else { Err(shown.stdout) }
        })
        .await;
    }
}

#[tokio::test]
async fn kept_queue_and_reload_need_a_confirmation_too() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let options = NodeOptions { config_file: Some(file.path().into()), ..NodeOptions::single("n1") };
    let (node, hook) = (Node::start(options.set("persistence.backend", "disk")).await, Webhook::start().await);
    add_bridge_and_history(&node, &hook).await;
    ctl(&node, "bridges delete shop --yes").await;
    let section = format!("[bridges.shop]\naddress = 'http://{}'\ntopic = ['a']\ntimeout = '1h'\n", hook.address());
    std::fs::write(&file, &section).unwrap();
    ctl(&node, "conf reload").await;
    publish_backlog(&node).await;

    // The earlier deletion does not concern the queue of this later bridge.
    std::fs::write(&file, "").unwrap();
    ctl(&node, "conf reload").await;
    let add = format!("bridges add shop --address http://{} --topic b --set rejected_bytes=64KiB", hook.address());
    let (code, why) = refusal(&node, &add).await;
    assert!(code == 2 && why.contains("3 waiting messages"), "{why}");

    std::fs::write(&file, "[history.air]\ntopic = ['a']\nmax_bytes = '64KiB'").unwrap();
    assert_asks(&node, "conf reload", "history.air: the oldest of 3 recorded messages").await;
    assert_eq!(tests::history::rows(&node, "a").await.len(), 3);
    assert_eq!(ctl(&node, "conf reload --yes").await["n1"]["applied"], true);
}

#[tokio::test]
async fn header_is_set_and_removed_without_the_others() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let mut hook = Recorder::start(|_| 200).await;
    let mut publisher = connect(&node, &Connect::v5("p")).await;
    ctl(&node, &format!("bridges add shop --address http://{} --topic a", hook.address())).await;
    for (number, (flags, expected)) in [
        ("--header X-Key:secret", &["x-key: secret"][..]),
        ("--header X-Site:north", &["x-key: secret", "x-site: north"]),
        ("--header x-site:south", &["x-key: secret", "x-site: south"]),
        ("--remove-header X-KEY", &["x-site: south"]),
    ]
    .into_iter()
    .enumerate()
    {
        let changed = ctl(&node, &format!("bridges set shop {flags}")).await.to_string();
        assert_eq!(changed.contains("this removes x-key"), flags.contains("remove"), "{changed}");
        publisher.publish("a", number.to_string().as_bytes(), 1).await;
        let mut request = hook.next().await;
        while request.messages.iter().all(|it| it["payload"] != json!(number.to_string())) {
            request = hook.next().await; // a restarted bridge may repeat a message
        }
        let headers = request.head.lines().filter(|line| line.starts_with("x-key") || line.starts_with("x-site"));
        assert_eq!(headers.collect::<Vec<_>>(), expected, "{flags}");
    }
    assert!(refusal(&node, "bridges set shop --remove-header X-Key").await.1.contains("It has: x-site"));
    let moved = "bridges set shop --address http://127.0.0.1:1 --header";
    assert!(refusal(&node, &format!("{moved} X-Key:other")).await.1.contains("another server"));
    ctl(&node, &format!("{moved} X-Site:west")).await;
}
