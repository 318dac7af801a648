//! Restores the data of the store before clients connect, and writes retained messages of peers to it. `open_store`
//! opens the store.

use std::sync::Arc;

use brokerd_base::registry::delayed_message_origin;
use brokerd_base::retain::{self, Change, Content, Retained, RetainedWriter};
use brokerd_base::time::{NodeClock, Reading};
use brokerd_engine::worker::{Restored, Workers};
use brokerd_handoff::Handoff;
use store::{Batch, Claim, Op, REPEATS_NOTE, SessionHead, Stamp, Store, StoreError, Survives};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::NodeParts;
use super::open_store::retry_store;

const PAGE_SIZE: usize = 1000;

/// One part for each worker.
pub(super) fn empty_restored_per_worker(workers: &Workers) -> Vec<Restored> {
    (0..workers.workers()).map(|_| Restored::default()).collect()
}

pub(super) async fn restore(base: &NodeParts, has_replicas: bool, is_clustered: bool) -> anyhow::Result<Vec<Restored>> {
    let mut restored = empty_restored_per_worker(&base.workers);
    let Some(store) = &base.store else { return Ok(restored) };
    if has_replicas && Handoff::is_labelled(store).await? {
        return Ok(restored); // the view decides whether they are current
    }
    let begun = Instant::now();
    // In a database, the data of other nodes is theirs, or is taken over later: see `adopt`. A standalone node that owns
    // its database has no other nodes, only former names.
    let owns_all = !store.caps().is_shared || base.ownership.is_some() && !is_clustered;
    load_sessions(base, store, owns_all, &mut restored).await?;
    if store.notes().await?.contains(&REPEATS_NOTE) {
        store.index_queues(restored.iter().flat_map(|one| &one.sessions).collect()).await;
        // While the disk is full, peers may keep their copies.
        if !store.is_out_of_room() {
            let _ = store.submit(Batch { ops: vec![Op::DropNote(REPEATS_NOTE.key())], done: Box::new(|_| ()) });
        }
    }
    let delayed = load_delayed(base, store, owns_all, &mut restored).await?;
    let sessions: usize = restored.iter().map(|one| one.sessions.len()).sum();
    let millis = begun.elapsed().as_millis();
    tracing::info!(sessions, delayed, millis, "restored sessions and messages from the store");
    Ok(restored)
}

