//! Writes the contents of a replica into the local store, in small commits. If the disk has no space for both, the
//! replica releases the messages that the local store has, and the next transfer continues an interrupted one.
//! docs/contributing/decisions/0053-a-replica-import-moves-messages-if-space-is-short.md

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqtt::Qos;
use store::{
    Batch, Body, Claim, Commit, Entry, MovedMessages, Op, ReplicaStore, SessionHead, Sid, Store, StoreError, Survives,
};
use tokio::time::{Instant, sleep};

use crate::timeouts;

/// The sessions that are read and claimed at a time.
pub(super) const PAGE_SESSIONS: usize = 1000;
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
        found.extend(page.items.into_iter().filter(|head| is_moved(head, store, moved)));
        after = page.next.filter(|next| *next < moved.target);
        if after.is_none() {
            return Ok(found);
        }
    }
}

pub(crate) async fn read_replica<T: Send + 'static>(
    held: &Arc<dyn ReplicaStore>,
    read: impl FnOnce(&dyn ReplicaStore) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let held = held.clone();
    brokerd_base::blocking(move || read(&*held)).await.map_err(|aborted| StoreError::Down(aborted.to_string()))?
}

/// Where the queue of a session goes.
struct QueueTarget {
    sid: Sid,
    epoch: u64,
    /// The local store already has the entries up to this sequence number.
    after: u64,
}

/// Claims the next page of sessions while the transfer writes the last one.
pub(super) struct SessionClaimer<'a> {
    own: &'a Store,
    mark: Box<str>,
    /// The clients that an interrupted transfer has claimed.
    resumed: BTreeSet<Box<str>>,
}

/// Prepared sessions, and the numbers of the new ones among them.
pub(super) struct ClaimedSessions {
    heads: Vec<SessionHead>,
    sids: Vec<Sid>,
}

impl SessionClaimer<'_> {
    pub(super) async fn claim(&self, heads: Vec<SessionHead>) -> Result<ClaimedSessions, StoreError> {
        let new = heads.iter().filter(|head| !self.resumed.contains(&head.client_id));
        let claims = new.map(|head| claim(head.client_id.clone(), head.epoch, &self.mark)).collect();
        Ok(ClaimedSessions { sids: self.own.claim_many(claims).await?, heads })
    }
}

/// The writes that a page of claimed sessions still needs in the local store.
#[derive(Default)]
pub(super) struct PendingWrites {
    states: Vec<Op>,
    targets: BTreeMap<Sid, QueueTarget>,
    records: Vec<Op>,
}

