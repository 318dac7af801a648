//! Writes the contents of a replica into the local store, in small commits. If the disk has no space for both, the
//! replica releases the messages that the local store has, and the next transfer continues an interrupted one.
//! docs/contributing/decisions/0053-a-replica-import-moves-messages-if-space-is-short.md

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqtt::{Qos, Tags};
use store::{
    Batch, Body, Claim, Commit, Entry, MovedMessages, Op, ReplicaStore, SessionHead, Sid, Store, StoreError, Stored,
    Survives,
};
use tokio::time::{Instant, sleep};

use super::plan::{PendingWrites, Planner, QueueTarget, last_message, local_time};
use crate::read_ahead::{PAGE_SESSIONS, read_replica};
use crate::timeouts;

/// The limits of a commit, because the workers' commits wait behind it. A larger message gets its own commit.
const WRITE_OPS: usize = 4096;
const WRITE_BYTES: usize = 1 << 20;
/// A replica releases its messages in steps of this size. Each step costs a few syncs.
const RELEASE_BYTES: usize = 4 << 20;
const ANCHOR_EPOCH: u64 = 1;

/// The node name in sessions that are imported from a store. They do not count while that store is in the view. The
/// name includes the cluster, because the store may live on in another cluster that this node joins after a partition.
pub(super) fn import_owner_name(cluster: u64, store: u64) -> Box<str> {
    format!("import/{cluster:x}/{store:x}").into()
}

/// Whether a local session has the messages that a replica has released. A forced view may have renamed the cluster
/// since.
pub(super) fn is_moved(head: &SessionHead, store: u64, moved: MovedMessages) -> bool {
    let source = head.node.strip_prefix("import/").and_then(|rest| rest.split_once('/'));
    head.sid <= moved.target && source.is_some_and(|(_, id)| u64::from_str_radix(id, 16) == Ok(store))
}

/// No client id contains U+0000.
pub(super) fn anchor_client_id(store: u64) -> Box<str> {
    format!("\0import/{store:x}").into()
}

pub(super) async fn moved_sessions(
    own: &Store,
    store: u64,
    moved: MovedMessages,
    with_queues: bool,
) -> Result<Vec<SessionHead>, StoreError> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let page = own.scan_sessions(after, PAGE_SESSIONS, with_queues).await?;
        for head in page.items.into_iter().filter(|head| is_moved(head, store, moved)) {
            found.push(if head.tail.is_some() { own.with_whole_queue(head).await? } else { head });
        }
        after = page.next.filter(|next| *next < moved.target);
        if after.is_none() {
            return Ok(found);
        }
    }
}

pub(super) struct Transfer<'a> {
    own: &'a Store,
    replica: &'a Arc<dyn ReplicaStore>,
    /// How far the wall clock of the replica is ahead.
    clock_offset: i64,
    /// A session without a record, and its last entry. It refers to all shared messages, which would otherwise be
    /// deleted before their queues arrive. It also proves that this store is the target of the moved messages.
    anchor: (Sid, u64),
    is_moving: bool,
    /// Whether the ends of long queues stay in the replica, which then releases nothing.
    leaves_tails: bool,
    /// What the local store has committed, and how many bytes of that the replica still has.
    copied: MovedMessages,
    unreleased: usize,
}

impl<'a> Transfer<'a> {
    pub(super) async fn begin(
        own: &'a Store,
        replica: &'a Arc<dyn ReplicaStore>,
        cluster: u64,
        store: u64,
        may_leave_tails: bool,
    ) -> Result<(Self, Planner), StoreError> {
        let (clock_offset, is_short) =
            read_replica(replica, |held| Ok((held.seal()?, held.is_short_of_space()))).await?;
        let (moved, is_stale) = (replica.moved(), replica.commits() == Some(0));
        let mut resumed = BTreeMap::new();
        if let Some(moved) = moved {
            let sessions = moved_sessions(own, store, moved, true).await?;
            resumed.extend(sessions.into_iter().map(|head| (head.client_id.clone(), head)));
        }
        let anchor = match resumed.remove(&anchor_client_id(store)) {
            Some(head) => (head.sid, last_message(&head)),
            None if moved.is_some() && !is_stale => {
                read_replica(replica, |held| held.set_stale()).await?;
                let why = "the store of this node has lost the messages that an interrupted import had moved there";
                return Err(StoreError::Damaged("the replica".into(), why.into()));
            }
            // Its mark names no cluster, so that it can always replace the anchor of a failed import.
            None => {
                let (client_id, node) = (anchor_client_id(store), import_owner_name(0, store));
                (own.claim(Claim { client_id, epoch: ANCHOR_EPOCH, node, is_clean: true, held: None }).await?.sid, 0)
            }
        };
        let mut copied = moved.unwrap_or_default();
        copied.target = copied.target.max(anchor.0);
        let last_source = if is_stale { Sid::default() } else { copied.entry.0 };
        let is_moving = moved.is_some() || is_short && own.caps().survives != Survives::Nothing;
        let planner = Planner { mark: import_owner_name(cluster, store), clock_offset, resumed, last_source };
        let leaves_tails = may_leave_tails && !is_moving;
        Ok((Self { own, replica, clock_offset, anchor, is_moving, leaves_tails, copied, unreleased: 0 }, planner))
    }

