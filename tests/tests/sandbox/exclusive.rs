//! Exclusive subscriptions while the cluster is partitioned, and afterwards.

use tests::packet::Connect;
use tests::raw::Raw;
use tests::sandbox::Sandbox;
use tests::wait::{MAX_WAIT, eventually};

/// Each side grants the subscription once the other is down. After the partition, the later one remains, and nobody is
/// disconnected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_exclusive_subscription_wins_after_a_partition() {
    let sandbox = Sandbox::start_with(2, &["mqtt.exclusive_subscription=true", "cluster.down_after=1s"]).await;
    let connect = async |node: usize, id: &str| {
        Raw::connect(sandbox.nodes[node].mqtt, &Connect::v5(id)).await.timeout(MAX_WAIT * 3)
    };
    let (mut near, mut far) = (connect(0, "near").await, connect(1, "far").await);
    assert_eq!(near.subscribe("$exclusive/t", 1).await, 1);
    assert_eq!(far.subscribe("$exclusive/t", 1).await, 0x97);
    sandbox.partition_all();
    eventually(MAX_WAIT * 3, "the other side grants it", async || match far.subscribe("$exclusive/t", 1).await {
        1 => Ok(()),
        code => Err(format!("0x{code:02x}")),
    })
    .await;
    near.publish("t", b"near", 1).await;
    assert_eq!(near.receive().await.text(), "near", "its side knows no other subscriber");
    sandbox.heal();
    let mut publisher = connect(0, "publisher").await;
    eventually(MAX_WAIT * 3, "only the later subscriber gets messages", async || {
        publisher.publish("t", b"healed", 1).await;
        let (at_near, at_far) = (near.ping().await.len(), far.ping().await.len());
        if (at_near, at_far) == (0, 1) { Ok(()) } else { Err(format!("{at_near} and {at_far}")) }
    })
    .await;
    assert_eq!(near.subscribe("$exclusive/t", 1).await, 0x97, "it is still connected, and is refused now");
}
