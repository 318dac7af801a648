//! The outbox of a worker, in a cluster with replicas. A message that must arrive exactly once is committed here first,
//! together with its cause: the packet identifier of its publisher, the end of a will's delay, or its removal from a
//! queue. After a failure, the next owner of the store routes it again, and receivers recognize its identity.
//!
//! Other messages at QoS 1 pass through without a commit, if they have to wait for earlier ones or for the cluster.

pub(crate) mod fan_out_notes;
pub(crate) mod outbox_receipts;
pub(crate) mod refusals;
pub(crate) mod uncommitted;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use brokerd_base::registry::{Audience, Replayed, is_delayed, is_from_outbox, is_sent_once, outbox_id};
use brokerd_base::router::{GroupDelivery, GroupTarget, Ticket};
use brokerd_base::time::Reading;
use mqtt::message::SharedMessage;
use mqtt::{MessageId, Qos};
use store::{Groups, Note, NoteKey, Op, Unsettled};

use crate::worker::journal::records;
use crate::worker::sessions::table::SessionHandle;

/// The limit for waiting messages, and the one for messages that offline stores have missed.
const MAX_BYTES: usize = 8 << 20;

/// A message that is not routed yet.
pub(crate) struct OutboxRow {
    pub(crate) message: SharedMessage,
    pub(crate) receivers: Receivers,
    /// The batch that stores the message. `None` if the message only waits behind earlier rows.
    pub(crate) batch: Option<u64>,
}

pub(crate) enum Receivers {
    All {
        retained_at: Option<u64>,
        from: Option<SessionHandle>,
        publisher: Option<u64>,
        ticket: Option<Ticket>,
    },
    Group(GroupDelivery),
    /// The plain subscribers of other nodes. With the key of a publisher, also all groups.
    Peers {
        key_for_groups: Option<u64>,
    },
}

/// A message that an offline store has missed, with the groups that have received it.
type MissedMessage = (Replayed, Vec<Arc<str>>);

#[derive(Default)]
pub(crate) struct Outbox {
    /// This process and this worker, which are part of each row's identity.
    origin: u64,
    worker: u16,
    /// In the order in which they are routed.
    waiting: VecDeque<OutboxRow>,
    /// The size of the waiting and the parked messages.
    bytes: usize,
    /// Messages for a shared group that wait until a member's session has moved.
    parked: Vec<(SessionHandle, OutboxRow)>,
    missed: Vec<MissedMessage>,
    missed_bytes: usize,
    last: u64,
    /// The numbers of the rows that the store may have, and whether they are for all subscribers.
    stored: BTreeMap<u64, bool>,
    /// Settled rows, by the batch that deletes them.
    deleting: VecDeque<(u64, u64)>,
    /// The open rows of jobs whose commit has failed. No publisher repeats a job, so only this process may have them.
    failed_jobs: BTreeSet<u64>,
}

