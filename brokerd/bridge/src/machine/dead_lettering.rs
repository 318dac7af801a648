//! Moves messages into the dead-letter queue and out of it, and handles the commands of operators.

use std::sync::Arc;

use mqtt::{Message, PacketId};

use super::outgoing::NO_MATCHING_TOPIC;
use super::{Machine, Queue};
use crate::inbox::{self, Stage, Unconfirmed};
use crate::outbox::{Entry, Origin};
use crate::{Action, DeadLetter, Direction, Envelope, FailedInput, WINDOW};

impl Machine {
    pub const fn dead_letters_opened(&mut self) {
        self.dead_letters.is_open = true;
    }

    /// Reports that the dead-letter queue is closed or has failed. It redelivers all messages when it is opened.
    pub fn dead_letters_closed(&mut self) {
        self.dead_letters.close();
    }

    /// Handles a message that the dead-letter queue has delivered.
    pub fn dead_letter(&mut self, packet_id: PacketId, message: &Message) {
        self.dead_letters.handle_delivery(packet_id, message, &mut self.actions);
    }

    /// Reports the result of [`Action::Store`] for one message.
    pub fn stored(&mut self, id: u128, is_stored: bool) {
        if !is_stored {
            self.dead_letters.remove_pending(id);
        }
        self.outbox.handle_dead_letter_stored(id, is_stored);
        let is_it = |open: &Unconfirmed| matches!(open.stage, Stage::Storing(_)) && open.envelope.id == id;
        let Some(mut open) = self.inbox.take(is_it) else { return };
        if is_stored {
            self.counters.refused += 1;
            self.actions.extend(open.acknowledgement());
        } else if let Stage::Storing(why) = open.stage {
            open.stage = Stage::Rejected(why);
            self.inbox.push(open);
        }
    }

    pub(super) fn process_dead_letters(&mut self) {
        let Self { outbox, inbox, dead_letters, wall_clock, .. } = self;
        outbox
            .offer_to_dead_letters(|envelope, why| dead_letters.try_store(envelope, Direction::Out, why, *wall_clock));
        // The target sends these again on the next connection.
        while inbox.take(|open| open.is_orphan && matches!(open.stage, Stage::Rejected(_))).is_some() {}
        for open in &mut inbox.unconfirmed {
            if let Stage::Rejected(why) = &open.stage
                && dead_letters.try_store(&open.envelope, Direction::In, why, *wall_clock)
            {
                open.stage = Stage::Storing(why.clone());
            }
        }
        self.actions.extend(dead_letters.flush());
        let is_open = matches!(self.queue, Queue::Open { .. });
        while is_open
            && self.outbox.len() + self.republishing < 2 * usize::from(WINDOW)
            && let Some((direction, envelope)) = self.dead_letters.next_retry()
        {
            let id = envelope.id;
            if let Err(why) = self.begin_retry(direction, envelope) {
                self.dead_letters.record_failed_retry(id, why, self.wall_clock);
            }
        }
    }

    fn begin_retry(&mut self, direction: Direction, envelope: Arc<Envelope>) -> Result<(), String> {
        let message = &envelope.message;
        if direction == Direction::Out && FailedInput::decode(message).is_some() {
            self.republishing += 1;
            self.actions.push_back(Action::RerunRule(envelope.id, message.clone()));
            return Ok(());
        }
        let (topic, qos) = self.settings.translate(direction, message.topic()).ok_or(NO_MATCHING_TOPIC)?;
        if let (Direction::In, Queue::Open { terms, .. }) = (direction, self.queue) {
            let properties = self.marked_properties(message);
            inbox::encode(message, (&topic, &properties), Some(PacketId::MIN), &terms, self.now)?;
            let mut local = Message::new(&topic, &properties, message.payload());
            local.qos = message.qos; // without RETAIN, because a newer message may be retained by now
            self.republishing += 1;
            self.expected_echoes += usize::from(self.settings.translate(Direction::Out, &topic).is_some());
            self.actions.push_back(Action::Republish(envelope.id, local));
        } else {
            self.outbox.push(Entry::new(Origin::DeadLetter, envelope, topic.into(), qos));
        }
        Ok(())
    }

    pub fn republished(&mut self, id: u128, result: Result<(), String>) {
        self.counters.received += u64::from(result.is_ok());
        self.finish_retry(id, result);
    }

    /// Reports the result of [`Action::RerunRule`].
    pub fn finish_retry(&mut self, id: u128, result: Result<(), String>) {
        self.republishing = self.republishing.saturating_sub(1);
        match result {
            Ok(()) => self.dead_letters.remove(id, &mut self.actions),
            Err(why) => self.dead_letters.record_failed_retry(id, why, self.wall_clock),
        }
    }

    /// The dead letters after a sequence number, oldest first. `None` while the dead-letter queue is not open.
    pub fn letters(&self, after: u64) -> Option<impl Iterator<Item = (u64, &DeadLetter)>> {
        self.dead_letters.is_open.then(|| self.dead_letters.iter_after(after))
    }

    /// Sends a dead letter again. It leaves the dead-letter queue when it is accepted.
    pub fn retry_letter(&mut self, id: u128) {
        self.dead_letters.retry(id);
    }

    pub fn drop_letter(&mut self, id: u128) {
        self.dead_letters.remove(id, &mut self.actions);
    }

    /// Drops the dead letters for which `is_dropped` holds, given the message and its topic on this side. Returns their
    /// number, or `None` while the dead-letter queue is not open.
    pub fn drop_letters(&mut self, is_dropped: impl Fn(&Message, &str) -> bool) -> Option<u64> {
        let is_chosen = |letter: &&DeadLetter| {
            let message = &letter.envelope.message;
            let local_topic = match letter.direction {
                Direction::In => self.settings.translate(Direction::In, message.topic()).map(|(topic, _)| topic),
                Direction::Out => FailedInput::decode(message).map(|input| input.topic.to_owned()),
            };
            is_dropped(message, local_topic.as_deref().unwrap_or(message.topic()))
        };
        let ids: Vec<u128> = self.letters(0)?.map(|(_, it)| it).filter(is_chosen).map(|it| it.envelope.id).collect();
        ids.iter().for_each(|id| self.drop_letter(*id));
        Some(ids.len() as u64)
    }

    /// Moves the first waiting message to the dead-letter queue, as soon as the target is reachable.
    ///
    /// # Errors
    /// No message blocks the bridge, or the dead-letter queue is full.
    pub fn skip(&mut self, waiting: u64) -> Result<(), &'static str> {
        if self.is_connected() && self.outbox.last_failure.is_none() {
            Err("it is up, so no message blocks it")
        } else if waiting == 0 {
            Err("no message waits for it")
        } else if self.dead_letters.is_full {
            Err("its dead-letter queue is full")
        } else {
            self.outbox.skip_requested = true;
            Ok(())
        }
    }
}
