//! Limits for users and for members of groups. Excess messages are read later, but never lost.

use std::time::{Duration, Instant};

use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;

#[tokio::test]
async fn user_rate_overrides_group_rate() {
    let options = NodeOptions::single("n1").set("auth.identities", "true").set("auth.unrestricted_users", "true");
    let node = Node::start(options).await;
    node.ctl().run(&["groups", "set", "sensors", "--messages-rate", "100"]).await.ok();
    let mut clients = Vec::new();
    for name in ["slow", "free"] {
        let words: &[&str] = if name == "slow" { &["--group", "sensors"] } else { &[] };
        let added = node.ctl().run(&[&["users", "add", name], words].concat()).await.ok();
        let login = Connect::v5(name).login(name, added["secret"].as_str().unwrap());
        clients.push(Raw::connect(node.mqtt(), &login).await);
    }
    let [slow, free] = &mut clients[..] else { panic!("two clients") };
    assert_eq!(free.subscribe("t", 0).await, 0);
    // In one write. The messages of a second pass at once, and the others are delayed.
    let many = |count| PublishOut::new("t", b"x", 0, 0).encode(Version::V5).repeat(count);
    let mut last = async |count: usize, client: &mut Raw| {
        let begun = Instant::now();
        client.send(&many(count)).await;
        for _ in 0..count {
            free.expect_publish().await;
        }
        client.ping().await;
        begun.elapsed()
    };
    let paced = last(200, slow).await;
    assert!(paced >= Duration::from_millis(400), "200 messages of 100 a second came in {paced:?}");

    node.ctl().run(&["users", "limit", "slow", "--messages-rate", "1000000"]).await.ok();
    let freed = last(200, slow).await;
    assert!(freed < paced, "its own rate counts before that of its group: {freed:?}");
}
