//! Writes a checked archive into a store. A session exists only once its record is written, which happens last. If the
//! store refuses a part, the import is rolled back. Never replaces a session with a higher epoch.

use std::path::Path;

use super::check::Checked;
use super::frame::{DeliveryStage, Frame};
use super::read::Records;
use super::{ArchiveError, Contents, SkippedSessions};
use crate::backend::{Claim, Delayed, Retained};
use crate::error::{State, StoreError};
use crate::front::{Batch, Store};
use crate::op::{Body, Entry, Op};
use crate::record::{SessionRecord, Sid, Stamp};
use crate::stats::Stats;

/// The limits for one commit: changes, and approximate bytes.
const MAX_OPS: usize = 1000;
const MAX_BYTES: usize = 1 << 20;
/// The stamp for retained messages from an archive. It is older than any stamp of this cluster.
const IMPORT_STAMP: Stamp = Stamp { hlc: 1, node: 0 };

/// The items that the store received. The caller must load them.
#[derive(Debug, Default)]
pub struct Applied {
    pub contents: Contents,
    /// Sessions that were skipped, because their clients have newer ones.
    pub skipped: u64,
    pub sids: Vec<Sid>,
    pub retained: Vec<Retained>,
    pub delayed: Vec<Delayed>,
}

struct OpenSession {
    sid: Sid,
    epoch: u64,
    record: Box<SessionRecord>,
}

struct Importer<'a> {
    store: &'a Store,
    node: &'a str,
    is_present: &'a (dyn Fn(&str) -> bool + Sync),
    applied: Applied,
    skipped: SkippedSessions,
    open: Option<OpenSession>,
    ops: Vec<Op>,
    bytes: usize,
}

/// Applies a checked archive. Reads its file, so this call blocks occasionally. Applying the same archive again changes
/// nothing, and newer sessions stay.
///
/// # Errors
/// The store refused a part. Everything written was removed again, as far as possible.
pub async fn apply(store: &Store, node: &str, path: &Path, checked: &Checked) -> Result<Applied, ArchiveError> {
    Ok(apply_except(store, node, path, checked, &|_| false).await?.0)
}

/// Like [`apply`], but also skips the client ids for which `is_present` is true.
///
/// # Errors
/// As for [`apply`].
pub async fn apply_except(
    store: &Store,
    node: &str,
    path: &Path,
    checked: &Checked,
    is_present: &(dyn Fn(&str) -> bool + Sync),
) -> Result<(Applied, SkippedSessions), ArchiveError> {
    let before = lost_changes(&store.stats());
    let (applied, open, ops, bytes) = (Applied::default(), None, Vec::new(), 0);
    let mut apply =
        Importer { store, node, is_present, applied, skipped: SkippedSessions::open(path)?, open, ops, bytes };
    let done = apply.import_all(path, checked).await;
    let done = done.and_then(|()| match store.state() {
        _ if lost_changes(&store.stats()) != before => Err(ArchiveError::Refused("a change was not stored")),
        State::Ok => Ok(()),
        State::Full => Err(ArchiveError::Refused("there is no space left")),
        State::Down(reason) => Err(StoreError::Down(reason).into()),
    });
    match done {
        Ok(()) => Ok((apply.applied, apply.skipped)),
        Err(error) => {
            apply.roll_back().await;
            Err(error)
        }
    }
}

/// Counts lost changes, because with `commit = none` nobody waits for results.
const fn lost_changes(stats: &Stats) -> (u64, u64) {
    (stats.full, stats.failed)
}

