//! Copies of sessions on other nodes. Each node sends its stored sessions to one other node, and holds the copies that others
//! send to it. When a node is gone, the holder of its copy serves its sessions, and gives them to the live nodes.

mod heirs;
mod keeper;
mod pages;
mod recover;
mod sender;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::heirs::Heirs;
pub(super) use self::keeper::Keeper;
use self::keeper::Shared;
pub(super) use self::recover::recover;
use self::sender::Sender;
use super::Foundation;
use crate::cluster::Cluster;
use crate::config::Config;

/// Makes this node a holder of copies, if the configuration asks for copies.
pub(super) fn hold(config: &Config, base: &Foundation, cluster: &Cluster) -> anyhow::Result<Option<Arc<Keeper>>> {
    if config.persistence.copies == 0 || base.store.as_ref().is_none_or(|store| store.copies().is_none()) {
        return Ok(None);
    }
    let keeper = Arc::new(Keeper::open(config, cluster.clone(), base.metrics.block())?);
    cluster.claims().hold_copies(Arc::new(Shared(keeper.clone())));
    cluster.sessions_are_copied();
    Ok(Some(keeper))
}

/// Starts the tasks that send this node's copy, and that give away the sessions of nodes that are gone.
pub(super) fn begin(
    tasks: &TaskTracker,
    stop: &CancellationToken,
    base: &Foundation,
    cluster: &Cluster,
    keeper: Arc<Keeper>,
) {
    let Some(store) = base.store.clone() else { return };
    let sender = Sender { store, cluster: cluster.clone(), time: base.time, alarms: base.alarms.clone() };
    tasks.spawn(crate::boxed(sender.run(stop.clone())));
    let heirs = Heirs { keeper, cluster: cluster.clone(), workers: base.workers.clone(), time: base.time };
    tasks.spawn(crate::boxed(heirs.run(stop.clone())));
}
