//! Delivers a message to many offline sessions in slices. For a message from an outbox, each commit also stores the progress,
//! so that a replay after a failure reaches only the other sessions.
//! docs/contributing/decisions/0057-bulk-work-for-sleeping-devices-is-paced.md

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Service, is_from_outbox};
use brokerd_base::router::{OnDelivered, Subscriber};
use mqtt::MessageId;
use mqtt::message::SharedMessage;
use store::{Note, cursor_note, early_note, fan_out_position};

use crate::worker::parts::fan_outs::{Slice, may_be_sliced};
use crate::worker::parts::outbox::fan_out_notes::MAX_NOTES;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, refusals};

impl Shard {
    /// Like [`Self::deliver_local`] for many subscribers. Offline sessions get the message later, while `done` waits.
    #[cold]
    pub(super) fn fan_out(
        &mut self,
        message: &SharedMessage,
        subscribers: &[Subscriber],
        from: Option<Slot>,
        done: Option<&Arc<OnDelivered>>,
    ) {
        let Some((later, now)) = split(self, message, subscribers, from) else {
            return self.deliver_local(message, subscribers, from, true);
        };
        self.deliver_local(message, &now, from, true);
        let needs_notes = is_from_outbox(message.id);
        if needs_notes {
            add_note(self, message.id, cursor_note(self.receiver_id(), message.id, 0));
            now.iter().for_each(|one| note_early(self, message.id, Slot(one.session)));
        }
        let position = |slot: Slot| match self.sessions.at(slot) {
            Some(entry) if needs_notes => fan_out_position(entry.session.client_id()),
            _ => slot.0.into(),
        };
        self.fan_outs.push(Slice { message: message.clone(), subscribers: later, done: done.cloned() }, position);
        self.counters.add(Counter::FanOutsFull, self.fan_outs.is_over_limit().into());
        while self.fan_outs.is_over_limit() && self.deliver_next_slice() {}
    }

    /// Gives a session the messages of fan-outs now, so that nothing overtakes them and no move leaves them behind.
    #[inline(never)]
    pub(crate) fn catch_up(&mut self, slot: Slot) {
        let mut has_many_notes = false;
        for slice in self.fan_outs.take_for(slot) {
            let id = slice.message.id;
            deliver_slice(self, slice);
            if is_from_outbox(id) {
                note_early(self, id, slot);
                has_many_notes |= self.outbox_receipts.fan_outs.is_over_limit(id);
            }
        }
        self.counters.add(Counter::FanOutsFull, has_many_notes.into());
        while has_many_notes && self.deliver_next_slice() {}
    }

    /// Whether a routed message has yet to reach some sessions.
    pub(crate) fn is_fanning_out(&self) -> bool {
        !self.fan_outs.is_empty()
    }

    /// Returns whether a fan-out was waiting.
    #[cold]
    pub(super) fn deliver_next_slice(&mut self) -> bool {
        let Some((slice, cursor)) = self.fan_outs.pop_slice() else { return false };
        let id = slice.message.id;
        deliver_slice(self, slice);
        if is_from_outbox(id) {
            add_note(self, id, cursor_note(self.receiver_id(), id, cursor));
        }
        true
    }
}

/// The subscribers that get the message in slices, and the others. `None` if all get it at once.
fn split(
    shard: &mut Shard,
    message: &SharedMessage,
    subscribers: &[Subscriber],
    from: Option<Slot>,
) -> Option<(Vec<Subscriber>, Vec<Subscriber>)> {
    let is_calm = !shard.is_stopping && matches!(shard.turn.service, Service::Unreplicated | Service::Serving);
    let is_traced = shard.tracer.is_on() || shard.tracer.span_of(message).is_some();
    let store = shard.shared.store.as_deref()?;
    let needs_notes = is_from_outbox(message.id);
    let can_note = || !store.is_nearly_full() && !lacks_space(shard);
    if !may_be_sliced(message, shard.turn.service) || !is_calm || is_traced || needs_notes && !can_note() {
        return None;
    }
    // A gap has to hold the message now, with its receipt. A later slice could overtake the held messages.
    let gaps = &*shard.arrivals.gaps();
    let (mut later, mut now, mut asleep, mut early) = (Vec::new(), Vec::new(), 0, 0);
    for one in subscribers {
        let slot = Slot(one.session);
        let Some(entry) = shard.sessions.at(slot) else { continue };
        let is_stored = entry.sid().is_some();
        let is_free = is_stored && !entry.is_moving() && from != Some(slot) && !gaps.has_any(entry.handle(slot));
        // Each connected session would need a note.
        if is_free && (entry.conn.is_none() || needs_notes) {
            asleep += usize::from(entry.conn.is_none());
            later.push(*one);
        } else {
            early += usize::from(is_stored && needs_notes);
            now.push(*one);
        }
    }
    (asleep > shard.fan_outs.slice_size && early < MAX_NOTES).then_some((later, now))
}

fn deliver_slice(shard: &mut Shard, Slice { message, subscribers, done }: Slice) {
    let had_overflow = std::mem::take(&mut shard.out.overflows);
    let refusable = refusals::is_refusable(shard, &message, done.as_ref()).then_some(message.id);
    let earlier = std::mem::replace(&mut shard.journal.refusable, refusable);
    shard.deliver_untraced(&message, &subscribers, None, true);
    shard.journal.refusable = earlier;
    if std::mem::replace(&mut shard.out.overflows, had_overflow) {
        done.iter().for_each(|done| done.fail());
    }
    if is_from_outbox(message.id) {
        shard.outbox_receipts.refusals.add_watermark(shard.journal.last_batch() + 1, message.id);
    }
    shard.confirm_after_commit(done);
}

fn note_early(shard: &mut Shard, id: MessageId, slot: Slot) {
    if let Some(entry) = shard.sessions.at(slot).filter(|entry| entry.sid().is_some()) {
        let note = early_note(shard.receiver_id(), id, fan_out_position(entry.session.client_id()));
        add_note(shard, id, note);
    }
}

fn add_note(shard: &mut Shard, id: MessageId, note: Note) {
    if lacks_space(shard) {
        shard.outbox_receipts.fan_outs.freeze();
    }
    let batch = shard.journal.last_batch() + 1;
    shard.outbox_receipts.fan_outs.add(id, note, batch, &mut shard.journal.ops);
    shard.flush_soon();
}

fn lacks_space(shard: &Shard) -> bool {
    shard.shared.store.as_deref().is_some_and(store::Store::is_out_of_room)
}

/// Deletes the notes of the fan-outs whose entries are all stored. From then on, the watermark covers all sessions.
#[cold]
pub(super) fn delete_ended_notes(shard: &mut Shard) {
    if lacks_space(shard) {
        return shard.outbox_receipts.fan_outs.freeze();
    }
    if shard.turn.service != Service::Serving {
        return;
    }
    let has_ended = |id, batch| !shard.fan_outs.has(id) && shard.journal.is_batch_finished(batch);
    for deletion in shard.outbox_receipts.fan_outs.delete_ended(has_ended) {
        shard.push_op(deletion);
    }
}
