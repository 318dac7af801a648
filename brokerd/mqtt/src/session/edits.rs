//! Lists and changes the messages of a session from outside the protocol: for operators, and for a store that refuses them.

use super::entry::Entry;
use super::queue_bound::record_removal;
use super::subscriptions::Subscriptions;
use super::{Change, Delivery, DropReason, Dropped, Granted, MessageMeta, Outputs, Session, Stage};
use crate::Qos;

impl Session {
    /// The messages in flight and in the queue, as far as their bodies are in memory.
    pub fn undelivered(&self) -> impl Iterator<Item = &Delivery> {
        let in_flight = self.outbound.in_flight.iter().map(|one| &one.entry);
        in_flight.chain(self.outbound.queue.iter()).filter_map(|entry| entry.body.as_ref())
    }

    /// Removes messages that the store has refused, unless they were sent meanwhile. `seqs` is sorted.
    pub fn remove_queued(&mut self, seqs: &[u64], out: &mut Outputs) {
        let Some(queue) = self.outbound.queue.existing() else { return };
        for entry in queue.extract_seqs(seqs) {
            record_removal(&entry, &mut out.changes);
        }
    }

    /// Drops queued messages as a full queue does. `seqs` is sorted.
    pub fn drop_queued(&mut self, seqs: &[u64], out: &mut Outputs) {
        let Some(queue) = self.outbound.queue.existing() else { return };
        for entry in queue.extract_seqs(seqs) {
            out.drop_entry(DropReason::QueueFull, &entry, None);
            out.fills = true;
            record_removal(&entry, &mut out.changes);
        }
    }
}

impl Session {
    /// The sequence numbers and bodies of up to `most` queued messages after `seq`. Those in flight are left out.
    pub fn queued_after(&self, seq: u64, most: usize) -> Vec<(u64, Option<&Delivery>)> {
        self.outbound.queue.after_seq(seq, most).into_iter().map(|(meta, body)| (meta.seq, body)).collect()
    }

    /// Each counted message in flight or in the queue, with its body unless only the store has it. The size is the one that
    /// counts for the limit.
    pub fn messages(&self) -> impl Iterator<Item = (MessageMeta, Option<&Delivery>)> {
        self.staged_entries().flat_map(|(stage, entry)| entry.messages(stage))
    }

    /// How many messages in flight or in the queue are selected. Asks only once for a run of stored messages.
    pub fn count_where(&self, is_selected: impl Fn(&MessageMeta, Option<&Delivery>) -> bool) -> usize {
        let selected =
            self.staged_entries().filter(|(stage, entry)| is_selected(&entry.meta(*stage), entry.body.as_ref()));
        selected.map(|(_, entry)| entry.count()).sum()
    }

    fn staged_entries(&self) -> impl Iterator<Item = (Stage, &Entry)> {
        let in_flight = self.outbound.in_flight.iter().map(|one| (one.stage(), &one.entry));
        in_flight.chain(self.outbound.queue.iter().map(|entry| (Stage::Queued, entry)))
    }

    /// Removes messages of an offline session, also those in flight. `seqs` is sorted.
    pub fn remove_messages(&mut self, seqs: &[u64], out: &mut Outputs) {
        self.outbound.in_flight.retain(|one| {
            let stays = seqs.binary_search(&one.entry.seq).is_err();
            if !stays {
                record_removal(&one.entry, &mut out.changes);
            }
            stays
        });
        self.remove_queued(seqs, out);
    }

    /// Ends the shared subscriptions, and turns the exclusive ones into plain ones with the same serials.
    pub fn keep_plain_subscriptions(&mut self) {
        let Subscriptions { first_serial, serials, .. } = self.subscriptions;
        let unshared = self.subscriptions.take_all().filter(|granted| !granted.is_shared());
        let plain = unshared.map(|granted| Granted { filter: granted.plain().into(), ..granted });
        self.subscriptions = Subscriptions::restore(plain.collect(), first_serial, serials);
    }

    /// How many messages the client may still lack. It has those for which it has sent PUBREC.
    #[must_use]
    pub fn count_unreceived(&self) -> usize {
        let (_, _, queued, _) = self.depths();
        queued + self.outbound.in_flight.iter().filter(|one| !one.is_released).count()
    }

    /// Gives an offline session another client id. A history becomes an ordinary queue.
    pub fn rename(&mut self, client_id: std::sync::Arc<str>) {
        self.client_id = client_id;
        if self.is_history() {
            self.outbound.queue.history_kib = None;
        }
    }
}

/// A message with its position in a listing. Its body is missing if only the store has it.
pub type Listed = (u64, MessageMeta, Option<Delivery>);

impl Session {
    /// Up to `most` messages in flight, after the position `after`.
    #[must_use]
    pub fn list_in_flight(&self, after: u64, most: usize) -> Vec<Listed> {
        let all = (1..).zip(self.outbound.in_flight.iter());
        let listed = all.filter(|(position, _)| *position > after).take(most);
        listed.map(|(position, one)| (position, one.entry.meta(one.stage()), one.entry.body.clone())).collect()
    }

    /// Up to `most` queued messages after the position `after`. Only a stored session has positions that outlast a delivery.
    #[must_use]
    pub fn list_queued(&self, after: u64, most: usize) -> Vec<Listed> {
        let queue = &self.outbound.queue;
        if self.outbound.is_stored {
            return queue
                .after_seq(after, most)
                .into_iter()
                .map(|(meta, body)| (meta.seq, meta, body.cloned()))
                .collect();
        }
        let rest = queue.iter().skip(usize::try_from(after).unwrap_or(usize::MAX)).take(most).zip(1..);
        rest.map(|(entry, number)| (after + number, entry.meta(Stage::Queued), entry.body.clone())).collect()
    }

    /// Removes up to `most` messages from the front of the queue. Returns their number.
    pub fn purge_queued(&mut self, most: usize, out: &mut Outputs) -> usize {
        let Some(queue) = self.outbound.queue.existing() else { return 0 };
        let purged = std::iter::from_fn(|| queue.pop()).take(most);
        purged.map(|entry| record_removal(&entry, &mut out.changes)).count()
    }

    /// Removes the messages in flight of an offline session. Returns their number.
    ///
    /// The client may remember the identifier of a QoS 2 message, and would take a later message with it for a duplicate. So
    /// that exchange continues with its PUBREL.
    pub fn purge_in_flight(&mut self, out: &mut Outputs) -> usize {
        let Some(window) = self.outbound.in_flight.existing() else { return 0 };
        let count = window.iter().filter(|one| !one.is_released).count();
        for one in window.iter_mut().filter(|one| !one.is_released) {
            if one.entry.qos != Qos::ExactlyOnce {
                record_removal(&one.entry, &mut out.changes);
                continue;
            }
            (one.is_released, one.is_unsent, one.entry.body) = (true, false, None);
            if one.entry.is_stored() {
                out.changes.push(Change::Released { seq: one.entry.seq, id: one.id });
            }
        }
        window.retain(|one| one.is_released);
        count
    }
}

impl Outputs {
    /// Drops a new message as a full queue does.
    pub fn drop_new(&mut self, delivery: &Delivery) {
        self.drop_delivery(DropReason::QueueFull, delivery);
        self.fills = true;
    }

    /// All messages that were ever dropped. Every delivery compares this, and one number is faster than the tally's five.
    #[must_use]
    #[inline]
    pub const fn drop_count(&self) -> u64 {
        self.drop_count
    }

    /// The last dropped message. It has `displaced_by` only if it lacks `message`.
    pub const fn take_last_drop(&mut self) -> Option<Dropped> {
        self.last_drop.take()
    }
}
