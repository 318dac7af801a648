//! Calls of programs that were written for version 0.1.0.
#![expect(deprecated)]

use std::sync::Arc;

use brokerd::bridges::{Bridges, IsHere};
use brokerd::config::{self, Sources};
use brokerd::retain::{Limits, Retained};
use brokerd::time::NodeClock;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::mqtt::{Client, Version};
use crate::node::{Node, wait_for};

async fn node_with_client() -> (Node, Client) {
    let node = Node::start(&["listeners.tcp.default.bind=127.0.0.1:0"]).await;
    let stream = TcpStream::connect(node.address("tcp:default")).await.unwrap();
    (node, Client::connect(Box::new(stream), Version::V5, "client").await)
}

#[tokio::test]
async fn start_runs_bridges_until_the_token_is_cancelled() {
    let (local, mut publisher) = node_with_client().await;
    let (remote, mut subscriber) = node_with_client().await;
    subscriber.subscribe("sensors/#", 0).await;
    let directory = local.directory.path().display();
    let set = vec![
        format!("node.data_dir={directory}/data"),
        format!("admin.listen=unix:{directory}/admin.sock"),
        format!("bridges.cloud.address=mqtt://{}", remote.address("tcp:default")),
        r#"bridges.cloud.topic=["sensors/# out 1"]"#.into(),
    ];
    let config = config::load(&Sources { set, node_name: Some("n1".into()), ..Sources::default() }).unwrap();
    let is_here: IsHere = Arc::new(|_| Box::pin(async { true }));
    let retained = Arc::new(Retained::new(Limits::default()));
    let bridges = Bridges::new(&config, local.broker.workers(), retained, NodeClock::start(), is_here);
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());

    bridges.start(&tasks, Arc::default(), stop.clone()).await;
    publisher.send(&Version::V5.publish("sensors/1", 1, b"21.5")).await;
    assert_eq!(publisher.next().await.0, 0x40, "PUBACK");
    assert!(subscriber.next().await.1.ends_with(b"21.5"));

    stop.cancel();
    tasks.close();
    wait_for("the end of the bridges", tasks.wait()).await;
    assert!(bridges.order("cloud", |_| Ok(())).await != Some(Ok(())), "the bridge still runs");
    publisher.ping().await;
    local.broker.stop().await;
    remote.broker.stop().await;
}
