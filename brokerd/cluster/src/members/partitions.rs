//! Decides which peers are partitioned from a node without replicas, and when it needs its partition log. No I/O.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::router::{Forward, NodeTag};
use tokio::time::Instant;

use super::core::Core;
use super::peer::Peer;

/// A move that ends this soon after a link has returned may not have waited for that peer.
const RELINK_GRACE: Duration = Duration::from_secs(3);

/// Whether this node has neither replicas nor a shared store.
pub(crate) const fn has_only_own_store(core: &Core) -> bool {
    !core.parts.mode.has_database() && !core.parts.mode.has_replicas()
}

/// Whether a peer without links may have messages or sessions. A refused connection alone may come from a firewall.
pub(crate) fn is_partitioned(core: &Core, peer: &Peer) -> bool {
    let has_ended = {
        let status = peer.status.lock();
        let is_missing = status.unlinked_since.is_some_and(|since| since.elapsed() < core.parts.settings.offline_time);
        if !is_missing || status.has_stopped(&peer.name) || status.is_leaving(&peer.name) {
            return false;
        }
        if !status.was_synced {
            return status.may_be_alive();
        }
        status.has_ended() && peer.has_hung_up.load(Ordering::Relaxed)
    };
    !has_ended || core.is_partitioned_from(peer)
}

fn has_just_relinked(peer: &Peer) -> bool {
    peer.status.lock().relinked_at.is_some_and(|at| at.elapsed() < RELINK_GRACE)
}

/// See [`Forward::unreachable`].
pub(crate) fn unreachable_peers(core: &Core, version: u64) -> Vec<NodeTag> {
    let is_unreachable = |peer: &&Arc<Peer>| {
        if !peer.is_linked() {
            return is_partitioned(core, peer);
        }
        has_just_relinked(peer) || !core.barrier.lock().peer(peer.slot).has_acked(version)
    };
    if core.parts.mode.has_replicas() {
        return Vec::new();
    }
    if core.parts.mode.has_database() {
        let peers = core.all_peers().into_iter().filter(|peer| may_lack_routes(core, peer, version));
        return peers.map(|peer| NodeTag::of_name(&peer.name)).collect();
    }
    let mut names = core.remembered_members();
    names.extend(core.all_peers().iter().filter(is_unreachable).map(|peer| peer.name.to_string()));
    names.iter().map(|name| NodeTag::of_name(name)).collect()
}

/// With a shared store, a peer that has the new routes needs no log: it matches its waiting messages again.
fn may_lack_routes(core: &Core, peer: &Peer, version: u64) -> bool {
    if peer.is_linked() {
        return !core.barrier.lock().peer(peer.slot).has_acked(version);
    }
    let is_unmet = core.hot.peers_with_unknown_routes().contains(peer.slot);
    core.hot.up_peers().contains(peer.slot) && (is_unmet || is_partitioned(core, peer))
}

pub(crate) fn is_log_needed(core: &Core) -> bool {
    core.partition_log.is_unread.load(Ordering::Relaxed) || unreachable_reader(core).is_some()
}

/// A member that cannot read this node's log now, although sessions may wait for it there.
pub(crate) fn unreachable_reader(core: &Core) -> Option<String> {
    let is_cut_off = |peer: &Arc<Peer>| {
        if core.parts.mode.has_database() {
            core.hot.up_peers().contains(peer.slot) && !peer.is_linked()
        } else {
            is_partitioned(core, peer)
        }
    };
    let cut_off = core.all_peers().into_iter().find(is_cut_off).map(|peer| peer.name.to_string());
    if core.parts.mode.has_database() { cut_off } else { cut_off.or_else(|| core.remembered_members().pop()) }
}

/// The log needs two peers: only then can a session move without this node's knowledge. With a shared store, the log
/// starts only when a peer is down, because a reader may get again what it had on its previous node.
pub(crate) fn start_log(core: &Core) {
    if has_only_own_store(core) && core.peers.lock().len() > 1 {
        core.partition_log.start(Instant::now());
    }
}

/// A lease ends before its link times out, and sessions may move in between.
pub(crate) fn start_log_if_flooding(core: &Core) {
    if !core.flood().is_empty() {
        start_log(core);
    }
}

/// Records groups that a peer is about to lose. Their last members may have moved to a partitioned node.
pub(crate) fn record_withdrawn_groups<'a>(core: &Core, groups: impl Iterator<Item = &'a str>) {
    for group in groups.filter(|text| mqtt::topic::is_shared(text) && mqtt::topic::valid_filter(text)) {
        start_log_if_flooding(core);
        if core.parts.mode.has_database() && !core.flood().is_empty() {
            core.partition_log.start(Instant::now());
        }
        core.partition_log.add_withdrawn_group(group);
    }
}

/// Like [`record_withdrawn_groups`], for all groups of a peer.
pub(crate) fn record_all_groups_withdrawn(core: &Core, peer: &Peer) {
    if core.partition_log.is_on() {
        core.partition_log.record_move(Instant::now());
        let groups = peer.remote.lock().groups();
        groups.iter().for_each(|group| core.partition_log.add_withdrawn_group(group));
    }
}
