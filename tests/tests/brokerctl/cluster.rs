//! `brokerctl` with three nodes: answers cover the whole cluster, `--node` narrows them, and silent nodes are named.

use serde_json::{Value, json};
use tests::cluster::{Cluster, wait_for_states};
use tests::node::NodeOptions;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

/// One client on n1 and two on n2. Each subscribes to `common` and to its own id.
async fn cluster_with_clients() -> (Cluster, Vec<Raw>) {
    let cluster = Cluster::start(3).await;
    let mut clients = vec![];
    for (id, node) in [("a", 0), ("b", 1), ("c", 1)] {
        let mut client = Raw::connect(cluster.nodes[node].mqtt(), &Connect::v5(id)).await;
        client.subscribe("common", 1).await;
        client.subscribe(id, 0).await;
        clients.push(client);
    }
    (cluster, clients)
}

fn column_pairs(rows: &Value, keys: [&str; 2]) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let rows = rows.as_array().unwrap_or_else(|| panic!("not an array: {rows}"));
    let mut pairs: Vec<_> = rows.iter().map(|row| (text(&row[keys[0]]), text(&row[keys[1]]))).collect();
    pairs.sort();
    pairs
}

fn to_owned_pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(one, two)| ((*one).to_owned(), (*two).to_owned())).collect()
}

#[tokio::test]
async fn every_node_answers_for_the_cluster() {
    let (cluster, _clients) = cluster_with_clients().await;
    let count = json!({"total": 3, "connected": 3, "nodes": {
        "n1": {"total": 1, "connected": 1}, "n2": {"total": 2, "connected": 2}, "n3": {"total": 0, "connected": 0}}});
    for node in &cluster.nodes {
        let ctl = node.ctl();
        assert_eq!(ctl.run(&["clients", "count"]).await.ok(), count, "asked at {}", node.name());
        let clients = ctl.run(&["clients", "list"]).await.ok();
        assert_eq!(
            column_pairs(&clients, ["clientid", "node"]),
            to_owned_pairs(&[("a", "n1"), ("b", "n2"), ("c", "n2")])
        );
        let topics = ctl.run(&["topics", "list"]).await.ok();
        let expected = [("a", "n1"), ("b", "n2"), ("c", "n2"), ("common", "n1"), ("common", "n2")];
        assert_eq!(column_pairs(&topics, ["topic", "node"]), to_owned_pairs(&expected));
        let shown = ctl.run(&["topics", "show", "common"]).await.ok();
        assert_eq!(column_pairs(&shown, ["topic", "node"]), to_owned_pairs(&[("common", "n1"), ("common", "n2")]));
        let subscriptions = ctl.run(&["subscriptions", "show", "c"]).await.ok();
        assert_eq!(column_pairs(&subscriptions, ["clientid", "topic"]), to_owned_pairs(&[("c", "c"), ("c", "common")]));
        let listeners = ctl.run(&["listeners"]).await.ok();
        let expected = [("n1", "tcp:default"), ("n2", "tcp:default"), ("n3", "tcp:default")];
        assert_eq!(column_pairs(&listeners, ["node", "id"]), to_owned_pairs(&expected));
        let status = ctl.run(&["cluster", "status"]).await.ok();
        assert_eq!(
            column_pairs(&status["nodes"], ["name", "state"]),
            to_owned_pairs(&[("n1", "up"), ("n2", "up"), ("n3", "up")])
        );
    }
}

#[tokio::test]
async fn node_flag_limits_the_result() {
    let (cluster, _clients) = cluster_with_clients().await;
    let ctl = cluster.nodes[0].ctl();
    let clients = ctl.run(&["--node", "n2", "clients", "list"]).await.ok();
    assert_eq!(column_pairs(&clients, ["clientid", "node"]), to_owned_pairs(&[("b", "n2"), ("c", "n2")]));
    let clients = ctl.run(&["clients", "list", "--node", "n3"]).await.ok();
    assert_eq!(clients, json!([]));
    let nobody = ctl.run(&["clients", "list", "--node", "n9"]).await;
    assert_eq!(nobody.code, 4, "{}{}", nobody.stdout, nobody.stderr);
}

#[tokio::test]
async fn rebalance_keeps_to_chosen_nodes() {
    let cluster = Cluster::start(3).await;
    let mut clients = vec![];
    for number in 0..6 {
        clients.push(Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5(&format!("c{number}"))).await);
    }
    let plan = async |options: &[&str]| {
        let plan = cluster.nodes[2].ctl().run(&[&["rebalance", "plan"], options].concat()).await.ok();
        plan["moves"].clone()
    };
    assert_eq!(plan(&["--nodes", "n1,n2"]).await, json!([{"from": "n1", "to": "n2", "clients": 3}]));
    assert_eq!(plan(&["--abs-conn-threshold", "4"]).await, json!([]));
    let refused = cluster.nodes[2].ctl().run(&["rebalance", "start", "--wait-health-check", "60"]).await;
    assert!(refused.code == 2 && refused.stderr.contains("`node.drain_wait`"), "{refused:?}");
    let options = ["--nodes", "n1,n2", "--abs-conn-threshold", "1"];
    let started = cluster.nodes[2].ctl().run(&[&["rebalance", "start"], &options[..]].concat()).await.ok();
    let wanted = json!([{"from": "n1", "to": "n2", "clients": 3}]);
    assert_eq!((&started["moves"], &started["started"]), (&wanted, &json!(true)), "{started}");
}

