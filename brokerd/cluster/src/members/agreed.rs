//! The members of the agreed view, in a cluster with replicas. Only a view change removes such a member. Until then,
//! its queue and its routes stay, and this node pauses. Performs no I/O.

use std::sync::Arc;

use brokerd_base::registry::Service;
use brokerd_base::router::{Outbound, PeerSet, PeerSlot};
use platform::hash::HashSet;
use proto::peer::MemberRow;
use proto::peer::member_row::State;
use tokio::time::Instant;

use super::core::Core;
use super::liveness::PeerStatus;
use super::peer::Peer;
use crate::messages::queue::Queue;
use crate::routes::lease::CLOCK_MARGIN;
use crate::{Departure, Process};

#[derive(Debug, Default)]
pub(crate) struct AgreedMembers {
    /// Empty unless this node is a member itself.
    members: Vec<Process>,
    /// Processes whose links are refused.
    former: Vec<Process>,
    retired: Vec<RetiredPeer>,
    /// The nodes of the offline stores.
    offline: Vec<String>,
}

/// A process that has no link any more. It keeps its slot, so that its successor does not inherit anything.
#[derive(Debug)]
struct RetiredPeer {
    peer: Arc<Peer>,
    since: Instant,
    /// The wildcard filters and the groups of its sealed replica, until the last page has arrived.
    sealed: HashSet<String>,
}

impl AgreedMembers {
    /// The slot of a retired process in `held`, and the filters of its replica so far.
    pub(super) fn sealed_filters_mut(&mut self, node: &str, held: PeerSet) -> Option<(PeerSlot, &mut HashSet<String>)> {
        let retired = self.retired.iter_mut().find(|it| *it.peer.name == *node && held.contains(it.peer.slot))?;
        Some((retired.peer.slot, &mut retired.sealed))
    }
}

impl Core {
    pub(crate) fn service_state(&self) -> Service {
        let is_waiting = !self.hot.failing_over_peers().is_empty();
        match self.hot.service_state() {
            Service::Serving | Service::Degraded if is_waiting => Service::Paused,
            service => service,
        }
    }

    pub(crate) fn is_replicated(&self) -> bool {
        self.hot.service_state().is_replicated()
    }

    pub(crate) fn is_member(&self, peer: &Peer) -> bool {
        let generation = peer.status.lock().generation;
        self.agreed.lock().members.iter().any(|member| member.is(&peer.name, generation))
    }

    pub(crate) fn is_fenced(&self, name: &str, generation: u64) -> bool {
        self.agreed.lock().former.iter().any(|former| former.is(name, generation))
    }

    pub(crate) fn is_offline(&self, node: &str) -> bool {
        self.agreed.lock().offline.iter().any(|offline| offline == node)
    }

    pub(crate) fn retired_slots(&self) -> PeerSet {
        self.agreed.lock().retired.iter().fold(PeerSet::default(), |slots, retired| slots.with(retired.peer.slot))
    }

    /// Disconnects a process for good. Its queue accepts messages until [`Core::take_in_doubt`].
    pub(crate) fn retire(&self, peer: &Arc<Peer>) {
        self.hot.set_failing_over(peer.slot, self.hot.up_peers().contains(peer.slot));
        self.end_lease(peer);
        peer.removed.cancel();
        peer.fence.close_older_generations(u64::MAX);
        self.agreed.lock().retired.push(RetiredPeer {
            peer: peer.clone(),
            since: Instant::now(),
            sealed: HashSet::default(),
        });
        self.peers.lock().remove(&peer.name);
        self.changed.notify_one();
    }

    pub(crate) fn set_members(&self, members: Vec<Process>, former: &[(Process, Departure)]) {
        let unfenced = former.iter().filter(|(process, _)| !self.is_fenced(&process.name, process.generation));
        for (process, departure) in unfenced {
            let peer = self.peer(&process.name).filter(|peer| peer.status.lock().generation == process.generation);
            peer.inspect(|peer| self.fence(peer, *departure));
        }
        let mut agreed = self.agreed.lock();
        (agreed.members, agreed.former) = (members, former.iter().map(|(process, _)| process.clone()).collect());
    }

