//! The cluster API that a node with replicas needs to agree on views and to apply them.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::legacy;
use brokerd_base::registry::Service;
use brokerd_base::router::Outbound;
use mqtt::message::SharedMessage;
use tokio::time::Instant;

use super::Cluster;
use crate::members::peer::Peer;
use crate::messages::queue::Queue;
use crate::messages::replica;
use crate::{Contact, Departure, Process, RequestHandler};

impl Cluster {
    pub fn answer_handoff_with(&self, answer: Arc<dyn RequestHandler>) {
        self.shared.core.handlers.write().handoff = Some(answer);
    }

    #[must_use]
    pub fn own_generation(&self) -> u64 {
        self.shared.core.generation()
    }

    #[must_use]
    pub fn route_version(&self) -> u64 {
        self.shared.core.routes.head().version
    }

    /// Sends new routes only in full frames, until the result is dropped. SUBACKs wait meanwhile.
    #[must_use]
    pub fn batch_routes(&self) -> impl Sized + Send + '_ {
        self.shared.core.routes.batch()
    }

    /// See [`Self::ready`].
    #[must_use]
    pub fn is_ready(&self) -> bool {
        *self.shared.ready_tx.borrow()
    }

    #[must_use]
    pub fn contacts(&self) -> Vec<Contact> {
        let contact = |peer: Arc<Peer>| {
            let status = peer.status.lock();
            Contact {
                process: Process { name: peer.name.to_string(), generation: status.generation },
                ip: status.address.ip(),
                is_linked: status.unlinked_since.is_none(),
                form: legacy::form_between(&self.shared.core.parts.version, &status.version),
                is_down: status.down_since.is_some(),
                has_ended: status.has_stopped(&peer.name),
                replicates: status.own_row(&peer.name).map(|row| row.replicates),
            }
        };
        self.shared.core.all_peers().into_iter().map(contact).collect()
    }

    /// Whether a member of the [roster](Self::remember_members) does not answer.
    #[must_use]
    pub fn misses_member(&self) -> bool {
        let core = &self.shared.core;
        core.awaits_members() || core.all_peers().iter().any(|peer| peer.has_sessions() && !peer.is_linked())
    }

    #[must_use]
    pub fn service(&self) -> Service {
        self.shared.core.service_state()
    }

    pub fn set_service(&self, service: Service) {
        self.shared.core.hot.set_service_state(service);
    }

    /// Whether this node is in the view, and has a link to another member.
    #[must_use]
    pub fn reaches_member(&self) -> bool {
        let core = &self.shared.core;
        core.all_peers().iter().any(|peer| core.is_member(peer) && peer.is_linked())
    }

    /// Adds a page of the filters in the sealed replica of a fenced node.
    pub fn seal_routes(&self, node: &str, filters: Vec<String>, is_last: bool) {
        self.shared.core.seal_routes(node, filters, is_last);
        if is_last {
            self.shared.claims.send_wills_of(node);
        }
    }

    /// Whether nothing listens at the address of a peer.
    #[must_use]
    pub fn refuses_connections(&self, node: &str) -> bool {
        self.shared.core.peer(node).is_some_and(|peer| peer.status.lock().refused_since.is_some())
    }

    /// Announces routes before they have a subscriber, or withdraws those that still have none. Not for shared groups.
    pub fn expect_routes(&self, filters: &[Arc<str>], is_expected: bool) {
        let _batch = self.batch_routes();
        self.shared.core.expect_routes(filters, is_expected);
    }

    /// Lets the workers route during a pause, if [`Self::seal_routes`] has had its last page.
    pub fn set_importing(&self, is_importing: bool) {
        self.shared.core.hot.set_importing(is_importing);
    }

    /// Sets the members of the view, and disconnects its former members.
    pub fn set_members(&self, members: Vec<Process>, former: &[(Process, Departure)]) {
        self.shared.core.set_members(members, former);
    }

    /// Sets the nodes of the offline stores.
    pub fn set_offline(&self, nodes: Vec<String>) {
        self.shared.core.set_offline(nodes);
    }

    /// Whether this node lacks the routes of an offline store.
    #[must_use]
    pub fn lacks_offline_routes(&self) -> bool {
        self.shared.core.hot.offline().is_none()
    }

    /// The messages that former members have not acknowledged. Call this when the workers have ended their turns.
    #[must_use]
    pub fn take_in_doubt(&self) -> Vec<(Arc<str>, Outbound)> {
        self.shared.core.take_in_doubt()
    }

    /// Completes when the members have acknowledged what is in their queues now, and this node has their routes.
    pub async fn flush_members(&self) {
        self.flush_members_reporting(&drop).await;
    }

    /// Like [`Self::flush_members`]. After each advance, `report` gets the members that this node still waits for.
    pub async fn flush_members_reporting(&self, report: &(dyn Fn(Vec<String>) + Sync)) {
        let core = &self.shared.core;
        let marked = |peer: Arc<Peer>| (core.hot.with_queue(peer.slot, |queue| queue.position()).0, peer);
        let mut awaited: Vec<_> = core.all_peers().into_iter().map(marked).collect();
        let mut reported = Vec::new();
        loop {
            let mut positions = Vec::new();
            awaited.retain(|(mark, peer)| {
                let unacked = |queue: &mut Queue| (!queue.is_acked_up_to(*mark)).then(|| queue.first_unacked());
                let message = core.hot.with_queue(peer.slot, unacked).0;
                let routes = (!core.hot.is_in_sync(peer.slot, Instant::now())).then(|| peer.remote.lock().len());
                let is_awaited = core.is_member(peer) && (message.is_some() || routes.is_some());
                if is_awaited {
                    positions.push((message, routes));
                }
                is_awaited
            });
            if positions != reported {
                reported = positions;
                report(awaited.iter().map(|(_, peer)| peer.name.to_string()).collect());
            }
            if awaited.is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Retains a message under the stamp of its own node.
    pub fn retain(&self, message: &SharedMessage, stamp: u64) {
        self.shared.core.replica.apply([replica::change(message, stamp)], None);
    }

    /// Whether a peer refuses this generation of the node.
    #[must_use]
    pub fn is_outlived(&self) -> bool {
        // A node that has left gets a new generation when it joins again.
        let has_left = self.shared.core.local.lock().has_left;
        !has_left && *self.shared.core.superseded_tx.borrow() >= self.own_generation()
    }

    /// Accepts no more frames from the present peers, until [`Self::renew`].
    pub async fn stop_receiving(&self) {
        for peer in self.shared.core.all_peers() {
            peer.fence.close_forever().await;
        }
    }

    /// Drops all links and joins again with a new generation. Returns the messages that no peer has acknowledged.
    pub async fn renew(&self) -> Vec<Outbound> {
        let core = &self.shared.core;
        let addresses = core.all_peers().iter().map(|peer| peer.status.lock().address.to_string()).collect();
        let (seen, left) = (*core.superseded_tx.borrow(), core.take_all_unacked());
        self.rejoin_with_later_generation(seen, addresses).await;
        left
    }

    /// Forgets the view, because this node leaves the cluster. Returns the messages that no peer has acknowledged.
    #[must_use]
    pub fn leave_view(&self) -> Vec<Outbound> {
        self.shared.core.set_members(Vec::new(), &[]);
        self.set_offline(Vec::new());
        self.shared.core.take_all_unacked()
    }

    /// Sends the remaining messages of a stopping node. [`Self::stop`] does so too.
    pub async fn drain(&self) {
        self.shared.core.drain_for_stop().await;
    }
}