impl Importer<'_> {
    async fn import_all(&mut self, path: &Path, checked: &Checked) -> Result<(), ArchiveError> {
        let mut records = Records::open(path)?;
        let (mut session, mut retained, mut delayed_before) = (0, 0, 0);
        while let Some(frame) = records.next()? {
            match frame {
                Frame::Session { epoch, received, record } => {
                    self.finish_session();
                    if !checked.stale_sessions.contains(&session) {
                        if !(self.is_present)(&record.client_id) {
                            self.begin_session(epoch, record).await?;
                        }
                        if self.open.is_none() {
                            self.applied.skipped += 1;
                            self.skipped.indexes.push(session);
                        }
                        self.push_received_ids(received);
                    }
                    session += 1;
                }
                Frame::Entry { seq, stage, is_shared, entry } => self.enqueue(seq, stage, is_shared, entry),
                Frame::Retained(one) => {
                    if !checked.stale_retained.contains(&retained) {
                        self.retain(one);
                    }
                    retained += 1;
                }
                Frame::Delayed(delayed) => {
                    if !checked.stale_delayed.contains(&delayed_before) {
                        self.applied.delayed.push((*delayed).clone());
                        self.push(Op::PutDelayed(delayed));
                    }
                    delayed_before += 1;
                }
                Frame::Head(_) | Frame::End(_) | Frame::Identity { .. } => {}
            }
            if self.ops.len() >= MAX_OPS || self.bytes >= MAX_BYTES {
                self.commit().await?;
            }
        }
        self.finish_session();
        self.commit().await?;
        self.applied.contents.retained = self.applied.retained.len() as u64;
        self.applied.contents.delayed = self.applied.delayed.len() as u64;
        Ok(self.store.flush().await?)
    }

    async fn begin_session(&mut self, epoch: u64, record: Box<SessionRecord>) -> Result<(), StoreError> {
        let claim =
            Claim { client_id: record.client_id.clone(), epoch, node: self.node.into(), is_clean: true, held: None };
        match self.store.claim(claim).await {
            Ok(claimed) => {
                self.applied.sids.push(claimed.sid);
                self.applied.contents.sessions += 1;
                self.open = Some(OpenSession { sid: claimed.sid, epoch, record });
                Ok(())
            }
            Err(StoreError::Fenced { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn push_received_ids(&mut self, received: Vec<mqtt::PacketId>) {
        let Some(OpenSession { sid, epoch, ref record }) = self.open else { return };
        // A connected client has gone on since the export, and the archive may lack its message.
        if record.detached_at.is_none() {
            return;
        }
        for packet_id in received {
            self.push(Op::Received { sid, epoch, packet_id });
        }
    }

    fn enqueue(&mut self, seq: u64, stage: DeliveryStage, is_shared: bool, entry: Option<Entry>) {
        let Some(OpenSession { sid, epoch, .. }) = self.open else { return };
        if let Some(mut entry) = entry {
            if is_shared && let Body::Inline(message) = entry.body.clone() {
                entry.body = Body::Shared(message.id, u32::try_from(message.heap_size()).unwrap_or(u32::MAX));
                self.push(Op::PutMessage(message.id, message));
            }
            self.push(Op::Enqueue { sid, epoch, seq, entry });
        }
        match stage {
            DeliveryStage::Queued => {}
            DeliveryStage::Sent(packet_id) => self.push(Op::Sent { sid, epoch, seq, packet_id }),
            DeliveryStage::Released(packet_id) => self.push(Op::Released { sid, epoch, seq, packet_id }),
        }
        self.applied.contents.messages += 1;
    }

    fn retain(&mut self, retained: Retained) {
        let Retained { topic, message, expires_at, .. } = retained.clone();
        self.push(Op::PutRetained { topic, stamp: IMPORT_STAMP, message, expires_at });
        self.applied.retained.push(retained);
    }

    /// Writes the record of a session, which completes it.
    fn finish_session(&mut self) {
        if let Some(OpenSession { sid, epoch, record }) = self.open.take() {
            self.push(Op::SaveSession { sid, epoch, record });
        }
    }

    fn push(&mut self, op: Op) {
        self.bytes += op.size();
        self.ops.push(op);
    }

    async fn commit(&mut self) -> Result<(), ArchiveError> {
        self.bytes = 0;
        let outcome = commit(self.store, std::mem::take(&mut self.ops)).await?;
        if outcome.is_full {
            return Err(ArchiveError::Refused("there is no space left"));
        }
        if outcome.fenced.is_empty() {
            return Ok(());
        }
        // Clients that connected meanwhile have their own sessions.
        let before = self.applied.sids.len();
        self.applied.sids.retain(|sid| outcome.fenced.binary_search(sid).is_err());
        let skipped = (before - self.applied.sids.len()) as u64;
        self.applied.skipped += skipped;
        self.applied.contents.sessions -= skipped;
        Ok(())
    }

    async fn roll_back(&mut self) {
        let sessions = std::mem::take(&mut self.applied.sids);
        let drop_session = |sid| Op::DropSession { sid, epoch: u64::MAX };
        let retained = std::mem::take(&mut self.applied.retained);
        let drop_retained = |one: Retained| Op::DropRetained { topic: one.topic, stamp: IMPORT_STAMP };
        let delayed = std::mem::take(&mut self.applied.delayed);
        let ops = sessions.into_iter().map(drop_session);
        let ops = ops.chain(retained.into_iter().map(drop_retained));
        let ops: Vec<Op> = ops.chain(delayed.into_iter().map(|one| Op::DropDelayed(one.id))).collect();
        for ops in ops.chunks(MAX_OPS) {
            if let Err(error) = commit(self.store, ops.to_vec()).await {
                tracing::error!(%error, "cannot remove a failed import from the store");
                return;
            }
        }
    }
}

async fn commit(store: &Store, ops: Vec<Op>) -> Result<crate::op::Outcome, StoreError> {
    let (answer, answered) = tokio::sync::oneshot::channel();
    store.flush().await?; // empties the write queue, even if others are writing
    let done = Box::new(move |result| drop(answer.send(result)));
    store.submit(Batch { ops, done }).map_err(|_| StoreError::Full)?;
    answered.await.unwrap_or_else(|_| Err(StoreError::Down("it is closed".into())))
}