pub(super) struct Transfer<'a> {
    own: &'a Store,
    replica: &'a Arc<dyn ReplicaStore>,
    mark: Box<str>,
    /// How far the wall clock of the replica is ahead.
    clock_offset: i64,
    /// A session without a record, and its last entry. It refers to all shared messages, which would otherwise be
    /// deleted before their queues arrive. It also proves that this store is the target of the moved messages.
    anchor: (Sid, u64),
    /// The sessions of an interrupted transfer, by client id, and the last session of the replica that it has reached.
    resumed: BTreeMap<Box<str>, SessionHead>,
    last_source: Sid,
    is_moving: bool,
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
    ) -> Result<Self, StoreError> {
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
                (own.claim(claim(anchor_client_id(store), ANCHOR_EPOCH, &import_owner_name(0, store))).await?.sid, 0)
            }
        };
        let mut copied = moved.unwrap_or_default();
        copied.target = copied.target.max(anchor.0);
        let last_source = if is_stale { Sid::default() } else { copied.entry.0 };
        let is_moving = moved.is_some() || is_short && own.caps().survives != Survives::Nothing;
        let mark = import_owner_name(cluster, store);
        Ok(Self { own, replica, mark, clock_offset, anchor, resumed, last_source, is_moving, copied, unreleased: 0 })
    }

    /// Converts a time of the replica to this node's wall clock.
    pub(super) const fn local_time(&self, at: u64) -> u64 {
        at.saturating_add_signed(self.clock_offset.saturating_neg())
    }

    /// Copies the shared messages. Call this before [`Self::copy_sessions`].
    pub(super) async fn copy_bodies(&mut self) -> Result<(), StoreError> {
        let replica = self.replica;
        let read_page = |after| read_replica(replica, move |held| held.bodies(after, WRITE_BYTES / 2));
        let mut page = read_page(self.copied.body).await?;
        while let Some(&(last, _)) = page.last() {
            let mut ops = Vec::with_capacity(2 * page.len());
            for (id, message) in page {
                let entry = Entry {
                    qos: Qos::AtLeastOnce,
                    retain: false,
                    subscription_ids: Box::default(),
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

    /// Converts the times of a session, and adds the entries that an interrupted transfer has moved. Returns false if the
    /// session has ended since, or has lost against another one.
    pub(super) fn prepare(&self, head: &mut SessionHead) -> bool {
        head.queue.iter_mut().for_each(|waiting| waiting.expires_at = waiting.expires_at.map(|at| self.local_time(at)));
        let earlier = self.resumed.get(&head.client_id);
        if let Some(earlier) = earlier {
            let last = last_message(earlier);
            head.queue.retain(|waiting| waiting.is_released || waiting.seq > last);
            head.queue.extend(earlier.queue.iter().filter(|waiting| !is_replayed(earlier, waiting.seq)));
            head.queue.sort_by_key(|waiting| waiting.seq);
            head.queue.dedup_by_key(|waiting| waiting.seq);
            head.epoch = earlier.epoch;
        }
        if let Some(record) = &mut head.record {
            record.detached_at = record.detached_at.map(|at| self.local_time(at));
            record.next_seq = record.next_seq.max(head.queue.last().map_or(0, |last| last.seq.saturating_add(1)));
        }
        earlier.is_some() || head.sid > self.last_source
    }

    pub(super) fn claimer(&self) -> SessionClaimer<'a> {
        SessionClaimer { own: self.own, mark: self.mark.clone(), resumed: self.resumed.keys().cloned().collect() }
    }

    /// Adds claimed sessions to `imported` under their ids in the local store. Returns what is left to write for them.
    pub(super) fn plan(
        &mut self,
        claimed: ClaimedSessions,
        imported: &mut Vec<SessionHead>,
    ) -> Result<PendingWrites, StoreError> {
        let ClaimedSessions { heads, sids } = claimed;
        let mut sids = sids.into_iter();
        let (mut states, mut records, mut targets) = (Vec::new(), Vec::with_capacity(heads.len()), BTreeMap::new());
        for head in heads {
            let (earlier, epoch) = (self.resumed.remove(&head.client_id), head.epoch);
            let Some(sid) = earlier.as_ref().map(|earlier| earlier.sid).or_else(|| sids.next()) else {
                return Err(StoreError::Damaged("the replica".into(), "a client has two sessions".into()));
            };
            if let Some(earlier) = &earlier {
                let replayed = earlier.queue.iter().filter(|waiting| is_replayed(earlier, waiting.seq));
                states.extend(replayed.map(|waiting| Op::Ack { sid, epoch, seq: waiting.seq }));
            }
            let after = earlier.as_ref().map_or(0, last_message);
            if last_message(&head) > after {
                targets.insert(head.sid, QueueTarget { sid, epoch, after });
            }
            let head = SessionHead { sid, node: self.mark.clone(), ..head };
            states.extend(in_flight_ops(&head));
            records.extend(head.record.clone().map(|record| Op::SaveSession { sid, epoch, record: Box::new(record) }));
            imported.push(head);
        }
        Ok(PendingWrites { states, targets, records })
    }

    pub(super) async fn copy_sessions(
        &mut self,
        PendingWrites { states, targets, records }: PendingWrites,
    ) -> Result<(), StoreError> {
        // The replica shows no packet id for a released message. A record marks a session as complete.
        self.write(states).await?;
        self.copy_queues(&targets).await?;
        self.write(records).await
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
                Err(StoreError::Full) => self.is_moving = true,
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

    /// Deletes the transfer's temporary state. `result` is the result of the copy.
    pub(super) async fn end(mut self, result: Result<(), StoreError>) -> Result<(), StoreError> {
        if result.is_ok() && self.is_moving && self.unreleased > 0 {
            self.release().await?;
        }
        if self.replica.moved().is_none() {
            return result.and(self.own.write(vec![Op::DropSession { sid: self.anchor.0, epoch: ANCHOR_EPOCH }]).await);
        }
        result?;
        let losers = self.resumed.values().map(|head| Op::DropSession { sid: head.sid, epoch: head.epoch }).collect();
        self.write(losers).await
    }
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

fn claim(client_id: Box<str>, epoch: u64, mark: &str) -> Claim {
    Claim { client_id, epoch, node: mark.into(), is_clean: true, held: None }
}

fn last_message(head: &SessionHead) -> u64 {
    head.queue.iter().rfind(|waiting| !waiting.is_released).map_or(0, |waiting| waiting.seq)
}

/// Whether an entry was added after the import, by a round that did not settle. The next round replays it again.
fn is_replayed(earlier: &SessionHead, seq: u64) -> bool {
    earlier.record.as_ref().is_some_and(|record| seq >= record.next_seq)
}

fn in_flight_ops(head: &SessionHead) -> impl Iterator<Item = Op> {
    let (sid, epoch) = (head.sid, head.epoch);
    let sent = head.queue.iter().filter_map(move |waiting| {
        waiting.packet_id.map(|packet_id| match waiting.is_released {
            true => Op::Released { sid, epoch, seq: waiting.seq, packet_id },
            false => Op::Sent { sid, epoch, seq: waiting.seq, packet_id },
        })
    });
    sent.chain(head.received.iter().map(move |packet_id| Op::Received { sid, epoch, packet_id: *packet_id }))
}