impl Outbox {
    pub(crate) fn new(origin: u64, worker: u16) -> Self {
        Self { origin, worker, ..Self::default() }
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether publishers must not be read.
    pub(crate) const fn is_full(&self) -> bool {
        self.bytes > MAX_BYTES
    }

    pub(crate) fn push(&mut self, row: OutboxRow) {
        self.bytes += row.message.heap_size();
        self.waiting.push_back(row);
    }

    /// The next row, unless it waits for its commit.
    pub(crate) fn pop(&mut self, is_committed: impl Fn(u64) -> bool) -> Option<OutboxRow> {
        let row = self.waiting.pop_front_if(|row| row.batch.is_none_or(is_committed))?;
        self.bytes -= row.message.heap_size();
        Some(row)
    }

    /// Removes waiting rows, and returns the tickets of their publishers.
    pub(crate) fn refuse(&mut self, is_refused: impl Fn(&OutboxRow) -> bool) -> Vec<Ticket> {
        let mut tickets = Vec::new();
        for row in std::mem::take(&mut self.waiting) {
            if !is_refused(&row) {
                self.waiting.push_back(row);
                continue;
            }
            self.bytes -= row.message.heap_size();
            if let Receivers::All { ticket, .. } = row.receivers {
                tickets.extend(ticket);
            }
        }
        tickets
    }

    pub(crate) fn take_if(&mut self, is_wanted: impl Fn(&OutboxRow) -> bool) -> VecDeque<OutboxRow> {
        let (taken, rest): (VecDeque<_>, _) = std::mem::take(&mut self.waiting).into_iter().partition(is_wanted);
        self.waiting = rest;
        self.bytes -= taken.iter().map(|row| row.message.heap_size()).sum::<usize>();
        taken
    }

    pub(crate) const fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    pub(crate) fn park(&mut self, member: SessionHandle, row: OutboxRow) {
        self.bytes += row.message.heap_size();
        self.parked.push((member, row));
    }

    pub(crate) fn unpark(&mut self, has_moved: impl Fn(SessionHandle) -> bool) {
        self.waiting.extend(self.parked.extract_if(.., |(member, _)| has_moved(*member)).map(|(_, row)| row));
    }

    /// Gives a message its identity. Returns its row, and the change that `batch` has to store.
    pub(crate) fn store(
        &mut self,
        message: &SharedMessage,
        receivers: Receivers,
        batch: u64,
        clock: Reading,
    ) -> (OutboxRow, Op) {
        self.last += 1;
        self.stored.insert(self.last, !matches!(receivers, Receivers::Group(_)));
        let mut message = (**message).clone();
        if is_sent_once(message.id) {
            message.mark_unrepeatable(); // its new id does not show that
        }
        message.id = outbox_id(self.origin, self.worker, self.last);
        let (expires_at, message) = (records::expiry(&message, clock), Arc::new(message));
        let (retained_at, publisher, group) = match &receivers {
            Receivers::All { retained_at, publisher, .. } => (retained_at.unwrap_or(0), publisher.unwrap_or(0), None),
            Receivers::Group(for_group) => (0, for_group.key, Some((*for_group.group).into())),
            Receivers::Peers { .. } => (0, 0, None),
        };

        let unsettled = Unsettled { message: message.clone(), expires_at, retained_at, publisher, group };
        (OutboxRow { message, receivers, batch: Some(batch) }, Op::PutNote(Box::new(Note::Outbox(unsettled))))
    }

    fn unrouted(&self) -> impl Iterator<Item = &OutboxRow> {
        self.waiting.iter().chain(self.parked.iter().map(|(_, row)| row))
    }

    /// Call this before the rows of that batch are routed.
    pub(crate) fn record_failed_commit(&mut self, batch: u64) {
        let jobs =
            self.unrouted().filter(|row| row.batch == Some(batch) && matches!(row.receivers, Receivers::Group(_)));
        let numbers: Vec<u64> = jobs.map(|row| row.message.id.sequence).collect();
        self.failed_jobs.extend(numbers);
    }

    pub(crate) fn is_failed_job(&self, id: MessageId) -> bool {
        self.failed_jobs.contains(&id.sequence)
    }

    /// The jobs that are neither stored nor routed.
    pub(crate) fn unrouted_failed_jobs(&self) -> impl Iterator<Item = (&SharedMessage, &GroupDelivery)> {
        self.unrouted().filter_map(|row| match &row.receivers {
            Receivers::Group(for_group) if self.is_failed_job(row.message.id) => Some((&row.message, for_group)),
            _ => None,
        })
    }

    pub(crate) fn is_open(&self, id: MessageId) -> bool {
        is_from_outbox(id) && self.stored.contains_key(&id.sequence)
    }

    /// Returns the deletion that `batch` has to store, if any. The row stays open until that batch is committed.
    pub(crate) fn begin_delete(&mut self, id: MessageId, batch: u64) -> Option<Op> {
        self.is_open(id).then(|| {
            self.deleting.push_back((batch, id.sequence));
            Op::DropNote(NoteKey::Outbox(id))
        })
    }

    pub(crate) fn forget_deleted(&mut self, is_committed: impl Fn(u64) -> bool) {
        while let Some((_, number)) = self.deleting.pop_front_if(|(batch, _)| is_committed(*batch)) {
            if self.stored.remove(&number) == Some(false) {
                self.failed_jobs.remove(&number);
            }
        }
    }

    pub(crate) const fn last_number(&self) -> u64 {
        self.last
    }

    pub(crate) fn open_rows(&self) -> Vec<MessageId> {
        self.stored.keys().map(|number| outbox_id(self.origin, self.worker, *number)).collect()
    }

    /// Whether a row for all subscribers is open, with a number up to `last`.
    pub(crate) fn has_open_broadcast_row(&self, last: u64) -> bool {
        self.stored.range(..=last).any(|(_, is_for_all)| *is_for_all)
    }

    /// No message below this number is ever routed again.
    pub(crate) fn lowest_open_number(&self) -> u64 {
        self.stored.first_key_value().map_or(self.last + 1, |(first, _)| *first)
    }

    /// Keeps a message for the round in which an offline store returns. Returns the change that makes it outlive this
    /// process, or `None` at the limit.
    pub(crate) fn record_missed(
        &mut self,
        message: &SharedMessage,
        publisher: u64,
        served: &[GroupTarget],
        clock: Reading,
    ) -> Option<Op> {
        if self.missed_bytes > MAX_BYTES {
            return None;
        }
        let replayed = Replayed { message: message.clone(), publisher, retained_at: 0, audience: Audience::Recovered };
        let served: Vec<Arc<str>> = served.iter().map(|chosen| chosen.group.clone()).collect();
        self.missed_bytes += message.heap_size();
        self.missed.push((replayed, served.clone()));
        Some(Op::PutNote(Box::new(Note::Missed(store::Missed {
            message: message.clone(),
            expires_at: records::expiry(message, clock),
            publisher,
            is_only_for_groups: false,
            groups: Groups::AllBut(served),
            node: None,
        }))))
    }

    pub(crate) fn take_missed(&mut self) -> Vec<MissedMessage> {
        self.missed_bytes = 0;
        std::mem::take(&mut self.missed)
    }

    /// Leaves all rows to the next owner of the store. Their numbers are never used again.
    pub(crate) fn clear(&mut self) {
        *self = Self { last: self.last, ..Self::new(self.origin, self.worker) };
    }
}

/// Wills of clean sessions and events keep their identity instead, because a second node may send them.
pub(crate) fn needs_commit(message: &SharedMessage) -> bool {
    is_delayed(message.id) || message.qos == Qos::ExactlyOnce && !is_sent_once(message.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(batch: Option<u64>, bytes: usize) -> OutboxRow {
        OutboxRow {
            message: Arc::new(mqtt::Message::new("t", &[], &vec![0; bytes])),
            receivers: Receivers::Peers { key_for_groups: None },
            batch,
        }
    }

    #[test]
    fn uncommitted_row_blocks_later_rows() {
        let mut outbox = Outbox::default();
        outbox.push(row(Some(7), MAX_BYTES));
        outbox.push(row(None, 1));
        assert!(outbox.pop(|batch| batch < 7).is_none() && outbox.is_full());
        assert_eq!(outbox.pop(|_| true).map(|row| row.batch), Some(Some(7)));
        assert!(!outbox.is_full() && outbox.pop(|_| false).is_some());
    }

    #[test]
    fn floor_rises_only_with_committed_deletions() {
        let (mut outbox, clock) = (Outbox::new(1, 0), Reading { now: mqtt::Time(0), wall: 0 });
        let store = |outbox: &mut Outbox, to| outbox.store(&row(None, 1).message, to, 4, clock).0.message.id;
        let first = store(&mut outbox, Receivers::All { retained_at: None, from: None, publisher: None, ticket: None });
        let second =
            store(&mut outbox, Receivers::Group(GroupDelivery { group: "g".into(), key: 0, hops: 0, floor: 0 }));
        assert!(outbox.begin_delete(first, 5).is_some());
        outbox.forget_deleted(|batch| batch < 5);
        assert_eq!(
            (outbox.lowest_open_number(), outbox.has_open_broadcast_row(second.sequence)),
            (first.sequence, true)
        );
        outbox.forget_deleted(|_| true);
        assert_eq!((outbox.open_rows(), outbox.has_open_broadcast_row(second.sequence)), (vec![second], false));
        outbox.clear();
        assert!(
            outbox.begin_delete(second, 6).is_none()
                && store(&mut outbox, Receivers::Peers { key_for_groups: None }) > second
        );
    }
}