    /// Retires a former member. Operators still see it, and this node still dials its address.
    fn fence(&self, peer: &Arc<Peer>, departure: Departure) {
        let (now, mut status) = (Instant::now(), peer.status.lock().clone());
        if matches!(departure, Departure::Stopped { .. }) {
            self.will_senders.lock().forget(&(peer.name.clone(), status.generation));
        }
        if matches!(departure, Departure::Stopped { is_empty: true } | Departure::Left) {
            self.forget_unstored(peer);
        }
        self.retire(peer);
        let row = |state: State, is_empty| {
            let (node, generation) = (peer.name.to_string(), status.generation);
            vec![MemberRow { node, generation, state: state.into(), is_empty, ..MemberRow::default() }].into()
        };
        match departure {
            Departure::Fenced => {}
            Departure::Stopped { is_empty } => status.list = row(State::Stopped, is_empty),
            Departure::Left => status.list = row(State::Leaving, true),
        }
        if departure != Departure::Fenced {
            self.clear_route_acks(peer); // it can no longer acknowledge a message that misses a route
        }
        if status.down_since.is_none() && departure != Departure::Left {
            let has_stopped = departure != Departure::Fenced;
            tracing::warn!(peer = %peer.name, has_stopped, "a member is down");
            self.parts.counters.add(brokerd_base::metrics::Counter::PeerDown, 1);
        }
        if let Ok(shown) = self.get_or_add_peer(&peer.name, status.generation, status.address, now) {
            let (unlinked_since, down_since) = (status.unlinked_since.or(Some(now)), status.down_since.or(Some(now)));
            let down_since = down_since.filter(|_| departure != Departure::Left);
            *shown.status.lock() = PeerStatus { unlinked_since, down_since, ..status };
        }
    }

    pub(crate) fn retired_peers(&self) -> Vec<Arc<Peer>> {
        self.agreed.lock().retired.iter().map(|retired| retired.peer.clone()).collect()
    }

    /// The messages that retired processes have not acknowledged. Call this when the workers have ended their turns.
    pub(crate) fn take_in_doubt(&self) -> Vec<(Arc<str>, Outbound)> {
        let mut in_doubt = Vec::new();
        for peer in self.retired_peers().iter().filter(|peer| !self.is_member(peer)) {
            in_doubt.extend(self.take_queue(peer).into_iter().map(|outbound| (peer.name.clone(), outbound)));
        }
        in_doubt
    }

    /// Takes the unacknowledged messages from the queues to all peers, because this node is no longer a member.
    pub(crate) fn take_all_unacked(&self) -> Vec<Outbound> {
        self.agreed.lock().members.clear();
        self.all_peers().iter().for_each(|peer| self.retire(peer));
        self.take_in_doubt().into_iter().map(|(_, outbound)| outbound).collect()
    }

    fn take_queue(&self, peer: &Peer) -> Vec<Outbound> {
        let (left, is_relieved) = self.hot.with_queue(peer.slot, |queue| {
            self.hot.set_up(peer.slot, false);
            self.hot.set_failing_over(peer.slot, false);
            Queue::take(queue)
        });
        if is_relieved {
            self.parts.mailboxes.uncongested();
        }
        left
    }

    /// Sets the nodes of the offline stores. Their last routes stay, if this node has them.
    pub(crate) fn set_offline(&self, nodes: Vec<String>) {
        let mut agreed = self.agreed.lock();
        let slot = |node: &String| {
            let has_routes =
                |retired: &&RetiredPeer| *retired.peer.name == **node && retired.peer.remote.lock().applied().is_some();
            agreed.retired.iter().find(has_routes).map(|retired| retired.peer.slot)
        };
        self.hot.set_offline(nodes.iter().try_fold(PeerSet::default(), |slots, node| Some(slots.with(slot(node)?))));
        agreed.offline = nodes;
    }

    /// Frees the slots of retired processes, once any lease that they hold has ended.
    pub(crate) fn release_retired(&self, now: Instant) {
        let longest = self.lease + self.parts.settings.down_after + CLOCK_MARGIN;
        let (up, is_settled) = (self.hot.up_peers(), self.hot.service_state() != Service::Paused);
        let released: Vec<RetiredPeer> = {
            let AgreedMembers { retired, offline, .. } = &mut *self.agreed.lock();
            let is_over = |retired: &mut RetiredPeer| {
                let is_needed =
                    up.contains(retired.peer.slot) || offline.iter().any(|node| **node == *retired.peer.name);
                is_settled && !is_needed && now.saturating_duration_since(retired.since) > longest
            };
            retired.extract_if(.., is_over).collect()
        };
        for RetiredPeer { peer, .. } in released {
            self.clear_routes(&peer);
            self.hot.writer(peer.slot).close();
            self.clear_route_acks(&peer);
        }
    }
}
