//! Messages for failed nodes with a shared store. They are held until other nodes have the sessions, then matched again
//! there. Their publishers wait, but never longer than `cluster.route_grace`.

use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::router::{Outbound, Outcome, PeerSlot};
use bytes::Bytes;
use mqtt::message::SharedMessage;
use proto::peer::{Call, Forward};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::forward::settle_tickets;
use crate::MemberState;
use crate::links::long_bodies::MAX_LONG_BODY;
use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::messages::inbound;
use crate::messages::queue::ReleaseOutcome;

/// Limits for the messages of one request. A larger message gets its own request.
const FRAME_MESSAGES: usize = 1024;
const FRAME_BYTES: usize = 256 << 10;
/// The deadline for a node to store them.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A session accepts messages for its previous node for 30 s after its move.
const MOVED_SESSIONS_INTERVAL: Duration = Duration::from_secs(10);

/// A session can leave an unreachable node, while messages for it wait here. Runs until it is dropped.
pub(super) async fn serve_moved_sessions(core: &Core) {
    if !core.parts.mode.has_database() {
        return;
    }
    loop {
        tokio::time::sleep(MOVED_SESSIONS_INTERVAL).await;
        for peer in core.all_peers() {
            // After a crash, the adoption usually ends sooner.
            if peer.status.lock().unlinked_since.is_none_or(|since| since.elapsed() < MOVED_SESSIONS_INTERVAL) {
                continue;
            }
            let waiting = core.messages_for(&peer).into_iter();
            let mut left = waiting.filter(|one| one.message.qos != mqtt::Qos::AtMostOnce).peekable();
            while left.peek().is_some() {
                core.rematch_frame(&next_frame(&mut left)).await;
            }
        }
    }
}

/// The node from which a will or last event has come, if that process has failed since.
pub(super) fn failed_sender(core: &Core, id: mqtt::MessageId) -> Option<Arc<str>> {
    let (name, generation) = core.will_senders.lock().get(id)?;
    let is_running = |peer: Arc<Peer>| peer.is_linked() && peer.status.lock().generation == generation;
    (!core.peer(&name).is_some_and(is_running)).then_some(name)
}

/// See [`brokerd_base::router::Forward::repeat_if_interrupted`].
pub(super) fn repeat_if_interrupted(core: &Core, outbound: Outbound) {
    match failed_sender(core, outbound.message.id).filter(|_| outbound.message.qos != mqtt::Qos::AtMostOnce) {
        Some(sender) if core.parts.mode.has_database() => core.hold_orphans(&sender, vec![outbound]),
        Some(_) => core.settle_frame(vec![outbound]),
        None => {}
    }
}

fn next_frame(left: &mut Peekable<impl Iterator<Item = Outbound>>) -> Vec<Outbound> {
    let (mut frame, mut bytes) = (Vec::new(), 0);
    while frame.len() < FRAME_MESSAGES
        && let Some(outbound) = left.next_if(|next| bytes == 0 || bytes + next.message.heap_size() <= FRAME_BYTES)
    {
        bytes += outbound.message.heap_size();
        frame.push(outbound);
    }
    frame
}

/// Holds the unconfirmed messages again when it is dropped, because a stop may cancel the rematch.
struct Rematch<'a> {
    core: &'a Core,
    node: &'a Arc<str>,
    since: Instant,
    frame: Vec<Outbound>,
    left: Peekable<std::vec::IntoIter<Outbound>>,
}

impl Drop for Rematch<'_> {
    fn drop(&mut self) {
        let mut orphans = self.core.orphans.lock();
        let held = orphans.entry(self.node.clone()).or_default();
        held.in_progress = 0;
        if !self.frame.is_empty() {
            held.since = self.since;
            held.messages.splice(..0, self.frame.drain(..).chain(&mut self.left));
        }
        if held.messages.is_empty() {
            orphans.remove(self.node);
        }
    }
}

impl Core {
    pub(crate) fn hold_orphans(&self, node: &Arc<str>, left: Vec<Outbound>) {
        if !left.is_empty() {
            self.orphans.lock().entry(node.clone()).or_default().messages.extend(left);
        }
    }

    /// Holds messages for a peer that has just failed.
    pub(crate) fn hold_for_slot(&self, slot: PeerSlot, left: Vec<Outbound>) {
        let name = self.all_peers().into_iter().find(|peer| peer.slot == slot).map(|peer| peer.name.clone());
        let left = left.into_iter().filter(|outbound| outbound.message.qos != mqtt::Qos::AtMostOnce).collect();
        match name {
            Some(name) => self.hold_orphans(&name, left),
            None => self.refuse_messages(left),
        }
    }

