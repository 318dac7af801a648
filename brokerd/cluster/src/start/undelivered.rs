//! The wills, events and their outputs that a stopping node has not delivered. Their receivers may be stopping too.

use std::sync::Arc;

use brokerd_base::registry::{is_delayed, is_from_outbox, is_sent_once};
use brokerd_base::router::{Outbound, TicketKind};
use mqtt::Qos;
use mqtt::message::SharedMessage;

use super::Cluster;
use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::members::sealed::is_needed_for_replay;
use crate::peering::last_wills;

impl Cluster {
    /// Call this before the workers stop. It disconnects the clients only if all nodes of a shared store are stopping.
    pub async fn exchange_last_wills(&self, disconnect_clients: impl Future<Output = ()>) {
        last_wills::exchange(&self.shared.core, disconnect_clients).await;
    }
}

/// Whether neither a publisher nor a row would repeat a message.
pub(super) fn ends_with_process(outbound: &Outbound) -> bool {
    let Outbound { message, ticket, .. } = outbound;
    let has_row = ticket.is_some() && (is_delayed(message.id) || is_from_outbox(message.id));
    let is_accepted = matches!(TicketKind::of(*ticket), TicketKind::Accepted) || is_sent_once(message.id);
    message.qos != Qos::AtMostOnce && is_accepted && !has_row
}

/// With a shared store, only a peer that still runs keeps its sessions.
pub(super) fn may_keep_sessions(core: &Core, peer: &Peer) -> bool {
    core.is_partitioned_from(peer) || core.hot.peers_with_unknown_routes().contains(peer.slot)
}

impl Cluster {
    /// With replicas: each message with the name and the generation of its receiver.
    #[must_use]
    pub fn undelivered_to_members(&self) -> Vec<(Arc<str>, u64, Outbound)> {
        let core = &self.shared.core;
        let mut messages = Vec::new();
        for peer in core.all_peers().into_iter().chain(core.retired_peers()).filter(|_| core.is_replicated()) {
            let generation = peer.status.lock().generation;
            let queued = core.messages_for(&peer).into_iter().filter(ends_with_process);
            messages.extend(queued.map(|outbound| (peer.name.clone(), generation, outbound)));
        }
        messages
    }

    /// With a shared store: the messages for sessions whose next owner is unknown.
    #[must_use]
    pub fn undelivered_to_orphans(&self) -> Vec<SharedMessage> {
        for_orphans(&self.shared.core)
    }
}

pub(crate) fn for_orphans(core: &Core) -> Vec<SharedMessage> {
    let peers = core.all_peers();
    let mut messages = Vec::new();
    for (node, held) in core.orphans.lock().iter() {
        let is_forgotten = peers.iter().all(|peer| peer.name != *node);
        let queued = held.messages.iter().filter(|outbound| is_forgotten && ends_with_process(outbound));
        messages.extend(queued.map(|outbound| outbound.message.clone()));
    }
    for peer in peers.iter().filter(|peer| core.parts.mode.has_database() && !may_keep_sessions(core, peer)) {
        // A failed peer is sent all messages.
        let has_routes = peer.remote.lock().applied().is_some();
        let is_needed = |one: &Outbound| !has_routes || is_needed_for_replay(&core.parts.index, peer.slot, one);
        let queued = core.messages_for(peer).into_iter().filter(ends_with_process).filter(is_needed);
        messages.extend(queued.map(|outbound| outbound.message));
    }
    messages.sort_by_key(|message| message.id);
    messages.dedup_by_key(|message| message.id);
    messages
}