    pub(super) const fn leaves_tails(&self) -> bool {
        self.leaves_tails
    }

    pub(super) const fn local_time(&self, at: u64) -> u64 {
        local_time(at, self.clock_offset)
    }

    /// Copies the shared messages. Call this before [`Self::copy_sessions`].
    pub(super) async fn copy_bodies(&mut self) -> Result<(), StoreError> {
        if self.leaves_tails {
            return Ok(()); // most of them may belong to the tails
        }
        let replica = self.replica;
        let read_page = |after| read_replica(replica, move |held| held.bodies(after, WRITE_BYTES / 2));
        let mut page = read_page(self.copied.body).await?;
        while let Some(&(last, _)) = page.last() {
            let mut ops = Vec::with_capacity(2 * page.len());
            for (id, message) in page {
                let entry = Entry {
                    qos: Qos::AtLeastOnce,
                    retain: false,
                    tags: Tags::default(),
                    shared: None,
                    expires_at: None,
                    body: Body::Shared(id, 0),
                };
                self.anchor.1 += 1;
                let (sid, seq) = self.anchor;
                ops.extend([Op::PutMessage(id, message), Op::Enqueue { sid, epoch: ANCHOR_EPOCH, seq, entry }]);
            }
            let mut copied = self.copied;
            copied.body = Some(last);
            page = self.write_messages(ops, copied, read_page(Some(last))).await?;
        }
        Ok(())
    }

    pub(super) async fn copy_sessions(
        &mut self,
        PendingWrites { states, targets, records }: PendingWrites,
    ) -> Result<(), StoreError> {
        // The replica shows no packet id for a released message. A record marks a session as complete.
        self.write(states).await?;
        if self.leaves_tails {
            self.copy_heads(targets).await?
        } else {
            self.copy_queues(&targets).await?
        }
        self.write(records).await
    }

    /// Like [`Self::copy_queues`], but skips from the listed entries of each queue to the next queue.
    async fn copy_heads(&mut self, targets: BTreeMap<Sid, QueueTarget>) -> Result<(), StoreError> {
        let (replica, clock_offset) = (self.replica, self.clock_offset);
        let read_page = |mut targets| {
            read_replica(replica, move |held| Ok((read_heads(held, &mut targets, clock_offset)?, targets)))
        };
        let (mut ops, mut targets) = read_page(targets).await?;
        while !ops.is_empty() {
            (ops, targets) = self.write_messages(ops, self.copied, read_page(targets)).await?;
        }
        Ok(())
    }

    async fn copy_queues(&mut self, targets: &BTreeMap<Sid, QueueTarget>) -> Result<(), StoreError> {
        let (Some(&first), Some(&last)) = (targets.keys().next(), targets.keys().next_back()) else { return Ok(()) };
        let replica = self.replica;
        let read_page = |after| read_replica(replica, move |held| held.entries(after, last, WRITE_BYTES));
        let mut page = read_page((first, 0)).await?;
        while let Some(end) = page.last().map(|(source, seq, _)| (*source, *seq)) {
            let (mut ops, mut copied) = (Vec::with_capacity(page.len()), self.copied);
            for (source, seq, mut entry) in page {
                if let Some(&QueueTarget { sid, epoch, .. }) = targets.get(&source).filter(|target| seq > target.after)
                {
                    entry.expires_at = entry.expires_at.map(|at| self.local_time(at));
                    ops.push(Op::Enqueue { sid, epoch, seq, entry });
                    (copied.entry, copied.target) = ((source, seq), copied.target.max(sid));
                }
            }
            page = self.write_messages(ops, copied, read_page(end)).await?;
        }
        Ok(())
    }

    /// Commits a page of messages, and reads the next one meanwhile.
    async fn write_messages<T>(
        &mut self,
        ops: Vec<Op>,
        copied: MovedMessages,
        next: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let bytes: usize = ops.iter().map(Op::size).sum();
        let (next, written) = tokio::join!(biased; next, self.commit(ops));
        written?;
        (self.copied, self.unreleased) = (copied, self.unreleased + bytes);
        if self.is_moving && self.unreleased >= RELEASE_BYTES {
            self.release().await?;
        }
        next
    }

