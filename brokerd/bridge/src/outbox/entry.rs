//! One outgoing message, from its arrival until its source may delete it.

use std::sync::Arc;

use mqtt::{PacketId, Qos};

use crate::Envelope;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A message that waited with QoS 0 has no identifier.
    Queue(Option<PacketId>),
    /// A copy of the queued message with this sequence number. Postponed messages fill the window before it.
    Ahead(u64),
    /// A copy of a message behind the window. It gets one attempt.
    LookAhead { is_first_of_topic: bool },
    /// A dead letter that an operator retries. The first refusal ends the retry.
    DeadLetter,
    /// A retained message that makes both sides equal again. It releases the queued message that made them differ.
    Repair(Option<PacketId>),
}

impl Origin {
    /// Whether the message leaves the queue when its entry ends.
    pub(super) const fn is_queued(self) -> bool {
        matches!(self, Self::Queue(_) | Self::Ahead(_))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Waiting,
    /// The target takes no message of its tenant for now.
    Postponed,
    Sent,
    /// Stays while an earlier message of its topic may still be accepted, because it must then be sent again.
    Accepted,
    /// Waits for the dead-letter queue.
    Rejected,
    Storing,
    Done,
}

/// The steps towards a rejection. Times are ticks of the outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RejectionEvidence {
    None,
    Refused {
        at: u64,
    },
    /// The target has accepted a later message since. The next refusal rejects this one.
    Overtaken,
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(super) number: u64,
    pub(super) origin: Origin,
    pub(super) envelope: Arc<Envelope>,
    pub(super) topic: Arc<str>,
    pub(super) qos: Qos,
    pub(super) topic_key: u64,
    pub(super) tenant_key: u64,
    pub(super) stage: Stage,
    pub(super) evidence: RejectionEvidence,
    /// Ambiguous failures while it was the only message in flight.
    pub(super) strikes: u8,
    /// The ticks of its last attempt and of its acceptance, or 0.
    pub(super) sent_tick: u64,
    pub(super) accepted_tick: u64,
    /// Whether an earlier message of its topic has passed it in flight.
    pub(super) is_stale: bool,
    pub(super) reject_reason: String,
}

impl Entry {
    pub(crate) fn new(origin: Origin, envelope: Arc<Envelope>, topic: Arc<str>, qos: Qos) -> Self {
        Self {
            number: 0,
            origin,
            topic_key: envelope.topic_key(),
            tenant_key: crate::envelope::tenant_key(&envelope.message),
            envelope,
            topic,
            qos: qos.min(Qos::AtLeastOnce),
            stage: Stage::Waiting,
            evidence: RejectionEvidence::None,
            strikes: 0,
            sent_tick: 0,
            accepted_tick: 0,
            is_stale: false,
            reject_reason: String::new(),
        }
    }

    /// For a message that cannot be sent at all.
    pub(crate) fn rejected(self, reject_reason: &str) -> Self {
        Self { stage: Stage::Rejected, reject_reason: reject_reason.to_owned(), ..self }
    }

    pub(super) fn is_waiting_unrefused(&self) -> bool {
        self.stage == Stage::Waiting && self.evidence == RejectionEvidence::None
    }

    pub(super) fn is_refused(&self) -> bool {
        self.stage == Stage::Waiting && matches!(self.evidence, RejectionEvidence::Refused { .. })
    }
}

/// Why a message has left the outbox.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Delivered,
    Expired,
    /// The dead-letter queue has stored it.
    DeadLettered,
    /// A retry or a repair has failed, for this reason.
    Failed(String),
}
