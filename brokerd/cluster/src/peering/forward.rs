//! The workers' interface: `router::Forward` with the queues, the leases and the barrier. Never blocks, and never calls
//! the index under a lock. A message costs a short lock of one peer's queue, and a write if the link accepts it at once.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::legacy;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Boxed, Service};
use brokerd_base::router::{
    Delivery, Forward, GroupDelivery, GroupFlags, LogEntry, LogRead, Mailboxes, NodeTag, OnDelivered, Outbound,
    Outcome, PeerSet, PeerSlot, Subscribers, Ticket, Weight,
};
use proto::peer::frame::Body;
use tokio::time::Instant;

use super::{full_disk, orphans, partition, probing};
use crate::links::Writer;
use crate::members::core::Core;
use crate::members::partitions;
use crate::messages::away::may_be_job;
use crate::messages::batching::SendTime;
use crate::messages::inbound;
use crate::messages::queue::{Batch, Queue, ReleaseOutcome};
use crate::routes::coalesce;

/// Reports settled tickets to their workers, with one call for each worker.
pub(crate) fn settle_tickets(mailboxes: &dyn Mailboxes, mut settled: Vec<(Ticket, Outcome)>) {
    settled.sort_by_key(|(ticket, _)| ticket.worker); // stable: keeps the order of a worker's tickets
    for of_worker in settled.chunk_by(|one, next| one.0.worker == next.0.worker) {
        let tickets = of_worker.iter().map(|(ticket, outcome)| (ticket.token, *outcome)).collect();
        mailboxes.settled(of_worker[0].0.worker, tickets);
    }
}

impl Core {
    /// Queues messages. Unless they are urgent, they may wait for the link delay here, and for the commit delay there.
    fn queue_for(&self, peer: PeerSlot, batch: &mut Vec<Outbound>, is_urgent: bool) {
        let delay = self.parts.settings.link_delay;
        let (count, mut may_gather) = (batch.len() as u64, self.may_batch(batch));
        if self.parts.mode.has_replicas() && self.hot.failing_over_peers().contains(peer) {
            // The peer's queue would fill and block the publishers of QoS 0, which need no quorum.
            batch.retain(|outbound| outbound.message.qos != mqtt::Qos::AtMostOnce || outbound.ticket.is_some());
            self.parts.counters.add(Counter::DroppedPeerDown, count - batch.len() as u64);
        }
        let is_up = self.hot.up_peers().contains(peer);
        let for_histories = if is_up { Vec::new() } else { self.only_for_histories(peer, batch) };
        // Check under the queue's lock whether the peer is up. The queue of a peer that is down is released or offline.
        let (mut released, mut kept) = (ReleaseOutcome::default(), 0);
        let mut departure = SendTime::Now;
        let (dropped, _) = self.hot.with_queue(peer, |queue| {
            let is_up = self.hot.up_peers().contains(peer);
            if !is_up && !self.parts.mode.has_database() {
                let dropped = queue.drop_for_histories(batch, &for_histories);
                self.parts.counters.add(Counter::HistoryDropped, dropped);
                kept = queue.push_while_offline(batch, &mut released);
            }
            let new = batch.len();
            let dropped = is_up.then(|| queue.push(batch));
            may_gather &= !queue.fills_a_frame();
            if is_urgent {
                queue.set_urgent();
            } else if is_up && !delay.is_zero() && !may_gather && !queue.fills_a_frame() {
                departure = queue.batching.add(new, Instant::now(), delay);
            }
            dropped
        });
        let Some(dropped) = dropped else {
            if self.parts.mode.has_database() {
                return self.hold_for_slot(peer, std::mem::take(batch));
            }
            self.parts.counters.add(Counter::MessagesAway, kept);
            if released.lost > 0 && self.hot.peers_expected_back().contains(peer) {
                self.log_full_offline_queue(peer);
            }
            return self.settle_released(released);
        };
        self.parts.counters.add(Counter::DroppedPeerQueueFull, dropped);
        self.parts.counters.add(Counter::MessagesForward, count - dropped);
        if may_gather {
            self.hot.flood.set_batched(peer, true);
            return;
        }
        let needs_task = match departure {
            SendTime::Now => !self.hot.writer(peer).send_now(|writer| self.write_next(peer, writer)),
            SendTime::NextTick => false,
            SendTime::FirstTick => true,
        };
        if needs_task {
            self.hot.queue_notify(peer).notify_one();
        }
    }

