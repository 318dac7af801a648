//! Carries the queues for peers and the partition log over an orderly restart. Without replicas, a node acknowledges the
//! messages for a peer that is down, and nobody else has them.
//! `docs/contributing/store-format.md` describes the bytes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use brokerd_base::router::{LogEntry, Outbound, PeerSet};
use bytes::Bytes;
use mqtt::{Qos, Time};
use prost::Message as _;
use proto::peer;
use tokio::time::Instant;

use super::undelivered::{ends_with_process, may_keep_sessions};
use super::{Cluster, log_readers};
use crate::members::core::Core;
use crate::members::partitions;
use crate::members::peer::Peer;
use crate::messages::inbound;
use crate::messages::kept::is_unrepeatable;
use crate::messages::queue::ReleaseOutcome;
use crate::peering::partition;

const VERSION: u8 = 1;
/// A crash repeats the restored messages that a peer has confirmed within this time.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A link returns within this time after the end of a partition.
const RELINK_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(PartialEq, prost::Message)]
struct Queues {
    /// In milliseconds since 1970, on the node's own calendar.
    #[prost(uint64, tag = "1")]
    saved_at: u64,
    #[prost(message, repeated, tag = "2")]
    queues: Vec<PeerQueue>,
    /// The partition log, if a session may still need it.
    #[prost(message, repeated, tag = "3")]
    log: Vec<peer::Message>,
}

#[derive(PartialEq, prost::Message)]
struct PeerQueue {
    #[prost(string, tag = "1")]
    peer: String,
    #[prost(message, repeated, tag = "2")]
    messages: Vec<peer::Message>,
}

/// The acknowledged messages that peers still lack.
pub struct SavedQueues {
    pub bytes: Vec<u8>,
    pub count: usize,
}

