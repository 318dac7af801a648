//! Moves sessions between nodes with a shared store. Messages that still reach the previous owner are forwarded to the
//! new one. All waits have deadlines. After them, only the store's fencing protects the session.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{ClusterRegistry, Epoch, RelayResult, Relayed};
use bytes::Bytes;
use proto::claims::received::How;
use proto::claims::{self as pb, Drain, Found as FoundWire, LetGo, Lookup, reply, request};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Claims;
use super::wire::pages;

/// How long to look for the owner. After that, the publisher is refused.
const RELAY_TIMEOUT: Duration = Duration::from_secs(5);
const RELAY_RETRY_DELAY: Duration = Duration::from_millis(20);
/// The longest time that a CONNECT waits for messages on their way to the previous owner.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

impl Claims {
    pub(super) async fn relay_to_owner(self: Arc<Self>, relayed: Relayed) -> RelayResult {
        let Relayed { client_id, sid, entries } = relayed;
        let until = Instant::now() + RELAY_TIMEOUT;
        for page in pages(&entries, Bytes::len) {
            let page = Relayed { client_id: client_id.clone(), sid, entries: page.to_vec() };
            let result = self.relay_page(&page, until).await;
            if result != RelayResult::Kept {
                return result;
            }
        }
        RelayResult::Kept
    }

    async fn relay_page(self: &Arc<Self>, relayed: &Relayed, until: Instant) -> RelayResult {
        loop {
            match self.relay_once(relayed, until).await {
                RelayResult::NotHere if Instant::now() < until => sleep(RELAY_RETRY_DELAY).await,
                result => return result,
            }
        }
    }

    async fn relay_once(self: &Arc<Self>, relayed: &Relayed, until: Instant) -> RelayResult {
        let (owner, _) = self.owner_of(&relayed.client_id, until).await.unwrap_or_default();
        if owner == self.node {
            let Some(owners) = self.owners.get() else { return RelayResult::NotHere };
            return timeout_at(until, owners.relayed(relayed.clone())).await.unwrap_or(RelayResult::NotHere);
        }
        if owner.is_empty() {
            return RelayResult::NotHere;
        }
        let relay = pb::Relay {
            client_id: relayed.client_id.to_string(),
            sid: relayed.sid,
            entries: relayed.entries.iter().map(|entry| entry.to_vec()).collect(),
        };
        match self.call(&owner, request::What::Relay(relay), until).await {
            Some(reply::What::Received(received)) => match received.how() {
                How::Kept => RelayResult::Kept,
                How::Gone => RelayResult::Gone,
                How::NotHere => RelayResult::NotHere,
            },
            _ => RelayResult::NotHere,
        }
    }

    /// The owner known to the registrar, and its epoch. The name is empty if there is none. `None` without an answer.
    pub(super) async fn owner_of(&self, client_id: &Arc<str>, until: Instant) -> Option<(String, Epoch)> {
        let registrar = self.engine.lock().view().registrar(client_id).to_owned();
        if registrar == self.node {
            let (found, _) = self.find_owner(client_id.clone()).await;
            return Some((found.owner, found.epoch));
        }
        let lookup = request::What::Lookup(Lookup { client_id: client_id.to_string() });
        match self.call(&registrar, lookup, until.min(Instant::now() + self.timeout())).await? {
            reply::What::Found(FoundWire { owner, epoch, .. }) => Some((owner, Epoch(epoch))),
            _ => None,
        }
    }

    /// Whether every live node, including this one, has taken over its part of a failed node's sessions.
    pub async fn all_have_adopted(&self, node: &str) -> bool {
        let (is_here, others) = {
            let engine = self.engine.lock();
            (engine.adopted.contains(node), engine.others().map(str::to_owned).collect::<Vec<_>>())
        };
        if !is_here {
            return false;
        }
        for other in others {
            if !self.peer_has_adopted(&other, node).await {
                return false;
            }
        }
        true
    }

    pub(super) async fn peer_has_adopted(&self, peer: &str, node: &str) -> bool {
        let asked = request::What::Adopted(pb::Adopted { node: node.to_owned() });
        let answer = self.call(peer, asked, Instant::now() + self.timeout()).await;
        matches!(answer, Some(reply::What::Done(pb::Done { held: 1 })))
    }

    pub(super) async fn on_relay(&self, relay: pb::Relay) -> reply::What {
        let pb::Relay { client_id, sid, entries } = relay;
        let entries = entries.into_iter().map(Into::into).collect();
        let how = match self.owners.get() {
            Some(owners) => owners.relayed(Relayed { client_id: client_id.into(), sid, entries }).await,
            None => RelayResult::NotHere,
        };
        let how = match how {
            RelayResult::Kept => How::Kept,
            RelayResult::Gone => How::Gone,
            RelayResult::NotHere => How::NotHere,
        };
        reply::What::Received(pb::Received { how: how.into() })
    }

    /// Asks the previous owner to forward everything that still arrives there.
    pub(super) async fn request_remaining_messages(&self, previous: String, client_id: Arc<str>, epoch: Epoch) {
        let let_go = request::What::LetGo(LetGo { client_id: client_id.to_string(), epoch: epoch.0 });
        if self.call(&previous, let_go, Instant::now() + DRAIN_TIMEOUT).await.is_none() {
            tracing::debug!(
                client = &*client_id,
                node = previous,
                "the previous owner has not transferred the whole session"
            );
        }
    }

    /// Waits until messages on their way to this node have arrived, or time is up. Returns false if a peer that may
    /// still answer has not done so.
    pub(super) async fn drain_peers(self: &Arc<Self>, until: Instant) -> bool {
        let mut drains = JoinSet::new();
        for peer in self.others() {
            let (claims, node) = (self.clone(), self.node.clone());
            // A silent or disconnected peer must not delay this longer. With a shared store, its remaining messages are
            // forwarded as they arrive.
            let most = until.min(Instant::now() + self.timeout());
            let drain = request::What::Drain(Drain { node });
            let drain = async move {
                claims.call_when_linked(&peer, &drain, most, most).await.is_some() || !claims.peers.may_answer(&peer)
            };
            drains.spawn_on(brokerd_base::boxed(drain), &self.runtime);
        }
        let mut is_drained = true;
        while let Some(answer) = drains.join_next().await {
            is_drained &= answer.unwrap_or(false);
        }
        is_drained
    }

    /// Every node now has the route to the new owner. Forwards the messages that were sent here before, then gives up
    /// the session.
    pub(super) async fn on_hand_over(self: &Arc<Self>, client_id: &Arc<str>, epoch: Epoch) {
        let until = Instant::now() + DRAIN_TIMEOUT * 4 / 5;
        if let Some(owners) = self.owners.get()
            && timeout_at(until, owners.may_have(client_id)).await == Ok(true)
        {
            self.drain_peers(until).await;
            let _ = timeout_at(until, owners.let_go(client_id, epoch)).await; // late: its timer ends the session
        }
    }

    /// Completes when all messages from here to a node, matched or queued, have reached it.
    /// Returns false if that takes too long.
    pub(super) async fn on_drain(&self, node: &str) -> bool {
        let drained = async {
            self.await_routing().await;
            self.peers.drained(node).await;
        };
        timeout(DRAIN_TIMEOUT, drained).await.is_ok()
    }

    /// Completes when the messages that the workers have matched are in the queues to the peers.
    pub(super) async fn await_routing(&self) {
        let Some(owners) = self.owners.get() else { return };
        owners.end_turns().await;
        if self.is_pinned() {
            owners.settle_outboxes().await;
        }
    }
}