#[tokio::test]
async fn kick_works_across_nodes() {
    let (cluster, mut clients) = cluster_with_clients().await;
    cluster.nodes[2].ctl().run(&["clients", "kick", "a"]).await.ok();
    assert_eq!(clients[0].expect_close().await, Some(0x98));
}

#[tokio::test]
async fn kick_times_out_if_the_node_hangs() {
    let (cluster, mut clients) = cluster_with_clients().await;
    cluster.nodes[1].pause();
    let answer = cluster.nodes[0].ctl().run(&["clients", "kick", "b"]).await;
    let other = cluster.nodes[0].ctl().run(&["clients", "kick", "a"]).await;
    cluster.nodes[1].resume();
    assert!(answer.code == 3 && answer.stderr.contains("n2"), "{answer:?}");
    assert_eq!(other.json["nodes"], json!(["n1"]), "the client of another node is kicked: {other:?}");
    assert_eq!(clients[0].expect_close().await, Some(0x98));
}

#[tokio::test]
async fn hanging_member_gives_exit_code_3() {
    let (cluster, _clients) = cluster_with_clients().await;
    cluster.nodes[1].pause();
    let answer = cluster.nodes[0].ctl().run(&["clients", "list"]).await;
    cluster.nodes[1].resume();
    assert_eq!(answer.code, 3, "{}{}", answer.stdout, answer.stderr);
    assert!(answer.stderr.contains("n2"), "the silent one is not named: {}", answer.stderr);
    assert_eq!(
        column_pairs(&answer.json, ["clientid", "node"]),
        to_owned_pairs(&[("a", "n1")]),
        "the others are listed"
    );
}

/// Two nodes, of which n2 has just been killed. n1 has lost the link, but considers n2 up for some time.
async fn cluster_after_kill() -> Cluster {
    let slow = |options: NodeOptions| {
        let options = options.set("cluster.gossip_interval", "1s").set("cluster.peer_timeout", "60s");
        options.set("cluster.down_after", "60s")
    };
    let mut cluster = Cluster::start_with(2, slow).await;
    cluster.nodes[1].kill9();
    let what = "the link is closed, and n2 is held to be up";
    eventually(MAX_WAIT, what, async || {
        let status = cluster.nodes[0].ctl().run(&["cluster", "status"]).await.ok();
        let link = status["links"].as_array().unwrap().iter().find(|link| link["from"] == "n1").cloned();
        let is_open = link.is_none_or(|link| link["is_open"] == true);
        let n2 = status["nodes"].as_array().unwrap().iter().find(|node| node["name"] == "n2").unwrap();
        assert_eq!(n2["state"], "up", "too late: {status}");
        if is_open { Err(status.to_string()) } else { Ok(()) }
    })
    .await;
    cluster
}

#[tokio::test]
async fn unlinked_member_is_reported_missing() {
    let cluster = cluster_after_kill().await;
    for command in
        [&["clients", "kick", "b"][..], &["clients", "count"], &["auth", "reload"], &["sessions", "show", "b"]]
    {
        let answer = cluster.nodes[0].ctl().run(command).await;
        assert!(answer.code == 3 && answer.stderr.contains("n2"), "{command:?}: {answer:?}");
    }
}

#[tokio::test]
async fn rebalance_needs_every_member() {
    let cluster = cluster_after_kill().await;
    for word in ["plan", "start", "status", "stop"] {
        let answer = cluster.nodes[0].ctl().run(&["rebalance", word]).await;
        assert!(answer.code == 3 && answer.stderr.contains("n2"), "{word}: {answer:?}");
    }
}

#[tokio::test]
async fn route_check_needs_every_member() {
    let (cluster, _clients) = cluster_with_clients().await;
    cluster.nodes[1].pause();
    let answer = cluster.nodes[0].ctl().run(&["routes", "check"]).await;
    cluster.nodes[1].resume();
    assert_eq!((answer.code, &answer.json["complete"]), (3, &false.into()), "{}{}", answer.stdout, answer.stderr);
    assert!(answer.stderr.contains("n2"), "the silent one is not named: {}", answer.stderr);
}

#[tokio::test]
async fn down_member_is_listed_but_not_queried() {
    let (mut cluster, _clients) = cluster_with_clients().await;
    cluster.nodes[1].kill9();
    let first = &cluster.nodes[0];
    wait_for_states(first, &[("n2", "down")]).await;
    let status = first.ctl().run(&["cluster", "status"]).await;
    assert_eq!(status.code, 0, "{}", status.stderr);
    let clients = first.ctl().run(&["clients", "list"]).await.ok();
    assert_eq!(column_pairs(&clients, ["clientid", "node"]), to_owned_pairs(&[("a", "n1")]));
    for (command, code) in [
        (&["clients", "kick", "b"][..], 4),
        (&["sessions", "show", "b"], 4),
        (&["sessions", "delete", "b"], 4),
        (&["subscriptions", "show", "b"], 4),
        (&["auth", "reload"], 0),
        (&["tls", "reload"], 0),
    ] {
        let answer = first.ctl().run(command).await;
        assert!(answer.code == code && answer.stderr.contains("`n2` is down"), "{command:?}: {answer:?}");
    }
}