async fn load_sessions(
    base: &NodeParts,
    store: &Arc<Store>,
    owns_all: bool,
    restored: &mut [Restored],
) -> Result<(), StoreError> {
    let is_shared = store.caps().is_shared;
    if is_shared {
        // The previous process may have been killed with writes in transit.
        retry_store(&base.readiness, async || store.fence(&base.name).await).await?;
    }
    let mut after = None;
    loop {
        let scan = async || store.scan_sessions(after, PAGE_SIZE, true).await;
        let mut page = retry_store(&base.readiness, scan).await?;
        if is_shared && owns_all && page.items.iter().any(|head| *head.node != *base.name) {
            retry_store(&base.readiness, async || claim_sessions(store, &base.name, &page.items).await).await?;
            page = retry_store(&base.readiness, scan).await?;
        }
        let is_own = |head: &SessionHead| !is_shared || *head.node == *base.name;
        for head in page.items.into_iter().filter(is_own) {
            if head.record.is_none() {
                drop_session(store, &head); // claimed but never saved, so no client relies on it
                continue;
            }
            let worker = usize::from(base.workers.worker_of(&head.client_id));
            restored[worker].sessions.push(head);
        }
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Takes over the sessions that have another owner. The store then refuses the pending writes of that owner.
async fn claim_sessions(store: &Arc<Store>, node: &str, heads: &[SessionHead]) -> Result<(), StoreError> {
    let mut claims = JoinSet::new();
    for head in heads.iter().filter(|head| *head.node != *node) {
        let client_id = head.client_id.clone();
        let claim = Claim { client_id, epoch: head.epoch + 1, node: node.into(), is_clean: false, held: None };
        let store = store.clone();
        claims.spawn(async move { store.claim(claim).await.map(drop) });
    }
    claims.join_all().await.into_iter().collect()
}

/// Removes a session, unless somebody claims it first. A failed attempt is repeated at the next start.
pub(super) fn drop_session(store: &Store, head: &SessionHead) {
    let op = Op::DropSession { sid: head.sid, epoch: head.epoch };
    let _ = store.submit(Batch { ops: vec![op], done: Box::new(|_| ()) });
}

/// Restores retained messages and deletions. Completes before they can be compared with those of other nodes.
pub(super) async fn load_retained(base: &NodeParts) -> Result<usize, StoreError> {
    let (mut after, mut count, clock) = (None, 0, base.time.read());
    let Some(store) = &base.store else { return Ok(count) };
    loop {
        let page = retry_store(&base.readiness, async || store.scan_retained(after.clone(), PAGE_SIZE).await).await?;
        for kept in page.items {
            count += usize::from(retain(&base.retained, &clock, kept));
        }
        after = page.next;
        if after.is_none() {
            return Ok(count);
        }
    }
}

async fn load_delayed(
    base: &NodeParts,
    store: &Store,
    owns_all: bool,
    restored: &mut [Restored],
) -> Result<usize, StoreError> {
    let (mut after, mut count) = (None, 0);
    loop {
        let mut page = retry_store(&base.readiness, async || store.scan_delayed(after, PAGE_SIZE).await).await?;
        if !owns_all {
            page.items.retain(|kept| kept.id.origin == delayed_message_origin(&base.name));
        }
        count += page.items.len();
        for kept in page.items {
            let worker = usize::from(base.workers.worker_of(&kept.client_id));
            restored[worker].delayed.push(kept);
        }
        after = page.next;
        if after.is_none() {
            return Ok(count);
        }
    }
}

/// Restores a retained message or a deletion. Returns whether it is new and within the limits.
pub(super) fn retain(into: &Retained, clock: &Reading, kept: store::Retained) -> bool {
    if kept.topic.contains(['+', '#']) {
        return false; // not a topic but a heartbeat: see `heartbeats`
    }
    let what = kept.message.map_or(Content::Deleted, |message| {
        let mut message = Arc::unwrap_or_clone(message);
        (message.retain, message.expires_at) = (true, kept.expires_at.map(|at| clock.to_time(at)));
        Content::Message(Arc::new(message))
    });
    let stamp = retain::Stamp { hlc: kept.stamp.hlc, node: kept.stamp.node };
    let change = Change { topic: (*kept.topic).into(), stamp, what };
    // Count the age of a deletion from its stamp. It then expires on time, however often the node restarts.
    into.restore(&change, stamp.hlc).is_ok_and(|taken| taken.is_some())
}

/// Waits until all submitted changes are stored, even if the queue is full.
pub(super) async fn flush(store: &Store) -> Result<(), StoreError> {
    loop {
        match store.flush().await {
            Err(StoreError::Full) => store.taken().await,
            result => return result,
        }
    }
}

/// Stores changes that do not come from this node's sessions.
pub(super) struct RetainedStoreWriter {
    pub(super) store: Arc<Store>,
    pub(super) time: NodeClock,
}

impl RetainedWriter for RetainedStoreWriter {
    fn keep(&self, changes: Vec<Change>, done: Box<dyn FnOnce(bool) + Send>) {
        let clock = self.time.read();
        let op = |Change { topic, stamp, what }: Change| {
            let (topic, stamp) = ((*topic).into(), Stamp { hlc: stamp.hlc, node: stamp.node });
            match what {
                Content::Message(message) => {
                    let expires_at = message.expires_at.map(|at| clock.to_wall(at));
                    Op::PutRetained { topic, stamp, message: Some(message), expires_at }
                }
                Content::Deleted => Op::PutRetained { topic, stamp, message: None, expires_at: None },
                Content::Forgotten => Op::DropRetained { topic, stamp },
            }
        };
        let ops = changes.into_iter().map(op).collect();
        let done = Box::new(move |result: Result<store::Outcome, StoreError>| {
            // Every node has the retained messages, so they need no replica.
            done(result.map_or_else(|error| error.only_lacks_replica(), |outcome| !outcome.is_full));
        });
        if let Err(refused) = self.store.submit(Batch { ops, done }) {
            (refused.done)(Err(StoreError::Full));
        }
    }

    fn is_full(&self) -> bool {
        self.store.is_out_of_room()
    }
}

impl NodeParts {
    pub(super) fn retained_writer(&self) -> Option<Arc<dyn RetainedWriter>> {
        // A store in memory would only duplicate the retained messages. The other nodes have them too.
        let store = self.store.clone().filter(|store| store.caps().survives != Survives::Nothing)?;
        Some(Arc::new(RetainedStoreWriter { store, time: self.time }))
    }
}
