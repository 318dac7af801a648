//! The part of a [`SessionHistory`] that its record keeps: the times, the last disconnect, and the dropped messages.

use store::SessionRecord;

use crate::worker::sessions::drops::Drops;
use crate::worker::sessions::end_cause::EndCause;
use crate::worker::sessions::history::SessionHistory;
use crate::worker::sessions::record_lists::{DROPS, TIMES};

/// An earlier version keeps the list while its client connects again. The record's own time of the disconnect then differs by
/// more than the clocks of two nodes.
const MAX_SKEW_SECS: u32 = 60;

/// Times are in milliseconds since 1970, or 0 if they are unknown.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredHistory {
    pub(super) created_at: u64,
    pub(super) connected_at: u64,
    pub(super) disconnected_at: u64,
    pub(super) cause: Option<EndCause>,
    pub(super) drops: Option<Box<Drops>>,
}

const fn seconds(millis: u64) -> u32 {
    (millis / 1000) as u32
}

/// Later times are differences, which have fewer digits.
pub(crate) fn add_to(record: &mut SessionRecord, history: &SessionHistory, is_connected: bool) {
    let (created_at, connected_at) = (history.created_at(), history.connected_at(is_connected));
    if created_at > 0 || connected_at > 0 {
        // The record's own time comes from another clock, and differs by a few milliseconds.
        let exact = |at: u64| Some(history.last_change_at()).filter(|it| !is_connected && it.abs_diff(at) < 1000);
        let disconnected_at = record.detached_at.map(|at| exact(at).unwrap_or(at));
        let numbers = [
            seconds(created_at),
            seconds(connected_at).wrapping_sub(seconds(created_at)),
            (disconnected_at.unwrap_or(0) % 1000 * 1_000_000 + created_at % 1000 * 1000 + connected_at % 1000) as u32,
            history.end_cause().map_or(0, |cause| cause as u32),
            disconnected_at.map_or(0, |at| seconds(at).wrapping_sub(seconds(connected_at))),
        ];
        TIMES.add_to(record, numbers.into_iter().map(|number| (number, "")));
    }
    if let Some(drops) = history.drops() {
        let counts = drops.counts.iter().map(|count| (u32::try_from(*count).unwrap_or(u32::MAX), ""));
        let last = [(seconds(drops.last_at), &*drops.last_topic), (drops.is_topic_of_newer.into(), "")];
        DROPS.add_to(record, last.into_iter().chain(counts));
    }
}

impl StoredHistory {
    pub(crate) fn take_from(record: &mut SessionRecord) -> Self {
        let mut history = Self { drops: read_drops(record), ..Self::default() };
        if let [(created, _), (later, _), (millis, _), (cause, _), (lasted, _), ..] = TIMES.read(record)[..] {
            let connected = created.wrapping_add(later);
            history.created_at = u64::from(created) * 1000 + u64::from(millis / 1000 % 1000);
            let is_current = |at: u64| seconds(at).abs_diff(connected.wrapping_add(lasted)) <= MAX_SKEW_SECS;
            if record.detached_at.map_or(cause == 0, is_current) {
                history.connected_at = u64::from(connected) * 1000 + u64::from(millis % 1000);
                history.cause = EndCause::from_number(cause);
                let at = u64::from(connected.wrapping_add(lasted)) * 1000 + u64::from(millis / 1_000_000);
                history.disconnected_at = record.detached_at.map_or(0, |_| at);
            }
        }
        if record.detached_at.is_none() {
            history.cause = Some(EndCause::NodeFailed);
        }
        TIMES.remove_from(record);
        DROPS.remove_from(record);
        history
    }
}

fn read_drops(record: &SessionRecord) -> Option<Box<Drops>> {
    let mut items = DROPS.read(record).into_iter();
    let (at, topic) = items.next()?;
    let mut drops = Drops { last_at: u64::from(at) * 1000, last_topic: topic.unwrap_or_default(), ..Drops::default() };
    drops.is_topic_of_newer = items.next()?.0 == 1;
    drops.counts.iter_mut().zip(items).for_each(|(count, (stored, _))| *count = stored.into());
    Some(Box::new(drops))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::sessions::drops::DropCause;
    use crate::worker::sessions::record_lists::tests::record;

    const CREATED_AT: u64 = 1_800_000_000_123;

    fn stored() -> StoredHistory {
        let mut drops = Drops::default();
        drops.add(DropCause::Expired, 3, Some("a"), 1_800_000_050_000);
        let (cause, drops) = (Some(EndCause::KeepAliveTimeout), Some(Box::new(drops)));
        let (connected_at, disconnected_at) = (CREATED_AT + 7333, CREATED_AT + 47_002);
        StoredHistory { created_at: CREATED_AT, connected_at, disconnected_at, cause, drops }
    }

    fn offline_record() -> SessionRecord {
        let mut record = SessionRecord { detached_at: Some(CREATED_AT + 47_000), ..record() };
        add_to(&mut record, &SessionHistory::restore(stored(), 0), false);
        record
    }

    #[test]
    fn the_format_does_not_change() {
        let mut record = offline_record();
        let filters: Vec<&str> = record.subscriptions.iter().map(|it| &*it.filter).collect();
        let times = "$full-queue/times/0/1800000000:,7:,125123456:,9:,40:,";
        assert_eq!(filters, [times, "$full-queue/drops/0/1800000050:61,0:,0:,0:,0:,3:,0:,0:,0:,"]);
        assert_eq!(StoredHistory::take_from(&mut record), stored());
        assert_eq!(record.subscriptions, []);
    }

    #[test]
    fn record_of_an_earlier_version_has_no_times() {
        let mut record = SessionRecord { detached_at: Some(CREATED_AT), ..record() };
        assert_eq!(StoredHistory::take_from(&mut record), StoredHistory::default());
    }

    #[test]
    fn connection_to_an_earlier_version_outdates_the_times() {
        let mut record = SessionRecord { detached_at: Some(CREATED_AT + 3_600_000), ..offline_record() };
        assert_eq!(
            StoredHistory::take_from(&mut record),
            StoredHistory { connected_at: 0, disconnected_at: 0, cause: None, ..stored() }
        );
    }
}