    pub(crate) fn orphaned_nodes(&self) -> Vec<Arc<str>> {
        let held = self.hot.failing_over_peers();
        let peers = self.all_peers();
        let is_open = |peer: &&Arc<Peer>| held.contains(peer.slot) || peer.has_restarted.load(Ordering::Acquire);
        let mut names: Vec<Arc<str>> = peers.iter().filter(is_open).map(|peer| peer.name.clone()).collect();
        names.extend(self.orphans.lock().keys().cloned());
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Copies of the messages that neither a peer nor the new owners of its sessions have confirmed.
    pub(crate) fn messages_for(&self, peer: &Peer) -> Vec<Outbound> {
        let orphans = self.orphans.lock(); // messages move there from the queue
        let mut messages = orphans.get(&peer.name).map(|held| held.messages.clone()).unwrap_or_default();
        self.hot.with_queue(peer.slot, |queue| messages.extend(queue.unacknowledged().cloned()));
        messages
    }

    /// The messages that are kept for failed nodes, or for the new owners of their sessions.
    pub(crate) fn backlog_count(&self) -> u64 {
        let orphans = self.orphans.lock(); // messages move there from the queue
        let queued = |peer: Arc<Peer>| self.hot.with_queue(peer.slot, |queue| queue.backlog().count()).0;
        let queued: usize = self.all_peers().into_iter().map(queued).sum();
        (queued + orphans.values().map(|held| held.in_progress + held.messages.len()).sum::<usize>()) as u64
    }

    /// Refuses the held messages, because no node took over the sessions in time.
    pub(crate) fn refuse_orphans(&self, node: &str) {
        let left = self.orphans.lock().remove(node).unwrap_or_default();
        self.refuse_messages(left.messages);
    }

    /// Refuses the publishers that wait for a failed peer whose sessions no node has taken over.
    pub(crate) fn refuse_held_messages(&self, peer: &Peer) {
        let earlier = self.orphans.lock().remove(&peer.name).unwrap_or_default().messages;
        let limit = self.parts.settings.offline_queue;
        let (released, is_relieved) = self.hot.with_queue(peer.slot, |queue| queue.refuse_or_park(earlier, limit));
        self.settle_released(released);
        if is_relieved {
            self.parts.mailboxes.uncongested();
        }
    }

    fn refuse_messages(&self, left: Vec<Outbound>) {
        self.parts.counters.add(Counter::DroppedPeerDown, left.len() as u64);
        let tickets = left.into_iter().filter_map(|outbound| outbound.ticket).map(|ticket| (ticket, Outcome::Full));
        settle_tickets(&*self.parts.mailboxes, tickets.collect());
    }

    /// Delivers held messages to the nodes that now have the sessions. Messages that fail stay held, up to
    /// `cluster.route_grace`. A refusal would make the publisher send them again, as new messages.
    pub(crate) async fn rematch(&self, node: &Arc<str>) {
        if let Some(peer) = self.peer(node).filter(|peer| self.hot.failing_over_peers().contains(peer.slot)) {
            self.drop_peer(&peer);
            self.remove_from_roster(&peer);
        }

        let returned = self.restarted_peer(node);
        let held = self.orphans.lock().get_mut(node).map(|held| {
            held.in_progress = held.messages.len();
            (std::mem::replace(&mut held.since, Instant::now()), std::mem::take(&mut held.messages))
        });
        if held.is_none() && returned.is_none() {
            return;
        }
        let (since, messages) = held.unwrap_or_else(|| (Instant::now(), Vec::new()));
        let left = messages.into_iter().peekable();
        let mut rematch = Rematch { core: self, node, since, frame: Vec::new(), left };
        while rematch.left.peek().is_some() {
            // A node that has taken over sessions may have failed too. Its sessions will move on or return.
            if let Some(other) = self.other_failed_peer(node) {
                return self.hold_orphans(&other, rematch.left.by_ref().collect());
            }
            rematch.frame = next_frame(&mut rematch.left);
            // Later messages must not wait for one that no link can take.
            let is_too_long = rematch.frame.iter().any(|one| one.message.heap_size() > MAX_LONG_BODY);
            if self.rematch_frame(&rematch.frame).await {
                self.settle_frame(std::mem::take(&mut rematch.frame));
            } else if since.elapsed() < self.parts.settings.route_grace && !is_too_long {
                return;
            } else {
                self.refuse_messages(std::mem::take(&mut rematch.frame));
            }
        }
        if let Some(peer) = returned {
            self.complete_peer_return(&peer).await;
        }
    }

    /// The peer if it has restarted and serves again.
    fn restarted_peer(&self, node: &str) -> Option<Arc<Peer>> {
        let is_returned = |peer: &Arc<Peer>| {
            peer.has_restarted.load(Ordering::Acquire) && peer.status.lock().state(&peer.name) == MemberState::Up
        };
        self.peer(node).filter(is_returned)
    }

    /// Completes the return of a peer. Other nodes may have taken some of its sessions during its absence. All nodes
    /// know the new owners once every CONNECT of that time is complete. From then on, the peer gets only its own
    /// messages.
    async fn complete_peer_return(&self, peer: &Peer) {
        if !self.rematch_on_all_nodes(&Call::Rematch(Forward::default()), &[]).await {
            return; // the next check tries again
        }
        // Messages matched before that time must take the same path as earlier ones.
        if let Some(owners) = self.local_sessions() {
            owners.end_turns().await;
        }
        self.clear_in_doubt(peer);
    }

    /// From now on, messages accepted by the peer are not also forwarded to other nodes.
    pub(crate) fn clear_in_doubt(&self, peer: &Peer) {
        self.hot.with_queue(peer.slot, |queue| queue.set_in_doubt(false));
        peer.has_restarted.store(false, Ordering::Release);
    }

    /// Completes when every CONNECT now in progress on any node has ended, or a node does not answer in time. Messages
    /// published here afterwards find the sessions of these clients.
    pub(crate) async fn await_claims(&self) {
        self.rematch_on_all_nodes(&Call::Rematch(Forward::default()), &[]).await;
    }

    fn other_failed_peer(&self, node: &str) -> Option<Arc<str>> {
        let held = self.hot.failing_over_peers();
        let mut peers = self.all_peers().into_iter();
        peers.find(|peer| held.contains(peer.slot) && *peer.name != *node).map(|peer| peer.name.clone())
    }

    fn settle_frame(&self, frame: Vec<Outbound>) {
        // Shared groups choose another member. The failed node may have delivered a message without acknowledging it,
        // but a duplicate is better than the loss of an acknowledged message.
        let mut released = ReleaseOutcome::default();
        frame.into_iter().for_each(|outbound| released.add(outbound, mqtt::Qos::ExactlyOnce));
        released.lost = 0; // the plain subscribers have just got the messages
        self.settle_released(released);
    }

    async fn rematch_frame(&self, frame: &[Outbound]) -> bool {
        let plain = |outbound: &&Outbound| outbound.share.as_ref().is_none_or(|share| !share.only_groups);
        // Leave out the names of groups. They are irrelevant here and may be long.
        let alone = |outbound: &Outbound| Outbound { share: None, ..outbound.clone() };
        let plain: Vec<Outbound> = frame.iter().filter(plain).map(alone).collect();
        if plain.is_empty() {
            return true;
        }
        let messages = inbound::encode(&plain, self.time());
        let call = Call::Rematch(Forward { messages, ..Forward::default() });
        let own: Vec<SharedMessage> = plain.into_iter().map(|outbound| outbound.message).collect();
        // Send twice. The second wave finds a session that moved between two nodes during the first. Sessions drop
        // duplicates.
        self.rematch_on_all_nodes(&call, &own).await && self.rematch_on_all_nodes(&call, &own).await
    }

    fn working_peers(&self) -> impl Iterator<Item = Arc<Peer>> {
        let up = self.hot.up_peers();
        let held = self.hot.failing_over_peers();
        self.all_peers().into_iter().filter(move |peer| up.contains(peer.slot) && !held.contains(peer.slot))
    }

    async fn rematch_on_all_nodes(&self, call: &Call, own: &[SharedMessage]) -> bool {
        let mut asked = JoinSet::new();
        for peer in self.working_peers() {
            let call = call.clone();
            asked.spawn(brokerd_base::boxed(
                async move { peer.pending_requests.request(&peer.name, call, TIMEOUT).await },
            ));
        }
        let mut is_kept = self.rematch_local(own.to_vec()).await;
        while let Some(answer) = asked.join_next().await {
            is_kept &= matches!(answer, Ok(Ok(answer)) if *answer == [1]);
        }
        is_kept
    }

    async fn rematch_local(&self, messages: Vec<SharedMessage>) -> bool {
        match self.local_sessions() {
            Some(owners) => owners.rematched(messages).await,
            None => false,
        }
    }

    /// Handles messages for a failed node, sent by a node that held them. The answer is one byte.
    pub(crate) async fn on_rematch(&self, forward: Forward) -> Bytes {
        let now = self.time();
        let read = |sent| inbound::decode(sent, now).ok().map(Arc::new);
        let messages: Vec<SharedMessage> = forward.messages.iter().filter_map(read).collect();
        let is_kept = messages.len() == forward.messages.len() && self.rematch_local(messages).await;
        Bytes::from_static(if is_kept { &[1] } else { &[0] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_limited_by_count_and_bytes() {
        let sizes = |payloads: &[usize]| {
            let outbound = |size: &usize| {
                let message = Arc::new(mqtt::Message::new("t", &[], &vec![0; *size]));
                Outbound { message, ticket: None, share: None, retained_at: 0 }
            };
            let mut left = payloads.iter().map(outbound).peekable();
            let frames = std::iter::from_fn(|| Some(next_frame(&mut left).len()).filter(|length| *length > 0));
            frames.collect::<Vec<_>>()
        };
        assert_eq!(sizes(&[10; 2400]), [1024, 1024, 352]);
        assert_eq!(sizes(&[100_000; 5]), [2, 2, 1]);
        assert_eq!(sizes(&[10, 1 << 20, 10, 10]), [1, 1, 2]);
    }
}