    /// Writes changes that need not share a commit.
    pub(super) async fn write(&mut self, ops: Vec<Op>) -> Result<(), StoreError> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        for op in ops {
            bytes += op.size();
            page.push(op);
            if page.len() >= WRITE_OPS || bytes >= WRITE_BYTES {
                self.commit(std::mem::take(&mut page)).await?;
                bytes = 0;
            }
        }
        self.commit(page).await
    }

    /// Other writers may fill the disk, and a compaction does so for a moment. The replica then has to make space.
    async fn commit(&mut self, ops: Vec<Op>) -> Result<(), StoreError> {
        let deadline = Instant::now() + timeouts::DISK_SPACE_TIMEOUT;
        while ops.iter().any(Op::grows) && Instant::now() < deadline {
            match commit(self.own, ops.clone()).await {
                Err(StoreError::Full) if !self.leaves_tails => self.is_moving = true,
                result => return result,
            }
            if self.unreleased > 0 || self.replica.moved().is_some() {
                self.release().await?;
            }
            sleep(timeouts::TICK).await;
        }
        commit(self.own, ops).await
    }

    async fn release(&mut self) -> Result<(), StoreError> {
        if self.replica.moved().is_none() {
            tracing::warn!("the disk has no space for a copy of the replica: moving its messages instead");
        }
        let copied = self.copied;
        self.unreleased = 0;
        read_replica(self.replica, move |held| held.release(copied)).await
    }

    /// Deletes the transfer's temporary state. `result` is the result of the copy. This always commits a change, and
    /// thus waits until this node's own replica has the inserted sessions.
    pub(super) async fn end(mut self, planner: Planner, result: Result<(), StoreError>) -> Result<(), StoreError> {
        if result.is_ok() && self.is_moving && self.unreleased > 0 {
            self.release().await?;
        }
        if self.replica.moved().is_none() {
            return result.and(self.own.write(vec![Op::DropSession { sid: self.anchor.0, epoch: ANCHOR_EPOCH }]).await);
        }
        result?;
        let mut ops = planner.into_deletions();
        ops.push(Op::Ack { sid: self.anchor.0, epoch: ANCHOR_EPOCH, seq: 0 }); // no entry has this number
        self.write(ops).await
    }
}

/// The changes of one commit, which copy the next entries of these queues. Empty at the end.
fn read_heads(
    held: &dyn ReplicaStore,
    targets: &mut BTreeMap<Sid, QueueTarget>,
    clock_offset: i64,
) -> Result<Vec<Op>, StoreError> {
    let (mut ops, mut bytes, mut bodies) = (Vec::new(), 0, BTreeSet::new());
    while ops.len() < WRITE_OPS
        && bytes < WRITE_BYTES
        && let Some(mut next) = targets.first_entry()
    {
        let QueueTarget { sid, epoch, after, last, count } = *next.get();
        let page = held.fetch(*next.key(), after, count.min(WRITE_OPS), WRITE_BYTES - bytes)?;
        next.get_mut().after = page.last().map_or(last, |stored| stored.seq);
        if next.get().after >= last {
            next.remove();
        }
        for Stored { seq, mut entry, message } in page.into_iter().filter(|stored| stored.seq <= last) {
            let first = ops.len();
            if let Body::Shared(id, _) = entry.body
                && bodies.insert(id)
            {
                ops.push(Op::PutMessage(id, message));
            }
            entry.expires_at = entry.expires_at.map(|at| local_time(at, clock_offset));
            ops.push(Op::Enqueue { sid, epoch, seq, entry });
            bytes += ops[first..].iter().map(Op::size).sum::<usize>();
        }
    }
    Ok(ops)
}

/// Returns when the local store has all changes. The import thus queues one batch at a time, which slows no publisher.
async fn commit(own: &Store, ops: Vec<Op>) -> Result<(), StoreError> {
    if ops.is_empty() {
        return Ok(());
    }
    let (grows, refusals) = (ops.iter().any(Op::grows), own.stats().full);
    let (answer, answered) = tokio::sync::oneshot::channel();
    let mut batch = Batch { ops, done: Box::new(move |result| drop(answer.send(result))) };
    while let Err(refused) = own.submit(batch) {
        batch = refused;
        own.taken().await;
    }
    let mut outcome = answered.await.map_err(|closed| StoreError::Down(closed.to_string()))??;
    if own.commit() == Commit::None {
        own.flush().await?; // such a store answers before it writes
        outcome.is_full = grows && own.stats().full > refusals;
    }
    if !outcome.fenced.is_empty() {
        return Err(StoreError::Unavailable("a session was deleted during its import".into()));
    }
    if outcome.is_full { Err(StoreError::Full) } else { Ok(()) }
}
