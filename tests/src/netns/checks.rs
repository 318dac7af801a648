//! Checks a cluster from outside: node groups serve their clients, views agree, no node restarted, and all nodes retain
//! the same messages. Uses only the interfaces of operators and clients.

use std::collections::BTreeMap;

use serde_json::Value;

use super::NetnsCluster;
use crate::load::LoadContext;
use crate::node::Node;
use crate::packet::Connect;
use crate::raw::Raw;
use crate::read::Packet;
use crate::wait::{MAX_WAIT, eventually};

/// Process id and generation of each node, which must not change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incarnations(Vec<(u32, u64)>);

impl Incarnations {
    pub async fn fetch(cluster: &NetnsCluster) -> Self {
        let mut known = vec![];
        for node in &cluster.nodes {
            let status = node.ctl().run(&["cluster", "status"]).await.ok();
            let members = status["nodes"].as_array().expect("members");
            let own = members.iter().find(|member| member["name"] == node.name()).expect("itself");
            known.push((node.pid(), own["generation"].as_u64().expect("a generation")));
        }
        Self(known)
    }
}

/// Alarms that the load test's clients raise while nodes fail and return. They stay active for another minute.
const CLIENT_ALARMS: [&str; 8] =
    ["client_id", "login", "forbidden", "lost_messages", "slow_client", "flood", "limit", "client_certificate"];

pub async fn alarms(node: &Node) -> Result<Vec<(String, String)>, String> {
    let answer = node.ctl().run(&["alarms", "list", "--node", node.name()]).await;
    let rows = answer.json.as_array().ok_or_else(|| format!("{}{}", answer.stdout, answer.stderr))?;
    let text = |row: &Value, key: &str| row[key].as_str().unwrap_or_default().to_owned();
    Ok(rows.iter().map(|row| (text(row, "name"), text(row, "subject"))).collect())
}

/// Checks that these nodes serve their clients: a message published at the last one arrives at the first.
pub async fn assert_serving(cluster: &NetnsCluster, group: &[usize]) {
    let (first, last) = (group[0], group[group.len() - 1]);
    let name = format!("probe-{first}-{last}");
    let mut subscriber = Raw::connect(cluster.nodes[first].mqtt(), &Connect::v5(&name)).await;
    assert_eq!(subscriber.subscribe(&name, 1).await, 1, "a subscription on the side of {group:?}");
    let mut publisher = Raw::connect(cluster.nodes[last].mqtt(), &Connect::v311(&format!("{name}-publisher"))).await;
    publisher.publish(&name, b"served", 1).await;
    assert_eq!(subscriber.receive().await.payload, b"served", "on the side of {group:?}");
    subscriber.disconnect().await;
    publisher.disconnect().await;
}

/// Checks that all nodes soon agree: routes match subscriptions, no alarm is left, and each client id has one session.
pub async fn assert_converged(cluster: &NetnsCluster, world: &LoadContext) {
    let begun = world.elapsed();
    for node in &cluster.nodes {
        let name = node.name();
        eventually(MAX_WAIT, &format!("`routes check` is clean at {name}"), async || {
            let report = node.ctl().run(&["routes", "check"]).await;
            let is_clean = report.code == 0 && report.json["nodes"] == cluster.nodes.len();
            if is_clean { Ok(()) } else { Err(format!("{}: {}{}", report.code, report.stdout, report.stderr)) }
        })
        .await;
        eventually(MAX_WAIT, &format!("no alarm is left at {name}"), async || {
            let mut left = alarms(node).await?;
            left.retain(|(name, _)| !CLIENT_ALARMS.contains(&name.as_str()));
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        })
        .await;
    }
    eventually(MAX_WAIT, "one session a client id", async || check_unique_sessions(&cluster.nodes[0]).await).await;
    println!("{:?}: all agree, {:?} after the heal", world.elapsed(), world.elapsed() - begun);
}

/// Checks that clients soon get the same retained messages from every node. Call it when nobody publishes.
pub async fn assert_same_retained(cluster: &NetnsCluster) {
    eventually(MAX_WAIT, "one set of retained messages", async || {
        let first = retained(&cluster.nodes[0]).await;
        for node in &cluster.nodes[1..] {
            let other = retained(node).await;
            if other != first {
                return Err(format!("{first:?} and, at {}, {other:?}", node.name()));
            }
        }
        Ok(())
    })
    .await;
}

async fn check_unique_sessions(node: &Node) -> Result<(), String> {
    let clients = node.ctl().run(&["clients", "list"]).await;
    let rows = clients.json.as_array().ok_or_else(|| format!("{}{}", clients.stdout, clients.stderr))?;
    let mut places: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for row in rows {
        places.entry(row["clientid"].to_string()).or_default().push(row["node"].to_string());
    }
    places.retain(|_, nodes| nodes.len() > 1);
    if places.is_empty() { Ok(()) } else { Err(format!("more than one: {places:?}")) }
}

async fn retained(node: &Node) -> BTreeMap<String, Vec<u8>> {
    let mut client = Raw::connect(node.mqtt(), &Connect::v5(&format!("reader-{}", node.name()))).await;
    client.subscribe("#", 0).await;
    let came = client.ping().await;
    client.disconnect().await;
    let retained = came.into_iter().filter_map(|packet| match packet {
        Packet::Publish(publish) if publish.retain => Some((publish.topic, publish.payload)),
        _ => None,
    });
    retained.collect()
}