    #[cold]
    fn only_for_histories(&self, peer: PeerSlot, batch: &[Outbound]) -> Vec<mqtt::MessageId> {
        let peers = PeerSet::default().with(peer);
        let is_only_for_history = |outbound: &&Outbound| {
            !may_be_job(outbound)
                && !self.parts.index.peers_with_only_histories(outbound.message.topic(), peers).is_empty()
        };
        batch.iter().filter(is_only_for_history).map(|outbound| outbound.message.id).collect()
    }

    #[cold]
    fn log_full_offline_queue(&self, peer: PeerSlot) {
        if let Some(count) = self.offline_queue_log.record() {
            let peer = self.names(PeerSet::default().with(peer)).concat();
            tracing::warn!(
                count,
                peer,
                "dropping messages for a node that is down: start it, or raise `cluster.offline_queue`"
            );
        }
    }

    /// Appends the next frame of messages for a peer, if there is one. Returns whether nothing else waits.
    pub(crate) fn write_next(&self, peer: PeerSlot, writer: &mut Writer) -> io::Result<bool> {
        let (batch, is_relieved) = self.hot.with_queue(peer, Queue::next);
        if is_relieved {
            self.parts.mailboxes.uncongested();
        }
        let Some(Batch { number, ack, messages: queued, is_last, may_wait, is_backlog }) = batch else {
            return Ok(true);
        };
        let mut messages = inbound::encode(&queued, self.time());
        for (message, outbound) in messages.iter_mut().zip(&queued) {
            if outbound.message.is_unrepeatable() {
                message.set_importance(proto::peer::Importance::Unrepeatable);
            }
            if let Some(share) = outbound.share.as_ref().filter(|share| !share.flooded.is_empty()) {
                self.encode_flooded_peers(share.flooded, message);
            }
        }
        let mut forward = proto::peer::Forward { number, ack, messages, may_wait, is_backlog };
        legacy::downgrade_forward(&mut forward, writer.form);
        writer.push(self.parts.clock.now(), Body::Forward(forward))?;
        Ok(is_last)
    }

    /// Handles undelivered messages of a failed peer. Publishers stop waiting, except for messages that other members
    /// of shared groups now get.
    pub(crate) fn settle_released(&self, released: ReleaseOutcome) {
        self.parts.counters.add(Counter::DroppedPeerDown, released.lost);
        settle_tickets(&*self.parts.mailboxes, released.settled);
        for Outbound { message, ticket, share, .. } in released.for_groups {
            let Some(share) = share else { continue };
            let mailboxes = self.parts.mailboxes.clone();
            let done = OnDelivered::new(move |outcome| {
                settle_tickets(&*mailboxes, ticket.map(|ticket| (ticket, outcome)).into_iter().collect());
            });
            let again = |group: &Arc<str>| Delivery {
                message: message.clone(),
                subscribers: Subscribers::new(),
                shared: Some(GroupDelivery { group: group.clone(), key: share.key, hops: share.hops, floor: 0 }),
                publisher: 0,
            };
            self.parts.mailboxes.deliver(0, share.serve.iter().map(again).collect(), Some(done));
        }
    }
}

impl Forward for Core {
    fn route_changed(&self, filter: &Arc<str>, present: bool) -> u64 {
        self.routes.change(filter, present)
    }

    fn group_changed(&self, group: &Arc<str>, weight: Weight) -> u64 {
        self.members_changed(group, weight, GroupFlags::default())
    }

    fn members_changed(&self, group: &Arc<str>, weight: Weight, flags: GroupFlags) -> u64 {
        if self.parts.mode.has_database() && weight.total == 0 {
            partitions::record_withdrawn_groups(self, std::iter::once(&**group));
        }
        self.routes.change_group(group, weight, flags)
    }

    fn when_live(&self, version: u64, ticket: Ticket) -> bool {
        let is_live = self.barrier.lock().is_live_or_enqueue(version, ticket, Instant::now());
        if !is_live {
            self.barrier_changed.notify_one();
        }
        is_live
    }

    fn up(&self) -> PeerSet {
        self.hot.up_peers()
    }

    fn held(&self) -> PeerSet {
        self.hot.failing_over_peers()
    }

    fn away(&self) -> PeerSet {
        self.hot.peers_expected_back()
    }

    fn up_and_away(&self) -> (PeerSet, PeerSet) {
        self.hot.up_and_expected_back()
    }

