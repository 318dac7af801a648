//! Counts the messages that a session drops, and lists them if the caller asks for that.

use super::entry::Entry;
use super::{Delivery, Outputs};
use crate::Qos;
use crate::message::SharedMessage;

/// Why a session has dropped a message. [`super::Tally`] has a count for each reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// The queue was full.
    QueueFull,
    /// The message has QoS 0, and the client was offline or slow.
    Qos0,
    /// The message exceeds the client's Maximum Packet Size.
    TooLarge,
    /// The message has expired.
    Expired,
    /// The topic has a control character.
    ControlCharacter,
}

impl DropReason {
    /// The last part of the name of its metric.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::QueueFull => "queue_full",
            Self::Qos0 => "qos0_msg",
            Self::TooLarge => "too_large",
            Self::Expired => "expired",
            Self::ControlCharacter => "control_character",
        }
    }
}

/// A message that the client will not get.
#[derive(Clone, Debug)]
pub struct Dropped {
    /// Why it was dropped.
    pub reason: DropReason,
    /// The QoS of the delivery.
    pub qos: Qos,
    /// `None` if only the store has it.
    pub message: Option<SharedMessage>,
    /// The newer message that has taken its place in a full queue.
    pub displaced_by: Option<SharedMessage>,
}

impl Outputs {
    /// Sets whether steps list the messages that they drop. A step that lists one also sets [`Self::fills`].
    pub fn list_drops(&mut self, is_wanted: bool) {
        self.drops = is_wanted.then(Vec::new);
    }

    /// Whether [`Self::take_drops`] has any.
    #[must_use]
    #[inline]
    pub fn has_drops(&self) -> bool {
        self.drops.as_ref().is_some_and(|drops| !drops.is_empty())
    }

    /// Takes the listed messages. Call this after each step, because they do not name their session.
    pub fn take_drops(&mut self) -> Vec<Dropped> {
        self.drops.as_mut().map(std::mem::take).unwrap_or_default()
    }

    #[inline]
    pub(super) fn drop_delivery(&mut self, reason: DropReason, delivery: &Delivery) {
        self.record_drop(reason, delivery.qos, Some(delivery), None);
    }

    pub(super) fn drop_entry(&mut self, reason: DropReason, entry: &Entry, displaced_by: Option<&Delivery>) {
        self.record_drop(reason, entry.qos, entry.body.as_ref(), displaced_by);
    }

    /// Not inlined, because its clones would make every delivery save more registers.
    #[cold]
    #[inline(never)]
    fn record_drop(&mut self, reason: DropReason, qos: Qos, body: Option<&Delivery>, newer: Option<&Delivery>) {
        *match reason {
            DropReason::QueueFull => &mut self.tally.queue_full,
            DropReason::Qos0 => &mut self.tally.qos0_away,
            DropReason::TooLarge => &mut self.tally.too_large,
            DropReason::Expired => &mut self.tally.expired,
            DropReason::ControlCharacter => &mut self.tally.control_character,
        } += 1;
        self.drop_count += 1;
        let message = body.map(|it| it.message.clone());
        let displaced_by = newer.filter(|_| body.is_none()).map(|it| it.message.clone());
        self.last_drop = Some(Dropped { reason, qos, message, displaced_by });
        if self.drops.is_some() {
            self.list_drop(reason, qos, body, newer);
        }
    }

    #[cold]
    #[inline(never)]
    fn list_drop(&mut self, reason: DropReason, qos: Qos, body: Option<&Delivery>, newer: Option<&Delivery>) {
        if let Some(drops) = &mut self.drops {
            let [message, displaced_by] = [body, newer].map(|it| it.map(|delivery| delivery.message.clone()));
            drops.push(Dropped { reason, qos, message, displaced_by });
            self.fills = true;
        }
    }
}
