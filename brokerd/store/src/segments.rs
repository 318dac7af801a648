//! The stored side of segments: the names of the sessions that hold them, and the replicas that still have some.
//! docs/contributing/decisions/0093-a-backlog-stays-in-a-segment.md

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use mqtt::session::Segment;
use parking_lot::Mutex;

use crate::{ReplicaStore, Sid, StoreError, Stored};

const PREFIX: &str = "$segment/";

/// The client id of the session that holds a segment.
#[must_use]
pub fn segment_client_id(id: u64) -> String {
    format!("{PREFIX}{id:016x}")
}

/// The number that was given to [`segment_client_id`].
#[must_use]
pub fn segment_id(client_id: &str) -> Option<u64> {
    let id = u64::from_str_radix(client_id.strip_prefix(PREFIX)?, 16).ok()?;
    (segment_client_id(id) == client_id).then_some(id)
}

/// The first messages of a segment.
#[derive(Debug, Default)]
pub struct SegmentPage {
    pub messages: Vec<Stored>,
    /// The segment has no other messages up to this number.
    pub up_to: u64,
}

/// Reads segments, on whichever node they are.
pub trait SegmentReader: Sync {
    fn read(&self, segment: Segment) -> Pin<Box<dyn Future<Output = Result<SegmentPage, StoreError>> + Send + '_>>;
}

/// The replicas of failed nodes whose import has left the ends of long queues in them, by their ids.
#[derive(Debug, Default)]
pub struct KeptReplicas {
    replicas: Mutex<BTreeMap<u64, Arc<dyn ReplicaStore>>>,
    messages_read: AtomicU64,
}

impl KeptReplicas {
    pub fn insert(&self, id: u64, replica: Arc<dyn ReplicaStore>) {
        self.replicas.lock().insert(id, replica);
    }

    /// Call this once no session refers to the replica.
    pub fn remove(&self, id: u64) {
        self.replicas.lock().remove(&id);
    }

    #[must_use]
    pub fn ids(&self) -> Vec<u64> {
        self.replicas.lock().keys().copied().collect()
    }

    /// Grows while sessions take their messages over.
    #[must_use]
    pub fn messages_read(&self) -> u64 {
        self.messages_read.load(Relaxed)
    }

    /// Up to `limit` messages or about `max_bytes`, with times on this node's wall clock. `None` if this node does not have the
    /// replica. This blocks.
    ///
    /// # Errors
    /// The replica is unreadable.
    pub fn read(&self, segment: Segment, limit: usize, max_bytes: usize) -> Result<Option<SegmentPage>, StoreError> {
        let replica = self.replicas.lock().get(&segment.id).cloned();
        let Some((replica, sid)) = replica.zip(segment.replica_sid) else { return Ok(None) };
        let ahead = replica.seal()?;
        let mut messages = replica.fetch(Sid(sid), segment.first.saturating_sub(1), limit, max_bytes)?;
        let up_to = messages.last().map_or(segment.last, |last| last.seq.min(segment.last));
        messages.retain(|stored| stored.seq <= up_to);
        for Stored { entry, .. } in &mut messages {
            entry.expires_at = entry.expires_at.map(|at| at.saturating_sub_signed(ahead));
        }
        self.messages_read.fetch_add(messages.len() as u64, Relaxed);
        Ok(Some(SegmentPage { messages, up_to }))
    }
}
