//! Carries the queues for peers over an orderly restart. Without replicas, a node acknowledges the messages for a peer that
//! is down, and nobody else has them. `docs/contributing/store-format.md` describes the bytes.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::router::{Outbound, PeerSet, Share};
use bytes::Bytes;
use mqtt::{Qos, Time};
use prost::Message as _;
use proto::peer;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use super::Cluster;
use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::messages::inbound;
use crate::messages::queue::ReleaseOutcome;

const VERSION: u8 = 1;
/// A crash repeats the restored messages that a peer has confirmed within this time.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(PartialEq, prost::Message)]
struct Queues {
    /// In milliseconds since 1970, on the node's own calendar.
    #[prost(uint64, tag = "1")]
    saved_at: u64,
    #[prost(message, repeated, tag = "2")]
    queues: Vec<PeerQueue>,
}

#[derive(PartialEq, prost::Message)]
struct PeerQueue {
    #[prost(string, tag = "1")]
    peer: String,
    #[prost(message, repeated, tag = "2")]
    messages: Vec<peer::Message>,
}

/// The acknowledged messages that peers still lack.
#[non_exhaustive]
pub struct SavedQueues {
    pub bytes: Vec<u8>,
    pub count: usize,
}

/// The saved queues that their peers have not confirmed yet.
pub struct RestoredQueues {
    core: Arc<Core>,
    saved: Queues,
    /// For each saved queue, its peer and the position after its last message. `None` if the peer is no member.
    ends: Vec<Option<(Arc<Peer>, u64)>>,
}

impl RestoredQueues {
    #[must_use]
    pub fn count(&self) -> usize {
        self.saved.queues.iter().map(|queue| queue.messages.len()).sum()
    }

