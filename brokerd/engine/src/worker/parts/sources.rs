//! The *source* of a will, a delayed message or a last event is the copy from which a crash would repeat it. It is a row, or the
//! copy on a holder.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use brokerd_base::router::OnDelivered;
use mqtt::MessageId;
use store::Delayed;
use tokio::time::Instant;

/// More than the connections of a worker. Only clients that come and go for a long time reach it.
const MAX_WAITING: usize = 1 << 20;

pub(crate) enum Source {
    Will(MessageId),
    Delayed {
        id: MessageId,
        size: usize,
    },
    OutboxRow(MessageId),
    /// Dropping this withdraws the event from its holder.
    LastEvent(Arc<OnDelivered>),
}

#[derive(Default)]
pub(crate) struct Sources {
    /// The published wills that some receivers may lack. Each has its client id until it is withdrawn from its holder.
    pub(crate) wills: BTreeMap<MessageId, Option<Arc<str>>>,
    /// With a database: the due wills of clean sessions, which a stop during an outage saves in a file.
    pub(crate) clean_wills: BTreeMap<MessageId, Delayed>,
    /// The rows that do not have the usual id: another node has written them, or another client has the same epoch.
    pub(crate) renamed_rows: BTreeMap<MessageId, MessageId>,
    /// Those whose messages a failed store has only in its queue, with the time of the refusal.
    waiting: VecDeque<(Instant, Source)>,
}

impl Sources {
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.waiting.len() >= MAX_WAITING
    }

    pub(crate) fn push(&mut self, source: Source, refused_at: Instant) {
        self.waiting.push_back((refused_at, source));
    }

    /// The store has all that it has refused before `flushed_at`.
    pub(crate) fn pop_written(&mut self, flushed_at: Instant) -> Option<Source> {
        self.waiting.pop_front_if(|(refused_at, _)| *refused_at < flushed_at).map(|(_, source)| source)
    }
}
