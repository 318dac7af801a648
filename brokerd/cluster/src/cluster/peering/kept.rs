//! Messages that nodes keep for one that is gone, for a session of it that has got its client back elsewhere.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mqtt::message::SharedMessage;
use mqtt::{Qos, topic};
use prost::Message as _;
use proto::peer::{KeptAsk, KeptMessages};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::cluster::links::asks::Kind;
use crate::cluster::members::core::Core;
use crate::cluster::members::peer::Peer;
use crate::cluster::messages::held::Held;
use crate::cluster::messages::inbound;
use crate::cluster::messages::queue::Queue;
use crate::router::Outbound;

/// The most bytes of an answer. Further answers have the rest.
const BYTES: usize = 4 << 20;
/// How long a node may take for an answer.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a client waits for all answers.
const LONGEST: Duration = Duration::from_secs(10);
/// The pause before a node is asked again.
const GAP: Duration = Duration::from_millis(50);

impl Core {
    /// The messages of all nodes, in the order of each.
    pub(crate) async fn gather_kept(self: &Arc<Self>, ask: KeptAsk) -> Vec<SharedMessage> {
        let until = Instant::now() + LONGEST;
        let mut asked = JoinSet::new();
        for peer in self.all_peers().into_iter().filter(|peer| self.answers(peer) && *peer.name != *ask.node) {
            asked.spawn(crate::boxed(self.clone().gather_kept_by(peer, ask.clone(), until)));
        }
        let mut kept = self.kept(&ask);
        while let Some(answer) = asked.join_next().await {
            kept.extend(answer.into_iter().flatten());
        }
        kept
    }

    fn answers(&self, peer: &Peer) -> bool {
        self.hot.up().contains(peer.slot) && !self.hot.held().contains(peer.slot)
    }

    /// All messages of one node. A session that lacks one of them could not get it later: the messages after it mark it as known.
    async fn gather_kept_by(self: Arc<Self>, peer: Arc<Peer>, mut ask: KeptAsk, until: Instant) -> Vec<SharedMessage> {
        let mut kept = Vec::new();
        while self.answers(&peer) {
            let answer = peer.pending_requests.ask(&peer.name, Kind::Kept, ask.encode_to_vec().into(), PATIENCE).await;
            if let Some(page) = answer.ok().and_then(|answer| KeptMessages::decode(answer).ok()) {
                let read = |sent| inbound::decode(sent, self.time(), self.parts.max_packet_size()).ok().map(Arc::new);
                if let Some(last) = page.messages.last() {
                    (ask.origin, ask.worker, ask.sequence) = (last.origin, last.worker, last.sequence);
                }
                kept.extend(page.messages.iter().filter_map(read));
                if !page.more {
                    return kept;
                }
            } else if Instant::now() < until {
                sleep(GAP).await;
            } else {
                tracing::warn!(peer = %peer.name, node = ask.node, "cannot get the messages that a node keeps for a failed one");
                break;
            }
        }
        kept
    }

    pub(crate) fn on_kept(&self, body: Bytes) -> Bytes {
        let kept = KeptAsk::decode(body).map(|ask| self.kept(&ask)).unwrap_or_default();
        let mut bytes = 0;
        let has_room = |message: &&SharedMessage| {
            let is_first = bytes == 0;
            bytes += message.heap_size();
            is_first || bytes <= BYTES
        };
        let page: Vec<Outbound> = kept.iter().take_while(has_room).cloned().map(outbound).collect();
        let more = page.len() < kept.len();
        let messages = inbound::encode(&page, self.time());
        KeptMessages { messages, more }.encode_to_vec().into()
    }

    /// The messages that are kept for failed nodes, or for the new owners of their sessions.
    pub(crate) fn kept_count(&self) -> u64 {
        let orphans = self.orphans.lock(); // messages move there from the queue
        let queued = |peer: Arc<Peer>| self.hot.with_queue(peer.slot, |queue| queue.of_away(false).count()).0;
        let queued: usize = self.all_peers().into_iter().map(queued).sum();
        (queued + orphans.values().map(|held| held.all().count()).sum::<usize>()) as u64
    }

    fn kept(&self, ask: &KeptAsk) -> Vec<SharedMessage> {
        let Some(peer) = self.peer(&ask.node) else { return Vec::new() };
        let is_gone = peer.standing.lock().gone_since.is_some();
        let orphans = self.orphans.lock(); // messages move there from the queue
        let queued = |queue: &mut Queue| queue.of_away(is_gone).map(|one| one.message.clone()).collect::<Vec<_>>();
        let (mut kept, _) = self.hot.with_queue(peer.slot, queued);
        kept.extend(orphans.get(&*ask.node).into_iter().flat_map(Held::all));
        drop(orphans);
        let is_wanted = |message: &SharedMessage| {
            message.qos != Qos::AtMostOnce && ask.filters.iter().any(|filter| topic::matches(filter, message.topic()))
        };
        kept.retain(is_wanted);
        let last = |message: &SharedMessage| {
            let id = message.id;
            (id.origin, u32::from(id.worker), id.sequence) == (ask.origin, ask.worker, ask.sequence)
        };
        match kept.iter().rposition(last) {
            Some(last) => kept.split_off(last + 1),
            None => kept,
        }
    }
}

const fn outbound(message: SharedMessage) -> Outbound {
    Outbound { message, ticket: None, share: None, retained_at: 0 }
}
