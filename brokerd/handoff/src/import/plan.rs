//! Decides what the local store needs for each session of a replica. Performs no I/O.

use std::collections::BTreeMap;

use mqtt::session::Segment;
use store::{NewSessions, Op, SessionHead, SessionRecord, Sid, StoreError};

/// The size of a batch. The workers' commits wait behind it, but each batch adds a file to the store.
const BATCH_BYTES: usize = 9 << 20;
/// The sessions of an interrupted transfer add no bytes.
const BATCH_SESSIONS: usize = 60_000;
/// The last page of a batch may have large wills. Records beyond this size get commits of their own.
const MAX_BATCH_BYTES: usize = 12 << 20;

/// Where the queue of a session goes.
pub(super) struct QueueTarget {
    pub(super) sid: Sid,
    pub(super) epoch: u64,
    /// The local store already has the entries up to this sequence number.
    pub(super) after: u64,
    /// The last entry to copy, and the number of entries up to it.
    pub(super) last: u64,
    pub(super) count: usize,
}

/// Sessions that the local store creates at once.
pub(super) struct Batch {
    pub(super) new: NewSessions,
    pub(super) heads: BatchHeads,
}

#[derive(Default)]
pub(super) struct BatchHeads {
    pages: Vec<Vec<SessionHead>>,
    /// For each session, whether it is created with its record.
    is_complete: Vec<bool>,
}

impl Batch {
    pub(super) fn is_full(&self) -> bool {
        self.new.bytes() >= BATCH_BYTES || self.heads.is_complete.len() >= BATCH_SESSIONS
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.heads.is_complete.is_empty()
    }
}

/// The writes that a batch still needs after its sessions were created.
#[derive(Default)]
pub(super) struct PendingWrites {
    pub(super) states: Vec<Op>,
    pub(super) targets: BTreeMap<Sid, QueueTarget>,
    pub(super) records: Vec<Op>,
}

pub(super) struct Planner {
    pub(super) mark: Box<str>,
    /// How far the wall clock of the replica is ahead.
    pub(super) clock_offset: i64,
    /// The sessions of an interrupted transfer, by client id, and the last session of the replica that it has reached.
    pub(super) resumed: BTreeMap<Box<str>, SessionHead>,
    pub(super) last_source: Sid,
}

impl Planner {
    /// Converts the times of a session, and adds the entries that an interrupted transfer has moved. Returns false if the
    /// session has ended since, or has lost against another one.
    pub(super) fn prepare(&self, head: &mut SessionHead) -> bool {
        let to_local = |at| local_time(at, self.clock_offset);
        head.queue.iter_mut().for_each(|waiting| waiting.expires_at = waiting.expires_at.map(to_local));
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
            record.detached_at = record.detached_at.map(to_local);
            record.next_seq = record.next_seq.max(head.queue.last().map_or(0, |last| last.seq.saturating_add(1)));
        }
        head.node = self.mark.clone();
        earlier.is_some() || head.sid > self.last_source
    }

    pub(super) fn new_batch(&self) -> Batch {
        Batch { new: NewSessions::new(&self.mark), heads: BatchHeads::default() }
    }

    /// Adds prepared sessions. A record marks a session as complete, so it must not precede the session's deliveries.
    pub(super) fn add(&self, batch: &mut Batch, page: Vec<SessionHead>) {
        for head in &page {
            let is_new = !self.resumed.contains_key(&head.client_id);
            let is_complete =
                is_new && head.queue.is_empty() && head.received.is_empty() && batch.new.bytes() < MAX_BATCH_BYTES;
            if is_new {
                batch.new.push(&head.client_id, head.epoch, head.record.as_ref().filter(|_| is_complete));
            }
            batch.heads.is_complete.push(is_complete);
        }
        batch.heads.pages.push(page);
    }

    /// Adds the sessions to `imported` under their ids in the local store. `sids` are the ids of the new ones.
    pub(super) fn plan(
        &mut self,
        BatchHeads { mut pages, is_complete }: BatchHeads,
        sids: Vec<Sid>,
        imported: &mut Vec<Vec<SessionHead>>,
    ) -> Result<PendingWrites, StoreError> {
        let (mut sids, mut writes) = (sids.into_iter(), PendingWrites::default());
        for (head, is_complete) in pages.iter_mut().flatten().zip(is_complete) {
            let earlier = self.resumed.remove(&head.client_id);
            let Some(sid) = earlier.as_ref().map(|earlier| earlier.sid).or_else(|| sids.next()) else {
                return Err(StoreError::Damaged("the replica".into(), "a client has two sessions".into()));
            };
            let source = std::mem::replace(&mut head.sid, sid);
            if !is_complete {
                writes.add(head, source, earlier.as_ref());
            }
        }
        imported.append(&mut pages);
        Ok(writes)
    }

    /// Takes the sessions of an interrupted transfer that have ended since, but still have jobs for other members.
    pub(super) fn take_placeholders(&mut self) -> Vec<SessionHead> {
        let is_placeholder = |head: &SessionHead| head.record.as_ref().is_some_and(SessionRecord::is_placeholder);
        self.resumed.extract_if(.., |_, head| is_placeholder(head)).map(|(_, head)| head).collect()
    }

    /// Deletes the sessions of an interrupted transfer that this one has not continued.
    pub(super) fn into_deletions(self) -> Vec<Op> {
        self.resumed.values().map(|head| Op::DropSession { sid: head.sid, epoch: head.epoch }).collect()
    }
}

impl PendingWrites {
    /// `source` is the id of the session in the replica, and `earlier` what an interrupted transfer has left.
    fn add(&mut self, head: &SessionHead, source: Sid, earlier: Option<&SessionHead>) {
        let (sid, epoch) = (head.sid, head.epoch);
        if let Some(earlier) = earlier {
            let replayed = earlier.queue.iter().filter(|waiting| is_replayed(earlier, waiting.seq));
            self.states.extend(replayed.map(|waiting| Op::Ack { sid, epoch, seq: waiting.seq }));
        }
        let after = earlier.map_or(0, last_message);
        if last_message(head) > after {
            self.targets
                .insert(source, QueueTarget { sid, epoch, after, last: last_message(head), count: head.queue.len() });
        }
        self.states.extend(in_flight_ops(head));
        self.records.extend(head.record.clone().map(|record| Op::SaveSession { sid, epoch, record: Box::new(record) }));
    }
}

/// Leaves the end of a long queue in the replica with this id. `None` if the session has no such end, or needs all of it.
pub(super) fn leave_tail(head: &mut SessionHead, id: u64) -> Option<()> {
    let record = head.record.as_mut().filter(|record| record.may_have_segments())?;
    let (first, last) = head.tail.take()?.into_inner();
    let bytes: u64 = head.queue.iter().map(|waiting| u64::from(waiting.size)).sum();
    let average_size = u32::try_from(bytes / head.queue.len().max(1) as u64).unwrap_or(u32::MAX);
    record.details.add_segment(Segment { id, replica_sid: Some(head.sid.0), first, last, average_size });
    record.next_seq = record.next_seq.max(last.saturating_add(1));
    Some(())
}

pub(super) fn count_in_segments(head: &SessionHead) -> u64 {
    head.record.iter().flat_map(|record| &record.details.segments).map(|it| it.last - it.first + 1).sum()
}

/// Converts a time of the replica to this node's wall clock.
pub(super) const fn local_time(at: u64, clock_offset: i64) -> u64 {
    at.saturating_add_signed(clock_offset.saturating_neg())
}

pub(super) fn last_message(head: &SessionHead) -> u64 {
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
