//! Three nodes, one of which is killed at a time under load. Clients resume at another node, with all queued and new
//! messages, in order, and once at QoS 2. Tests every shared store, and replicas on other nodes.

use std::time::Duration;

use tests::cluster::{Cluster, metric};
use tests::load::{LOAD_TIMEOUT, Load, LoadContext, rounds};
use tests::load_checker::Checker;
use tests::node::NodeOptions;
use tests::seed::Rng;
use tests::stores::{Backend, StoreServer};
use tests::wait::eventually;

const NODES: usize = 3;

fn node(server: &StoreServer, node: NodeOptions) -> NodeOptions {
    let copies = if server.is_shared() { "0" } else { "1" };
    let node = server.options(node).set("cluster.down_after", "1s").set("persistence.replicas", copies);
    node.set("persistence.queue_depth", "1000000").set("persistence.queue_bytes", "1000000000")
}

/// Waits until the cluster has recovered from the last fault: it survives one at a time.
async fn wait_for_replicas(cluster: &Cluster) {
    eventually(LOAD_TIMEOUT, "all sessions have a copy", async || {
        for node in &cluster.nodes {
            let stats = node.ctl().run(&["broker", "stats", "--node", node.name()]).await.ok();
            let (copies, away) = (&stats["store.copies"], &stats["cluster.away.messages"]);
            if *copies != 1 || *away != 0 {
                return Err(format!("{}: {copies} copies, {away} messages for other nodes", node.name()));
            }
        }
        Ok(())
    })
    .await;
}

async fn run_rounds(backend: Backend) {
    let mut chance = Rng::from_env(&format!("kill one of three nodes on {backend:?}"));
    let server = StoreServer::start(backend);
    let mut cluster = Cluster::start_with(NODES, |options| node(&server, options)).await;
    let places: Vec<_> = cluster.nodes.iter().map(tests::node::Node::mqtt).collect();
    let world = LoadContext::new(&places);
    let load = Load::start(&world, &mut chance).await;
    if !server.is_shared() {
        wait_for_replicas(&cluster).await;
    }
    let (mut adopted, mut killed) = (0, vec![]);
    for _ in 0..rounds(if server.is_shared() { 1 } else { 2 }) {
        world.wait_for_acks(50 + chance.below(400) as u64).await;
        tokio::time::sleep(Duration::from_micros(chance.below(8000) as u64)).await;
        let victim = chance.below(NODES);
        killed.push(victim + 1);
        println!("{:?}: n{} is killed", world.elapsed(), victim + 1);
        world.kill(victim, &mut cluster.nodes[victim]);
        // The node returns before others adopt its sessions, or long afterwards.
        if chance.below(3) > 0 {
            world.wait_for_acks(400).await;
            let survivors = (0..NODES).filter(|node| *node != victim);
            for survivor in survivors {
                adopted += metric(&cluster.nodes[survivor], "session.adopted").await;
            }
        }
        cluster.nodes[victim].restart().await;
        world.mark_alive(victim);
        println!("{:?}: n{} is back, {} acknowledged", world.elapsed(), victim + 1, world.ack_count());
        cluster.wait_until_all_up().await;
        world.wait_for_acks(400).await;
        if !server.is_shared() {
            world.throttle(true);
            wait_for_replicas(&cluster).await;
            world.throttle(false);
        }
        world.end_faults();
    }
    println!("killed in turn: {killed:?}; {adopted} sessions adopted");
    let checker = Checker::of_many_nodes();
    load.finish(&world, if server.is_shared() { checker } else { checker.with_replicas() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_clients_move_with_replicas() {
    run_rounds(Backend::Disk).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_clients_move_with_redis() {
    run_rounds(Backend::Redis).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_clients_move_with_postgres() {
    run_rounds(Backend::Postgres).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_clients_move_with_mariadb() {
    run_rounds(Backend::Mariadb).await;
}
