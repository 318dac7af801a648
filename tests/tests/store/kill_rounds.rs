//! The guarantees of a persistent store when the node is killed repeatedly under load. Acknowledged messages reach
//! every subscriber, in order, and once at QoS 2. Sessions and their subscriptions remain. Tests every backend. With a
//! server, the node also loses its own directory.

use std::time::Duration;

use tests::load::{LOAD_TIMEOUT, Load, LoadContext, rounds};
use tests::load_checker::{Checker, Message};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Version};
use tests::raw::Raw;
use tests::seed::Rng;
use tests::stores::{Backend, StoreServer};

const ROUNDS: usize = 2;

fn node(server: &StoreServer) -> NodeOptions {
    let node = server.options(NodeOptions::single("n1")).set("node.workers", "3");
    node.set("persistence.queue_depth", "1000000").set("persistence.queue_bytes", "1000000000")
}

async fn run_rounds(backend: Backend) {
    let mut chance = Rng::from_env(&format!("kill a node on {backend:?}"));
    let server = StoreServer::start(backend);
    let mut node = Node::start(node(&server)).await;
    let world = LoadContext::new(&[node.mqtt()]);
    let load = Load::start(&world, &mut chance).await;
    for round in 0..rounds(ROUNDS) {
        world.wait_for_acks(50 + chance.below(800) as u64).await;
        // Wait for a random time, because most messages are in flight some time after an acknowledgement.
        tokio::time::sleep(Duration::from_micros(chance.below(8000) as u64)).await;
        world.kill(0, &mut node);
        if server.is_shared() && round % 2 == 0 {
            std::fs::remove_dir_all(node.data_dir()).expect("a directory to remove");
        }
        node.restart().await;
        world.mark_alive(0);
        world.end_faults();
    }
    load.finish(&world, Checker::of_one_node()).await;
    assert_eq!(world.refusals().keys().find(|(by, _)| *by != "end of a connection"), None, "nothing was refused");
    check_retained(&world, &node).await;
}

async fn check_retained(world: &LoadContext, node: &Node) {
    let mut client = Raw::connect(node.mqtt(), &Connect::new(Version::V5, "late")).await.timeout(LOAD_TIMEOUT);
    let mut last = std::collections::BTreeMap::new();
    world.with_history(|history| {
        let retained = history.publications.iter().filter(|(message, _)| message.publisher == 0);
        last.extend(retained.map(|(message, published)| (published.topic.clone(), *message)));
    });
    for (topic, message) in last {
        client.subscribe(&topic, 1).await;
        let came = client.receive().await;
        let found = Message::decode(&came.payload).expect("a message of ours");
        assert!(came.retain, "retained of {topic}");
        assert_eq!(found, message, "retained of {topic}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acked_messages_survive_on_disk() {
    run_rounds(Backend::Disk).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acked_messages_survive_in_redis() {
    run_rounds(Backend::Redis).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acked_messages_survive_in_postgres() {
    run_rounds(Backend::Postgres).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acked_messages_survive_in_mariadb() {
    run_rounds(Backend::Mariadb).await;
}