    /// Completes when a peer has confirmed its messages, or a limit or an operator has dropped them. Returns the bytes of
    /// the other queues, if there are any.
    pub async fn next_finished(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Some(place) = self.ends.iter().position(|end| self.is_finished(end.as_ref())) {
                self.ends.remove(place);
                self.saved.queues.remove(place);
                break;
            }
            if self.ends.is_empty() {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        (!self.ends.is_empty()).then(|| self.saved.to_bytes())
    }

    fn is_finished(&self, end: Option<&(Arc<Peer>, u64)>) -> bool {
        end.is_none_or(|(peer, end)| self.core.hot.with_queue(peer.slot, |queue| queue.is_acked_up_to(*end)).0)
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is damaged, or was written by a later version")]
#[non_exhaustive]
pub struct DamagedQueues;

impl Queues {
    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(1 + self.encoded_len() + SHA256_OUTPUT_LEN);
        bytes.push(VERSION);
        let _ = self.encode(&mut bytes); // a vector grows
        let checksum = digest(&SHA256, &bytes);
        bytes.extend_from_slice(checksum.as_ref());
        bytes
    }

    fn from_bytes(bytes: &Bytes) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk::<SHA256_OUTPUT_LEN>()?;
        if content.first() != Some(&VERSION) || digest(&SHA256, content).as_ref() != checksum {
            return None;
        }
        Self::decode(bytes.slice(1..content.len())).ok()
    }
}

/// A peer that is down, and the number of acknowledged messages that this node keeps for it.
#[must_use]
pub fn down_peer_with_queue(cluster: &Cluster) -> Option<(String, u64)> {
    let core = &cluster.shared.core;
    let down = core.all_peers().into_iter().filter(|peer| core.hot.peers_expected_back().contains(peer.slot));
    let mut depths =
        down.map(|peer| (peer.name.to_string(), core.hot.with_queue(peer.slot, |queue| queue.depth().0).0));
    depths.find(|(_, count)| *count > 0)
}

/// Call this after the workers and the links have stopped. `None` if no peer lacks an acknowledged message.
#[must_use]
pub fn save_queues(cluster: &Cluster) -> Option<SavedQueues> {
    let core = &cluster.shared.core;
    // With replicas or a shared store, publishers wait until a peer has their messages.
    if core.is_replicated() || core.parts.sessions_move {
        return None;
    }
    let clock = core.parts.time.read();
    let is_acknowledged = |one: &&Outbound| one.ticket.is_none() && one.message.qos != Qos::AtMostOnce;
    let mut queues = Vec::new();
    for peer in core.all_peers() {
        let (queued, _) = core
            .hot
            .with_queue(peer.slot, |queue| queue.unacknowledged().filter(is_acknowledged).cloned().collect::<Vec<_>>());
        let mut messages = inbound::encode(&queued, clock.now);
        for (message, outbound) in messages.iter_mut().zip(&queued) {
            message.flooded = outbound.share.as_ref().map(|share| core.names(share.flooded)).unwrap_or_default();
        }
        if !messages.is_empty() {
            queues.push(PeerQueue { peer: peer.name.to_string(), messages });
        }
    }
    let count = queues.iter().map(|queue| queue.messages.len()).sum();
    (count > 0).then(|| SavedQueues { bytes: Queues { saved_at: clock.wall, queues }.to_bytes(), count })
}

/// Queues the messages of [`save_queues`] again. Call this after the node has joined, and before it accepts clients.
///
/// # Errors
/// Nothing is queued then.
pub fn restore_queues(cluster: &Cluster, bytes: Vec<u8>) -> Result<RestoredQueues, DamagedQueues> {
    let core = cluster.shared.core.clone();
    let saved = Queues::from_bytes(&bytes.into()).ok_or(DamagedQueues)?;
    let clock = core.parts.time.read();
    let elapsed = clock.wall.saturating_sub(saved.saved_at);
    let mut queues = Vec::new();
    for PeerQueue { peer, messages } in &saved.queues {
        let restored = messages.iter().map(|message| to_outbound(&core, message.clone(), elapsed, clock.now));
        queues.push((peer, restored.collect::<Option<Vec<_>>>().ok_or(DamagedQueues)?));
    }
    let ends = queues.into_iter().map(|(peer, messages)| enqueue(&core, peer, messages)).collect();
    Ok(RestoredQueues { core, saved, ends })
}

fn to_outbound(core: &Core, mut saved: peer::Message, elapsed: u64, now: Time) -> Option<Outbound> {
    saved.expires_in = saved.expires_in.map(|millis| millis.saturating_sub(elapsed));
    let groups = |names: &[String]| names.iter().map(|name| Arc::from(name.as_str())).collect();
    let flooded = saved.flooded.iter().filter_map(|name| core.peer(name));
    let share = Share {
        serve: groups(&saved.serve_groups),
        served: groups(&saved.served_groups),
        flooded: flooded.fold(PeerSet::default(), |set, peer| set.with(peer.slot)),
        key: saved.publisher_key,
        only_groups: saved.only_groups,
        waits: true,
        hops: u8::try_from(saved.hops).ok()?,
        ..Share::default()
    };
    let message = Arc::new(inbound::decode(&saved, now).ok()?);
    // The peer fetches the retained messages that it has missed.
    Some(Outbound { message, ticket: None, share: Some(Arc::new(share)), retained_at: 0 })
}

/// Returns the peer, and the position of its queue after these messages.
fn enqueue(core: &Core, name: &str, mut messages: Vec<Outbound>) -> Option<(Arc<Peer>, u64)> {
    if let Some(peer) = core.peer(name) {
        let (end, _) = core.hot.with_queue(peer.slot, |queue| {
            let is_member = core.hot.up_peers().union(core.hot.peers_expected_back()).contains(peer.slot);
            is_member.then(|| queue.push_backlog(&mut messages))
        });
        if let Some(end) = end {
            core.hot.queue_notify(peer.slot).notify_one();
            return Some((peer, end));
        }
    }
    let mut released = ReleaseOutcome::default();
    for outbound in messages {
        released.add(outbound, Qos::ExactlyOnce);
    }
    if released.lost > 0 {
        tracing::warn!(
            peer = name,
            lost = released.lost,
            "dropped the stored messages for a node that is no member now"
        );
    }
    core.settle_released(released);
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = "010807120e0a026e31120820013a01744a0178\
                             1ad46df58908a737beb5b813fae12cd3947a0e265291e7b851258da156fb3707";

    fn queues() -> Queues {
        let message = peer::Message { qos: 1, topic: "t".into(), payload: "x".into(), ..peer::Message::default() };
        Queues { saved_at: 7, queues: vec![PeerQueue { peer: "n1".into(), messages: vec![message] }] }
    }

    #[test]
    fn bytes_of_version_1_do_not_change() {
        let bytes = queues().to_bytes();
        assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), VERSION_1);
        assert_eq!(Queues::from_bytes(&bytes.into()), Some(queues()));
    }

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        let bytes = queues().to_bytes();
        for place in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[place] ^= 1;
            assert_eq!(Queues::from_bytes(&changed.into()), None);
            assert_eq!(Queues::from_bytes(&Bytes::copy_from_slice(&bytes[..place])), None);
        }
    }
}
