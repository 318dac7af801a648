//! The replicas that this node holds of other nodes' stores.

use std::collections::BTreeMap;
use std::sync::Arc;

use brokerd_base::metrics::Counter;
use store::{ChunkAck, ReplicaStore, Replicas, RowChunk, StoreError};

use super::node::{Handoff, HeldReplica, State};
use super::proof::{Lineage, Unlisted};
use super::wire::ChunkResponse;
use proto::peer::ChunkRequest;

pub(super) fn directory_name(store: u64, replica: u64) -> String {
    format!("{store:016x}-{replica:016x}")
}

/// `None` for a directory of the operator, such as `2026-01`.
pub(super) fn parse_name(name: &str) -> Option<(u64, u64)> {
    let (store, replica) = name.split_once('-').filter(|(store, replica)| store.len() == 16 && replica.len() == 16)?;
    Some((u64::from_str_radix(store, 16).ok()?, u64::from_str_radix(replica, 16).ok()?))
}

/// Whether the sender of a chunk owns its store.
fn is_owner(state: &State, store: u64, generation: u64) -> bool {
    let view = state.view_as_member();
    view.is_some_and(|view| view.members.iter().any(|member| member.store == store && member.generation == generation))
}

/// The replicas that the last process has left.
#[derive(Default)]
pub struct Opened {
    pub(super) with_segments: Vec<u64>,
    pub(super) held: BTreeMap<u64, HeldReplica>,
    pub(super) unreadable: Vec<Unlisted>,
}

impl Opened {
    /// Takes as long as reading their journals. An incomplete replica is deleted, because no acknowledgement relied on it.
    pub async fn open(replicas: Arc<dyn Replicas>) -> Self {
        let open = move || {
            let mut opened = Self::default();
            for name in replicas.names() {
                let Some((store, id)) = parse_name(&name) else { continue };
                match replicas.open(&name).map(|held| held.commits().is_some().then_some(held)) {
                    Ok(Some(held)) => {
                        // In doubt, it stays until all members confirm that no session refers to it.
                        opened.with_segments.extend(held.has_segments().unwrap_or(true).then_some(id));
                        opened.held.insert(id, HeldReplica::new(store, held.into(), None, 0));
                    }
                    Ok(None) => drop(replicas.remove(&name)), // the next start tries again
                    Err(error) => {
                        tracing::error!(%error, "cannot read a replica: it stays until another node has its sessions");
                        opened.unreadable.push(Unlisted { store, id, commits: 0, lineage: Lineage::Missed });
                    }
                }
            }
            opened
        };
        brokerd_base::blocking(open).await.unwrap_or_default()
    }
}

impl Handoff {
    pub(super) async fn on_chunk(self: &Arc<Self>, request: ChunkRequest) -> ChunkResponse {
        let ChunkRequest { store, replica, generation, at, rows, ends, is_whole, wall } = request;
        let ahead = wall.wrapping_sub(self.parts.time.read().wall).cast_signed();
        let this = self.clone();
        // The thread finishes even if the request times out, so a repeated chunk finds the replica.
        let take = move || {
            let held = this.find_or_open(store, replica, generation, at == 0)?;
            held.map(|held| held.take(&RowChunk { at, rows, ends, is_whole }, ahead)).transpose()
        };
        if !is_owner(&self.state.lock(), store, generation) {
            return ChunkResponse::default(); // one of the two nodes lags, or the sender is fenced
        }
        if at == 0 && self.state.lock().is_disk_hanging() {
            return ChunkResponse { has_failed: true, ..ChunkResponse::default() }; // each attempt would block a thread
        }
        match brokerd_base::blocking(take).await {
            Ok(Ok(Some(ChunkAck::UpTo(up_to)))) => ChunkResponse { up_to: Some(up_to), ..ChunkResponse::default() },
            Ok(Ok(Some(ChunkAck::Missing) | None)) => ChunkResponse { is_missing: true, ..ChunkResponse::default() },
            Ok(Err(error)) => {
                if let Some(count) = self.logs.store_replica.record() {
                    tracing::error!(count, %error, "cannot store a replica of another node's sessions");
                }
                self.add_to_metric(Counter::CopiesDropped, 1);
                self.update(|state| state.replicas.get_mut(&replica).into_iter().for_each(|held| held.sender = None));
                ChunkResponse { has_failed: true, ..ChunkResponse::default() }
            }
            Err(_) => ChunkResponse::default(),
        }
    }

    /// May block.
    fn find_or_open(
        &self,
        store: u64,
        id: u64,
        generation: u64,
        is_first: bool,
    ) -> Result<Option<Arc<dyn ReplicaStore>>, StoreError> {
        let find = || self.state.lock().replicas.get(&id).map(|replica| replica.data.clone());
        if let found @ Some(_) = find() {
            return Ok(found);
        }
        let _opening = self.open_lock.lock();
        if let (found @ Some(_), _) | (found, false) = (find(), is_first) {
            return Ok(found);
        }
        let opened = self.parts.replicas.open(&directory_name(store, id));
        let data: Arc<dyn ReplicaStore> =
            opened.inspect_err(|_| drop(self.parts.replicas.remove(&directory_name(store, id))))?.into();
        let State { replicas, saved, .. } = &mut *self.state.lock();
        let created_in = saved.view.as_ref().map_or(0, |view| view.number);
        replicas.values_mut().filter(|earlier| earlier.store == store).for_each(|earlier| earlier.sender = None);
        replicas.insert(id, HeldReplica::new(store, data.clone(), Some(generation), created_in));
        Ok(Some(data))
    }
}
