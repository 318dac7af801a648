//! The *source* of a will, a delayed message or a last event is the copy from which a crash would repeat it. It is a row, the
//! record of a session, or the copy on a holder.

use std::collections::BTreeMap;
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

#[derive(Clone, Copy)]
pub(crate) struct Progress {
    /// `first_unwritten_will` covers the messages that were refused before this time.
    pub(crate) checked_at: Instant,
    /// See [`store::Store::first_unwritten_will`]. Unless it is 0, all other kinds of messages are written.
    pub(crate) first_unwritten_will: u64,
    /// Peers have the messages that were refused before this time.
    pub(crate) copied_until: Option<Instant>,
}

#[derive(Default)]
pub(crate) struct Sources {
    /// The sessions whose stored record still has this will.
    pub(crate) records: BTreeMap<MessageId, SessionHandle>,
    pub(crate) wills: BTreeMap<MessageId, PublishedWill>,
    /// The rows of the wills whose epoch another client has too.
    pub(crate) renamed_rows: BTreeMap<MessageId, MessageId>,
    /// By the epoch of a will or 0, and the order of arrival. The deletion of each will frees the space for the next.
    waiting: BTreeMap<(u64, u64), (Instant, Source)>,
    /// For those that a copy releases too: the order of arrival, and the epoch.
    until_copied: BTreeMap<u64, u64>,
    arrivals: u64,
}

impl Sources {
    /// `None` if no source waits.
    pub(crate) fn lowest_epoch(&self) -> Option<u64> {
        self.waiting.first_key_value().map(|((epoch, _), _)| *epoch)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.waiting.len() >= MAX_WAITING
    }

    pub(crate) fn push(&mut self, source: Source, until: KeepUntil, refused_at: Instant) {
        let epoch = if let Source::Will(id) = source { id.sequence } else { 0 };
        self.arrivals += 1;
        self.waiting.insert((epoch, self.arrivals), (refused_at, source));
        if matches!(until, KeepUntil::WrittenOrCopied) {
            self.until_copied.insert(self.arrivals, epoch);
        }
    }

    pub(crate) fn pop_safe(&mut self, progress: Progress) -> Option<Source> {
        let (epoch, arrival) = self.first_written(progress).or_else(|| self.first_copied(progress))?;
        self.until_copied.remove(&arrival);
        self.waiting.remove(&(epoch, arrival)).map(|(_, source)| source)
    }

    fn first_written(&self, progress: Progress) -> Option<(u64, u64)> {
        let mut written = self.waiting.range(..(progress.first_unwritten_will, 0));
        written.next().filter(|(_, (refused_at, _))| *refused_at < progress.checked_at).map(|(key, _)| *key)
    }

    fn first_copied(&self, progress: Progress) -> Option<(u64, u64)> {
        let (&arrival, &epoch) = self.until_copied.first_key_value()?;
        let (refused_at, _) = self.waiting.get(&(epoch, arrival))?;
        (*refused_at < progress.copied_until?).then_some((epoch, arrival))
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
        let later = refused_at + Duration::from_secs(1);
        for (sequence, until) in [(7, KeepUntil::Written), (5, KeepUntil::Written), (9, KeepUntil::WrittenOrCopied)] {
            sources.push(Source::Will(MessageId { sequence, ..MessageId::default() }), until, refused_at);
        }
        let mut pop = |checked_at, first_unwritten_will, copied_until| {
            let safe = sources.pop_safe(Progress { checked_at, first_unwritten_will, copied_until });
            if let Some(Source::Will(id)) = safe { Some(id.sequence) } else { None }
        };
        assert_eq!(pop(refused_at, u64::MAX, Some(refused_at)), None);
        assert_eq!([pop(later, 0, Some(later)), pop(later, 0, Some(later))], [Some(9), None]);
        assert_eq!([pop(later, 7, None), pop(later, 7, None)], [Some(5), None]);
        assert_eq!(sources.lowest_epoch(), Some(7));
    }
}