/// Saved queues that wait for the node to join its cluster.
pub struct LoadedQueues {
    core: Arc<Core>,
    saved: Queues,
    /// For each saved queue. Their flooded peers are not known yet.
    messages: Vec<Vec<Outbound>>,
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
        self.saved.count()
    }

    /// Completes when a peer has stored its messages, or a limit or an operator has dropped them. Returns the bytes that
    /// are still needed. The partition log stays until the sessions that have moved have read it.
    pub async fn next_finished(&mut self) -> Option<Vec<u8>> {
        if self.ends.is_empty() {
            if !self.saved.log.is_empty() {
                let readers = log_readers::await_all_members(&self.core);
                let _ = tokio::time::timeout(self.core.parts.settings.offline_time, readers).await;
            }
            self.core.partition_log.is_unread.store(false, Ordering::Relaxed);
            return None;
        }
        loop {
            if let Some(place) = self.ends.iter().position(|end| self.is_finished(end.as_ref())) {
                self.ends.remove(place);
                self.saved.queues.remove(place);
                return Some(self.saved.to_bytes());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn is_finished(&self, end: Option<&(Arc<Peer>, u64)>) -> bool {
        let Some((peer, end)) = end else { return true };
        self.core.hot.with_queue(peer.slot, |queue| queue.is_acked_up_to(*end) && !queue.has_kept()).0
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is damaged, or was written by a later version")]
pub struct DamagedQueues;

impl PeerQueue {
    fn new(core: &Core, peer: &str, queued: &[Outbound], now: Time) -> Option<Self> {
        let mut messages = inbound::encode(queued, now);
        for (message, outbound) in messages.iter_mut().zip(queued) {
            message.flooded = outbound.share.as_ref().map(|share| core.names(share.flooded)).unwrap_or_default();
        }
        (!messages.is_empty()).then(|| Self { peer: peer.to_owned(), messages })
    }
}

/// The bytes for these messages alone. `None` if there are none.
pub(super) fn encode_queues(core: &Core, by_peer: &BTreeMap<Arc<str>, Vec<Outbound>>) -> Option<Vec<u8>> {
    let clock = core.parts.time.read();
    let queues = by_peer.iter().filter_map(|(peer, queued)| PeerQueue::new(core, peer, queued, clock.now)).collect();
    let saved = Queues { saved_at: clock.wall, queues, log: Vec::new() };
    (saved.count() > 0).then(|| saved.to_bytes())
}

impl Queues {
    /// A log has the queued messages too.
    fn count(&self) -> usize {
        let queued: usize = self.queues.iter().map(|queue| queue.messages.len()).sum();
        queued.max(self.log.len())
    }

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

impl Cluster {
    /// A peer that is down, and the number of acknowledged messages that this node keeps for it.
    #[must_use]
    pub fn down_peer_with_queue(&self) -> Option<(String, u64)> {
        let core = &self.shared.core;
        let down = core.all_peers().into_iter().filter(|peer| core.hot.peers_expected_back().contains(peer.slot));
        let mut depths =
            down.map(|peer| (peer.name.to_string(), core.hot.with_queue(peer.slot, |queue| queue.depth().0).0));
        depths.find(|(_, count)| *count > 0)
    }

    /// A peer that has yet to store acknowledged messages that waited for it on this node.
    #[must_use]
    pub fn peer_with_backlog(&self) -> Option<String> {
        let core = &self.shared.core;
        let has_backlog = |peer: &Arc<Peer>| {
            let is_cut_off = !core.is_replicated() && !peer.is_linked();
            core.hot.with_queue(peer.slot, |queue| queue.has_backlog() || queue.has_kept()).0
                || is_cut_off && core.messages_for(peer).iter().any(is_unrepeatable)
        };
        core.all_peers().into_iter().find(has_backlog).map(|peer| peer.name.to_string())
    }

    /// Completes when the peers that are up have the messages that were queued while they were down.
    pub async fn await_backlogs(&self) {
        let core = &self.shared.core;
        let _ = tokio::time::timeout(RELINK_TIMEOUT, await_links(core)).await; // the stop reports what is left
        while core.hot.up_peers().iter().any(|slot| core.hot.with_queue(slot, |queue| queue.has_backlog()).0) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// A node with its sessions in memory cannot store its messages for the other side of a partition. With a shared
/// store, the node is often replaced together with its directory.
async fn await_links(core: &Core) {
    let has_own_disk = !core.parts.mode.has_database() && core.sessions_survive.load(Ordering::Relaxed);
    if core.parts.mode.has_replicas() || has_own_disk {
        return;
    }
    let lacks_messages = |peer: &Arc<Peer>| {
        let (has_queued, _) = core.hot.with_queue(peer.slot, |queue| !queue.is_empty() || queue.has_kept());
        partitions::is_partitioned(core, peer) && (has_queued || !core.partition_log.is_empty())
    };
    while core.all_peers().iter().any(lacks_messages) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Cluster {
    /// Call this before the workers stop. [`save_queues`] then also has the jobs for a peer that goes down meanwhile.
    pub fn keep_jobs_in_queues(&self) {
        let core = &self.shared.core;
        if partitions::has_only_own_store(core) && core.sessions_survive.load(Ordering::Relaxed) {
            for peer in core.all_peers() {
                core.hot.with_queue(peer.slot, |queue| queue.keeps_jobs = true);
            }
        }
    }

    /// Call this after the workers and the links have stopped. `None` if no peer lacks an acknowledged message.
    #[must_use]
    pub fn save_queues(&self) -> Option<SavedQueues> {
        let core = &self.shared.core;
        // With replicas, publishers wait until a peer has their messages.
        if core.is_replicated() {
            return None;
        }
        let clock = core.parts.time.read();
        let is_acknowledged =
            |one: &&Outbound| is_unrepeatable(one) && (core.parts.mode.has_database() || ends_with_process(one));
        let mut queues = Vec::new();
        for peer in core.all_peers() {
            if core.parts.mode.has_database() && !may_keep_sessions(core, &peer) {
                continue;
            }
            let (queued, _) = core.hot.with_queue(peer.slot, |queue| {
                queue.unacknowledged().filter(is_acknowledged).cloned().collect::<Vec<_>>()
            });
            queues.extend(PeerQueue::new(core, &peer.name, &queued, clock.now));
        }
        // With a shared store, the log also runs while the sessions of a stopped peer are adopted.
        let may_have_readers = !core.parts.mode.has_database()
            || core.partition_log.is_unread.load(Ordering::Relaxed)
            || !partitions::unreachable_peers(core, 0).is_empty();
        let entries =
            if may_have_readers && partitions::is_log_needed(core) { newest_log_entries(core) } else { Vec::new() };
        let saved = Queues { saved_at: clock.wall, queues, log: partition::encode_entries(core, &entries) };
        let count = saved.count();
        (count > 0).then(|| SavedQueues { bytes: saved.to_bytes(), count })
    }
}

/// A restored log has no limit of its own, so it would grow with each restart.
fn newest_log_entries(core: &Core) -> Vec<LogEntry> {
    let mut entries = core.partition_log.entries();
    let mut bytes: usize = entries.iter().map(|entry| entry.message.heap_size()).sum();
    let mut dropped = 0;
    while bytes > core.parts.settings.offline_queue.saturating_mul(2) {
        bytes -= entries[dropped].message.heap_size();
        dropped += 1;
    }
    if dropped > 0 {
        tracing::warn!(dropped, "sessions that have moved may miss messages beyond twice `cluster.offline_queue`");
    }
    entries.split_off(dropped)
}

impl Cluster {
    /// Reads the bytes of [`save_queues`], and puts their messages into the partition log. Sessions may have left their nodes
    /// meanwhile, and find them there. Call this right after the start, before a peer can read the log.
    ///
    /// # Errors
    /// Nothing is logged then.
    pub fn load_queues(&self, bytes: Vec<u8>) -> Result<LoadedQueues, DamagedQueues> {
        let core = self.shared.core.clone();
        let mut saved = Queues::from_bytes(&bytes.into()).ok_or(DamagedQueues)?;
        let clock = core.parts.time.read();
        let elapsed = clock.wall.saturating_sub(saved.saved_at);
        let decode = |messages: &[peer::Message]| {
            let decoded = messages.iter().map(|message| to_outbound(message.clone(), elapsed, clock.now));
            decoded.collect::<Option<Vec<_>>>().ok_or(DamagedQueues)
        };
        let messages = saved.queues.iter().map(|queue| decode(&queue.messages)).collect::<Result<Vec<_>, _>>()?;
        let log = decode(&saved.log)?;
        if !core.parts.mode.has_replicas() {
            let merged = merge(messages.iter().chain([&log]));
            let entries = partition::spare_positions(&core).zip(merged).map(|(position, one)| {
                LogEntry::new(position, one.message.clone(), one.share.as_ref().map_or(0, |share| share.key))
            });
            core.partition_log.restore(entries, Instant::now());
            saved.log = partition::encode_entries(&core, &core.partition_log.entries());
            for message in &mut saved.log {
                message.expires_in = message.expires_in.map(|left| left.saturating_add(elapsed)); // counts from `saved_at`
            }
        }
        Ok(LoadedQueues { core, saved, messages })
    }
}

/// The messages for a partition log, each once. Earlier processes come first, and the messages of each worker keep their
/// order. The ids do not show which process was earlier, but each list does.
fn merge<'a>(lists: impl Iterator<Item = &'a Vec<Outbound>>) -> Vec<&'a Outbound> {
    let mut later_processes: BTreeMap<u64, usize> = BTreeMap::new();
    let mut merged = Vec::new();
    for list in lists {
        let logged: Vec<_> = list.iter().filter(|one| partition::is_logged(one)).collect();
        let mut ranks = BTreeMap::new();
        for one in logged.iter().rev() {
            let next = ranks.len();
            ranks.entry(one.message.id.origin).or_insert(next);
        }
        for (origin, rank) in ranks {
            let highest = later_processes.entry(origin).or_default();
            *highest = rank.max(*highest);
        }
        merged.extend(logged);
    }
    merged.sort_by_key(|one| (Reverse(later_processes.get(&one.message.id.origin)), one.message.id));
    merged.dedup_by_key(|one| one.message.id);
    merged
}

impl LoadedQueues {
    /// Queues the messages for their peers. Call this as soon as the cluster is ready.
    #[must_use]
    pub fn enqueue(self) -> RestoredQueues {
        let Self { core, saved, messages } = self;
        let mut ends = Vec::new();
        for (queue, mut messages) in saved.queues.iter().zip(messages) {
            for (outbound, saved) in messages.iter_mut().zip(&queue.messages) {
                let flooded = saved.flooded.iter().filter_map(|name| core.peer(name));
                let flooded = flooded.fold(PeerSet::default(), |set, peer| set.with(peer.slot));
                outbound.share.iter_mut().for_each(|share| Arc::make_mut(share).flooded = flooded);
            }
            ends.push(enqueue(&core, &queue.peer, messages));
        }
        RestoredQueues { core, saved, ends }
    }
}

fn to_outbound(mut saved: peer::Message, elapsed: u64, now: Time) -> Option<Outbound> {
    saved.expires_in = saved.expires_in.map(|millis| millis.saturating_sub(elapsed));
    inbound::decode_kept(&saved, now)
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
            "stored messages are for a node that is no member now: only the sessions that have left it get them"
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
        Queues { saved_at: 7, queues: vec![PeerQueue { peer: "n1".into(), messages: vec![message] }], log: Vec::new() }
    }

    #[test]
    fn log_has_each_message_once_and_earlier_processes_first() {
        let outbound = |&(origin, sequence): &(u64, u64)| {
            let saved = peer::Message { qos: 1, topic: "t".into(), origin, sequence, ..peer::Message::default() };
            to_outbound(saved, 0, Time(0))
        };
        let lists = [&[(1, 2), (1, 3)][..], &[(9, 7), (9, 8), (1, 1), (1, 3)]];
        let lists = lists.map(|list| list.iter().filter_map(outbound).collect());
        let ids: Vec<_> = merge(lists.iter()).iter().map(|it| (it.message.id.origin, it.message.id.sequence)).collect();
        assert_eq!(ids, [(9, 7), (9, 8), (1, 1), (1, 2), (1, 3)]);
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
