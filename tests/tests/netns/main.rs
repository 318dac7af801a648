//! Real nodes in network namespaces, under a load whose history is checked. Their links are partitioned, lossy or slow,
//! and nodes are stopped, slow or killed.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cuts;
mod nodes;
mod weather;

use tests::load::{Load, World};
use tests::load_checker::Checker;
use tests::netns::{Known, Making, NetnsCluster, agree, one_retained_set};
use tests::seed::Seeded;

pub(crate) struct Run {
    pub(crate) cluster: NetnsCluster,
    pub(crate) world: World,
    load: Load,
    known: Known,
}

pub(crate) const SOME: u64 = 150;

impl Run {
    pub(crate) async fn begin(cluster: NetnsCluster, name: &str) -> Self {
        let mut chance = Seeded::announce(name);
        let world = cluster.world();
        let known = Known::of(&cluster).await;
        let load = Load::start(&world, &mut chance).await;
        world.acknowledgements(SOME).await;
        Self { cluster, world, load, known }
    }

    pub(crate) async fn in_a_cluster(network: tests::netns::HostNetwork, making: Making, name: &str) -> Self {
        Self::begin(NetnsCluster::start(network, making).await, name).await
    }

    /// Checks a run after all faults have ended. Messages flow, nodes agree, none restarted, no client that stayed was
    /// dropped, and all guarantees held.
    pub(crate) async fn end(self) {
        self.world.acknowledgements(SOME).await;
        agree(&self.cluster, &self.world).await;
        assert_eq!(Known::of(&self.cluster).await, self.known, "a node restarted");
        let refusals = self.world.refusals();
        self.load.finish(&self.world, Checker::of_one_node()).await;
        one_retained_set(&self.cluster).await;
        assert!(refusals.is_empty(), "somebody was refused or dropped: {refusals:?}");
        for client in ["subscriber-0", "subscriber-1", "publisher-0", "publisher-1", "publisher-2", "publisher-5"] {
            let count = self.world.with_history(|history| {
                history.connections.iter().filter(|connection| connection.client == client).count()
            });
            assert_eq!(count, 1, "{client} had no reason to connect again");
        }
    }

    /// Like [`Self::end`], after nodes with their sessions on disk were killed: they restarted, and their clients had to move.
    pub(crate) async fn end_after_kills(self) {
        self.world.acknowledgements(SOME).await;
        agree(&self.cluster, &self.world).await;
        self.world.mended();
        self.world.joined();
        self.load.finish(&self.world, Checker::of_many_nodes().with_replicas()).await;
        one_retained_set(&self.cluster).await;
    }
}