    fn unmet(&self) -> PeerSet {
        self.hot.peers_with_unknown_routes()
    }

    fn is_logging(&self) -> bool {
        self.partition_log.is_on()
    }

    fn log(&self, entry: LogEntry, is_expected: bool) {
        self.partition_log.append(entry, is_expected, self.parts.settings.offline_queue);
    }

    fn has_former_peer(&self) -> bool {
        self.all_peers().iter().any(|peer| peer.is_linked() && legacy::is_former_release(&peer.status.lock().version))
    }

    fn repeat_if_interrupted(&self, outbound: Outbound) {
        orphans::repeat_if_interrupted(self, outbound);
    }

    fn is_from_failed_peer(&self, id: mqtt::MessageId) -> bool {
        orphans::failed_sender(self, id).is_some()
    }

    fn withdrawn_groups(&self, topic: &str) -> Vec<Arc<str>> {
        self.partition_log.withdrawn_groups(topic)
    }

    fn unreachable(&self, version: u64) -> Vec<NodeTag> {
        partitions::unreachable_peers(self, version)
    }

    fn read_log(&self, node: NodeTag, after: mqtt::MessageId, filters: Vec<String>) -> Boxed<'_, LogRead> {
        Box::pin(partition::read(self, node, after, filters))
    }

    fn service(&self) -> Service {
        Self::service_state(self)
    }

    fn offline(&self) -> Option<PeerSet> {
        self.hot.offline()
    }

    fn last_pause(&self) -> u64 {
        Self::last_pause(self)
    }

    fn flood(&self) -> PeerSet {
        let up = self.hot.up_peers();
        if up.is_empty() {
            return up;
        }
        let now = Instant::now();
        let up = self.hot.failing_over_peers().iter().fold(up, PeerSet::without);
        let synced = up.iter().filter(|slot| self.hot.is_in_sync(*slot, now));
        synced.fold(up, PeerSet::without)
    }

    fn was_suspended(&self) -> bool {
        Self::was_suspended(self)
    }

    fn may_have_been_away(&self) -> bool {
        !self.flood().is_empty() || self.was_suspended()
    }

    fn forward(&self, peer: PeerSlot, batch: &mut Vec<Outbound>) {
        self.queue_for(peer, batch, true);
    }

    fn forward_soon(&self, peer: PeerSlot, batch: &mut Vec<Outbound>) {
        self.queue_for(peer, batch, false);
    }

    fn names(&self, peers: PeerSet) -> Vec<String> {
        Self::names(self, peers)
    }

    fn is_congested(&self) -> bool {
        !self.hot.congested().is_empty()
    }

    fn is_any_congested(&self, peers: PeerSet) -> bool {
        !self.hot.congested().intersection(peers).is_empty()
    }

    fn routes_during_import(&self) -> bool {
        self.hot.routes_during_import()
    }
}

/// Keeps routes in sync: sends rows to the peers, notifies subscribers when all peers have them, and renews leases.
/// Runs until it is dropped.
pub(crate) async fn run(core: &Core) {
    // Rows are sent together with the lease responses. A peer needs both to renew its lease.
    let longest = core.lease.min(core.parts.settings.subscribe_timeout);
    let pause = || {
        let (gap, now) = (coalesce::flush_interval(core.hot.up_peers().len(), longest), Instant::now());
        if gap.is_zero() { gap } else { core.hot.next_aligned_wakeup(now, gap) - now }
    };
    tokio::join!(
        core.routes.run_flusher(pause),
        run_barrier(core),
        probing::run(core),
        partition::run(core),
        full_disk::run(core),
        orphans::serve_moved_sessions(core)
    );
}

/// Settles tickets of the barrier when acknowledgements arrive or leases end.
async fn run_barrier(core: &Core) {
    const IDLE_WAIT: Duration = Duration::from_secs(60);
    loop {
        let now = Instant::now();
        let (settled, next) = core.barrier.lock().settle(now);
        let timed_out = settled.iter().filter(|(_, outcome)| *outcome == Outcome::TimedOut).count();
        core.parts.counters.add(Counter::SubackTimedOut, timed_out as u64);
        settle_tickets(&*core.parts.mailboxes, settled);
        let pause = next.map_or(IDLE_WAIT, |next| next.saturating_duration_since(now));
        tokio::select! {
            biased;
            () = core.barrier_changed.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}
