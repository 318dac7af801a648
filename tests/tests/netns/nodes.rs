use std::time::Duration;

use tests::cluster::wait_for_states;
use tests::netns::{ClusterOptions, NetnsCluster, assert_converged, assert_serving, pairs_with, with_hosts};
use tests::seed::Rng;

use crate::{ACKS_PER_PHASE, LoadTestRun};

#[test]
#[ignore = "long: tests/nightly runs it"]
fn paused_node_resumes_after_detection() {
    with_hosts(3, async |network| {
        let run = LoadTestRun::start_cluster(network, ClusterOptions::default(), "stop and continue").await;
        run.world.record_partition(&pairs_with(1, 3));
        run.cluster.nodes[1].pause();
        for other in [0, 2] {
            wait_for_states(&run.cluster.nodes[other], &[("n2", "down")]).await;
        }
        assert_serving(&run.cluster, &[0, 2]).await;
        run.world.wait_for_acks(ACKS_PER_PHASE).await;
        run.cluster.nodes[1].resume();
        run.cluster.wait_until_all_up().await;
        run.world.record_heal();
        run.end().await;
    });
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn slow_node_keeps_guarantees() {
    with_hosts(3, async |network| {
        let run = LoadTestRun::start_cluster(network, ClusterOptions::default(), "slow node").await;
        for _ in 0..30 {
            run.cluster.nodes[2].pause();
            tokio::time::sleep(Duration::from_millis(100)).await;
            run.cluster.nodes[2].resume();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_serving(&run.cluster, &[0, 2]).await;
        run.end().await;
    });
}

fn on_disk() -> ClusterOptions {
    ClusterOptions::default().set("persistence.backend", "disk")
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn killed_node_keeps_acked_messages() {
    with_hosts(3, async |network| {
        let mut run = LoadTestRun::start_cluster(network, on_disk(), "kill -9 and restart").await;
        run.world.record_partition(&pairs_with(2, 3));
        run.world.kill(2, &mut run.cluster.nodes[2]);
        for other in [0, 1] {
            wait_for_states(&run.cluster.nodes[other], &[("n3", "down")]).await;
        }
        assert_serving(&run.cluster, &[0, 1]).await;
        run.world.wait_for_acks(ACKS_PER_PHASE).await;
        run.cluster.nodes[2].restart().await;
        run.world.mark_alive(2);
        run.cluster.wait_until_all_up().await;
        run.end_after_kills().await;
    });
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn full_restart_in_other_order_keeps_data() {
    with_hosts(3, async |network| {
        let mut run = LoadTestRun::start_cluster(network, on_disk(), "full restart").await;
        run.world.record_partition(&[(0, 1), (0, 2), (1, 2)]);
        let mut order = [0, 1, 2];
        for number in order {
            run.world.kill(number, &mut run.cluster.nodes[number]);
        }
        Rng::from_env("order of the restart").shuffle(&mut order);
        for number in order {
            run.cluster.nodes[number].respawn();
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        for number in order {
            run.cluster.nodes[number].wait_until_ready().await;
            run.world.mark_alive(number);
        }
        run.cluster.wait_until_all_up().await;
        run.end_after_kills().await;
    });
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn five_concurrent_nodes_form_one_cluster() {
    with_hosts(5, async |network| {
        let cluster = NetnsCluster::start(network, ClusterOptions::default()).await;
        for first in 0..5 {
            assert_serving(&cluster, &[first, (first + 1) % 5]).await;
        }
        assert_converged(&cluster, &cluster.world()).await;
    });
}
