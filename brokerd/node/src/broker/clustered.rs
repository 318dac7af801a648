//! Connects the cluster to the rest of the node: seeds, generations, the data directory.

mod peer_retained;

use std::sync::Arc;

use brokerd_base::datadir::{self, DataDir};
use brokerd_base::time::wall_nanos;
use brokerd_cluster::{Cluster, Inputs, RetainedParts, StartError};
use brokerd_config::Config;

use self::peer_retained::PeerRetainedWriter;
use super::{NodeParts, VERSION};

/// Starts the cluster of a node with a secret. `has_retained` means that retained messages were restored from an
/// earlier run.
pub(super) async fn start(
    config: &Config,
    base: &NodeParts,
    has_retained: bool,
    has_view: bool,
) -> Result<Cluster, StartError> {
    let mut seeds = config.cluster.seeds.clone();
    seeds.extend(base.data.seeds().into_iter().filter(|seed| !config.cluster.seeds.contains(seed)));
    let [for_generation, for_seeds, for_peers] = std::array::from_fn(|_| base.data.clone());
    let cluster = Cluster::start(Inputs {
        settings: config.cluster.clone(),
        node: base.name.clone(),
        generation: base.generation,
        next_generation: Arc::new(move |before| next_generation(&for_generation, before)),
        seeds,
        remember_seeds: Arc::new(move |seeds| save_seeds(&for_seeds, seeds)),
        peers: base.data.peers(),
        remember_peers: Arc::new(move |peers| log_save_error(for_peers.remember_peers(peers))),
        time: base.time,
        clock: base.clock.clone(),
        index: base.index.clone(),
        retained: retained(base, has_retained),
        mailboxes: base.workers.mailboxes(),
        metrics: base.metrics.clone(),
        max_packet_size: config.mqtt.max_packet_size,
        version: VERSION.to_owned(),
        alarms: base.alarms.clone(),
        tickets: base.tickets.clone(),
        has_replicas: super::replicas::are_enabled(config, base),
        sessions_move: base.shared_store().is_some(),
    })
    .await?;
    if base.store.is_some() {
        cluster.sessions_survive();
    }
    if has_stored_data(base).await {
        cluster.note_stored_data();
    }
    if base.store.is_some() && !has_view {
        let data = base.data.clone();
        cluster.remember_members(data.members(), move |members| log_save_error(data.remember_members(members))).await;
        remember_generations(&cluster, base.data.clone()).await;
    }
    cluster.claims().serve(Arc::new(base.workers.clone()));
    Ok(cluster)
}

/// A database names the other nodes and their subscriptions.
async fn has_stored_data(base: &NodeParts) -> bool {
    let Some(store) = &base.store else { return false };
    store.caps().is_shared || store.scan_sessions(None, 1, false).await.is_ok_and(|page| !page.items.is_empty())
}

async fn remember_generations(cluster: &Cluster, data: Arc<DataDir>) {
    const FILE: &str = "member-generations.brokerd";
    let stored = std::fs::read(data.path().join(FILE)).unwrap_or_else(|error| {
        if error.kind() != std::io::ErrorKind::NotFound {
            tracing::warn!(%error, file = FILE, "cannot read which members are gone: this node learns it from its peers");
        }
        Vec::new()
    });
    let store = move |bytes: &[u8]| log_save_error(data.write(FILE, bytes));
    cluster.remember_generations(&stored, store).await;
}

fn retained(base: &NodeParts, has_retained: bool) -> RetainedParts {
    let ended = base.store.as_ref().filter(|_| has_retained).map(|_| base.data.high_water());
    let marks = base.data.retained().filter(|_| ended.is_some());
    let (since, horizon) = marks.unwrap_or_else(|| (base.clock.now(), 0));
    base.retained.raise_horizon(horizon);
    let keeper = base.retained_writer().zip(base.store.clone());
    let keeper = keeper.map(|(writer, store)| Arc::new(PeerRetainedWriter::new(writer, store)) as _);
    RetainedParts { store: base.retained.clone(), keeper, since, ended }
}

fn next_generation(data: &DataDir, before: u64) -> u64 {
    let next = wall_nanos().max(before.saturating_add(1));
    data.next_generation(next).unwrap_or_else(|error| {
        tracing::error!(%error, "cannot save the generation of this node");
        next
    })
}

fn save_seeds(data: &DataDir, seeds: &[String]) {
    log_save_error(match seeds {
        [] => data.forget_cluster(),
        seeds => seeds.iter().try_for_each(|seed| data.remember_seed(seed)),
    });
}

fn log_save_error(kept: Result<(), datadir::Error>) {
    if let Err(error) = kept {
        tracing::error!(%error, "cannot save the addresses of other nodes");
    }
}
