use std::time::Duration;

use tests::netns::{ClusterOptions, assert_serving, with_hosts};

use crate::LoadTestRun;

/// Enough messages for every kind of frame to be lost or delayed.
const MANY_ACKS: u64 = 1000;

#[test]
#[ignore = "long: tests/nightly runs it"]
fn packet_loss_loses_no_messages() {
    with_hosts(3, async |network| {
        let run = LoadTestRun::start_cluster(network, ClusterOptions::default(), "loss of 5 %").await;
        run.cluster.network.set_loss(5);
        run.world.wait_for_acks(MANY_ACKS).await;
        assert_serving(&run.cluster, &[0, 1, 2]).await;
        run.cluster.heal(&run.world).await;
        run.end().await;
    });
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn high_latency_keeps_guarantees() {
    with_hosts(3, async |network| {
        let making = ClusterOptions { delay: Some(Duration::from_millis(100)), ..ClusterOptions::default() };
        let run = LoadTestRun::start_cluster(network, making, "100 ms each way").await;
        run.world.wait_for_acks(MANY_ACKS).await;
        assert_serving(&run.cluster, &[0, 1, 2]).await;
        run.end().await;
    });
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn latency_with_loss_keeps_guarantees() {
    with_hosts(3, async |network| {
        let making = ClusterOptions { delay: Some(Duration::from_millis(100)), ..ClusterOptions::default() };
        let run = LoadTestRun::start_cluster(network, making, "100 ms each way and loss of 5 %").await;
        run.cluster.network.set_loss(5);
        run.world.wait_for_acks(MANY_ACKS).await;
        run.cluster.heal(&run.world).await;
        run.end().await;
    });
}
