//! The QoS 2 jobs of an offline member that no socket has taken. The store has them as sent, so the record of the
//! session lists their packet identifiers.

use mqtt::PacketId;
use store::{SessionRecord, Waiting};

use crate::worker::sessions::record_lists::UNSENT_JOBS;

/// The record of a connected client lists nothing. It is committed before the jobs are written to the new connection.
pub(crate) fn add_to(record: &mut SessionRecord, ids: &[PacketId]) {
    if record.detached_at.is_some() {
        UNSENT_JOBS.add_ids_to(record, ids.iter().copied());
    }
}

pub(crate) fn take_from(record: &mut SessionRecord) -> Vec<PacketId> {
    UNSENT_JOBS.take_ids_from(record)
}

/// The unsent jobs of a stored session. A placeholder has only jobs that may move, so it needs no list.
pub(crate) fn of_stored(record: &SessionRecord, queue: &[Waiting]) -> Vec<PacketId> {
    if record.is_placeholder() {
        return queue.iter().filter_map(|waiting| waiting.packet_id).collect();
    }
    UNSENT_JOBS.read_ids(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::sessions::record_lists::tests::record;

    #[test]
    fn the_format_does_not_change() {
        let ids: Vec<_> = [7, 65_535].into_iter().filter_map(PacketId::new).collect();
        let mut record = SessionRecord { detached_at: Some(1), ..record() };
        add_to(&mut record, &ids);
        assert_eq!(&*record.subscriptions[0].filter, "$full-queue/unsent/0/7:,65535:,");
        assert_eq!(take_from(&mut record), ids);
        assert_eq!(record.subscriptions, []);
    }

    #[test]
    fn connected_client_may_have_all_its_jobs() {
        let mut record = record();
        add_to(&mut record, &[PacketId::MIN]);
        assert_eq!(record.subscriptions, []);
    }
}
