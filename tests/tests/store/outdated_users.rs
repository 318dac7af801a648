//! A node gets sessions from a database while it lacks the changes of users that another node has made.

use tests::cluster::{Cluster, wait_for_states};
use tests::node::Node;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::eventually;

use crate::lost_node::FAILOVER_TIMEOUT;

async fn add_user(node: &Node, name: &str) -> Connect {
    let added = node.ctl().run(&["users", "add", name]).await.ok();
    Connect::v5(name).persistent().login(name, added["secret"].as_str().unwrap())
}

/// The returning node has never seen `ann`, and knows `bob` without his rules.
#[tokio::test]
async fn node_with_outdated_users_keeps_their_sessions_and_subscriptions() {
    let server = StoreServer::start(Backend::Redis);
    let options = |node| server.options(node).set("cluster.join_timeout", "1s").set("auth.identities", "true");
    let mut cluster = Cluster::start_with(2, options).await;
    let [current, outdated] = &mut cluster.nodes[..] else { unreachable!() };
    let bob = add_user(current, "bob").await;
    outdated.terminate().await;
    wait_for_states(current, &[(outdated.name(), "down")]).await;
    let (ann, office) = (add_user(current, "ann").await, add_user(current, "office").await);
    let rules = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&rules, "allow all all orders\n").unwrap();
    for user in ["ann", "bob", "office"] {
        current.ctl().run(&["users", "rules", user, rules.path().to_str().unwrap()]).await.ok();
    }
    for device in [&ann, &bob] {
        let mut device = Raw::connect(current.mqtt(), device).await;
        assert_eq!(device.subscribe("orders", 1).await, 1);
        device.disconnect().await;
    }
    Raw::connect(current.mqtt(), &office).await.publish("orders", b"one", 1).await;
    current.kill9();

    outdated.restart().await;
    eventually(FAILOVER_TIMEOUT, "the outdated node has the sessions", async || {
        let output = outdated.ctl().run(&["sessions", "list"]).await;
        if output.json.as_array().is_some_and(|rows| rows.len() == 3) { Ok(()) } else { Err(output.stdout) }
    })
    .await;
    outdated.ctl().run(&["auth", "reload"]).await.ok();

    current.restart().await;
    for device in [&ann, &bob] {
        let (mut device, connack) = Raw::connect_with_ack(current.mqtt(), device).await;
        assert!(connack.session_present);
        assert_eq!(&device.receive().await.payload[..], b"one");
    }
}
