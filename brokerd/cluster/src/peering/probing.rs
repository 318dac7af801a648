//! Lease requests and their responses. One task polls all peers, usually in datagrams, which cost a fraction of a
//! frame. An unanswered request is repeated on the link.

use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::Message as _;
use proto::peer::frame::Body;
use proto::peer::{Applied, Head, Probe, Pulse, RowsAck};
use tokio::time::Instant;

use super::{dial, serve, silence};
use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::routes::coalesce;
use crate::routes::lease::LeaseRequest;

/// In a large cluster, datagrams are read in batches. The batch delay is the lease divided by this.
const BATCH_DELAY_DIVISOR: u32 = 20;

/// Sends each linked peer its lease request when it is due, and detects silent peers. Runs until it is dropped.
pub(crate) async fn run(core: &Core) {
    loop {
        if let Some(probes) = core.probes.read().upgrade() {
            let is_batching = coalesce::should_batch(core.hot.up_peers().len());
            probes.set_batch_delay(if is_batching { core.lease / BATCH_DELAY_DIVISOR } else { Duration::ZERO });
        }
        let (now, peers) = (Instant::now(), core.all_peers());
        peers.iter().for_each(|peer| core.wake_if_silent(peer));
        let look = core.hot.next_aligned_wakeup(now, silence::POLL_INTERVAL);
        let next = peers.iter().filter_map(|peer| core.poll_lease(peer, now)).fold(look, Instant::min);
        drop(peers);
        tokio::time::timeout_at(next, core.link_opened.notified()).await.ok();
    }
}

impl Core {
    /// Returns when the next request is due. `None` without a link.
    fn poll_lease(&self, peer: &Peer, now: Instant) -> Option<Instant> {
        let due = peer.lease_poll.lock().due?;
        if now < due {
            return Some(due);
        }
        let settings = &self.parts.settings;
        let longest = settings.peer_timeout.min(settings.claim_timeout) / 4; // half of it counts as silence
        let LeaseRequest { id, is_late, pause, answer_within } = peer.lease.lock().request(now, longest);
        let due = self.hot.next_aligned_wakeup(now, pause);
        let (unanswered, owes_ack) = {
            let mut asking = peer.lease_poll.lock();
            asking.due = asking.due.map(|_| due);
            (asking.unanswered.take(), std::mem::take(&mut asking.owes_ack))
        };
        let head = unanswered.map(|id| serve::grant_lease(self, peer, id));
        let in_datagram = !is_late && peer.accepts_probes.load(Ordering::Relaxed);
        let probe = in_datagram.then_some((id, answer_within));
        let is_sent = (probe.is_some() || head.is_some()) && self.send_probe(peer, probe, head);
        if !(in_datagram && is_sent) {
            peer.pending_requests.try_send(Body::Probe(Probe { id, sent_ms: peer.pending_requests.sent_ms() }));
            let applied = peer.remote.lock().applied();
            if let Some(version) = applied.filter(|_| owes_ack) {
                peer.pending_requests.try_send(Body::RowsAck(RowsAck { version }));
            }
        }
        self.send_batched(peer.slot);
        Some(due)
    }

    /// Whether the acknowledgement of new rows is sent with the next lease request.
    pub(crate) fn defers_ack(&self, peer: &Peer) -> bool {
        let gap = coalesce::flush_interval(self.hot.up_peers().len(), peer.lease.lock().length());
        peer.lease_poll.lock().defer_ack(gap, Instant::now())
    }

    fn send_probe(&self, peer: &Peer, question: Option<(u64, Duration)>, head: Option<Head>) -> bool {
        let Some(probes) = self.probes.read().upgrade() else { return false };
        let (address, theirs) = {
            let status = peer.status.lock();
            (status.address, status.generation)
        };
        // Read this after the generation, so that rows of an old generation never count for the next.
        let version = peer.remote.lock().applied().unwrap_or(0);
        let (generation, applied) = (self.generation(), question.map(|_| Applied { generation: theirs, version }));
        let (node, hlc) = (self.parts.identity.node.clone(), self.parts.clock.now());
        let probe = question.map(|(id, _)| Probe { id, sent_ms: 0 });
        let answer_within_ms = question.and_then(|(_, within)| within.as_millis().try_into().ok()).unwrap_or(0);
        probes.send(address, &Pulse { node, generation, hlc, probe, head, answer_within_ms, applied });
        true
    }

    /// Handles a datagram. Returns whether it was valid.
    pub(crate) fn receive_probe(&self, bytes: &[u8]) -> bool {
        let Ok(datagram) = Pulse::decode(bytes) else { return false };
        let Some(peer) = self.peer(&datagram.node) else { return true };
        if peer.status.lock().generation != datagram.generation || self.is_fenced(&datagram.node, datagram.generation) {
            return true;
        }
        self.record_heard_from(&peer, datagram.hlc);
        if let Some(head) = &datagram.head {
            dial::on_lease_response(self, &peer, head);
        }
        let applied = datagram.applied.filter(|applied| applied.generation == self.generation());
        if let Some(Applied { version, .. }) = applied {
            peer.lease_poll.lock().accepts_acks = true;
            serve::on_rows_ack(self, &peer, version);
        }
        let within = Duration::from_millis(datagram.answer_within_ms.into());
        if let Some(Probe { id, .. }) = datagram.probe
            && !peer.lease_poll.lock().defer_response(id, within, Instant::now())
        {
            self.send_probe(&peer, None, Some(serve::grant_lease(self, &peer, id)));
        }
        true
    }
}
