//! The *source* of a will, a delayed message or a last event is the copy from which a crash would repeat it. It is a row, the
//! record of a session, or the copy on a holder.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use brokerd_base::router::OnDelivered;
use mqtt::MessageId;
use tokio::time::Instant;

use crate::worker::sessions::table::SessionHandle;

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

/// How long a source stays after the disk has refused its message.
#[derive(Clone, Copy)]
pub(crate) enum KeepUntil {
    Written,
    WrittenOrCopied,
}

pub(crate) struct PublishedWill {
    /// `None` once the will is withdrawn from its holder.
    pub(crate) client_id: Option<Arc<str>>,
    /// The row that it had while it waited for a permission.
    pub(crate) pending_row: Option<MessageId>,
}

/// All messages that were refused before these times are safe.
#[derive(Clone, Copy)]
pub(crate) struct Progress {
    pub(crate) written: Option<Instant>,
    pub(crate) copied: Option<Instant>,
}

#[derive(Default)]
pub(crate) struct Sources {
    /// The sessions whose stored record still has this will.
    pub(crate) records: BTreeMap<MessageId, SessionHandle>,
    pub(crate) wills: BTreeMap<MessageId, PublishedWill>,
    until_written: VecDeque<(Instant, Source)>,
    until_copied: VecDeque<(Instant, Source)>,
}

impl Sources {
    pub(crate) fn has_waiting(&self) -> bool {
        !self.until_written.is_empty() || !self.until_copied.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.until_written.len() + self.until_copied.len() >= MAX_WAITING
    }

    pub(crate) fn push(&mut self, source: Source, until: KeepUntil, refused_at: Instant) {
        match until {
            KeepUntil::Written => self.until_written.push_back((refused_at, source)),
            KeepUntil::WrittenOrCopied => self.until_copied.push_back((refused_at, source)),
        }
    }

    pub(crate) fn pop_safe(&mut self, Progress { written, copied }: Progress) -> Option<Source> {
        let first = self.until_written.pop_front_if(|(at, _)| Some(*at) < written);
        let first = first.or_else(|| self.until_copied.pop_front_if(|(at, _)| Some(*at) < written.max(copied)));
        first.map(|(_, source)| source)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_later_progress_of_the_right_kind_releases_a_source() {
        let mut sources = Sources::default();
        let refused_at = Instant::now();
        let later = Some(refused_at + Duration::from_secs(1));
        sources.push(Source::Will(MessageId::default()), KeepUntil::Written, refused_at);
        sources.push(Source::OutboxRow(MessageId::default()), KeepUntil::WrittenOrCopied, refused_at);
        assert!(sources.pop_safe(Progress { written: Some(refused_at), copied: Some(refused_at) }).is_none());
        let copied = Progress { written: None, copied: later };
        assert!(matches!(sources.pop_safe(copied), Some(Source::OutboxRow(_))));
        assert!(sources.pop_safe(copied).is_none());
        assert!(matches!(sources.pop_safe(Progress { written: later, copied: None }), Some(Source::Will(_))));
        assert!(!sources.has_waiting());
    }
}
