//! The cursors in a session's record.

use store::SessionRecord;

use super::{RetainedReplay, RetainedReplays};
use crate::worker::sessions::record_lists::RETAINED_CURSORS;

impl RetainedReplays {
    /// About how many bytes [`Self::add_to`] adds.
    pub(crate) fn size_in_record(&self) -> usize {
        self.cursors().map(|(_, after)| RETAINED_CURSORS.size_of(after.unwrap_or_default())).sum()
    }

    pub(crate) fn add_to(&self, record: &mut SessionRecord) {
        RETAINED_CURSORS.add_to(record, self.cursors().map(|(serial, after)| (serial, after.unwrap_or_default())));
    }

    /// Removes the cursors from the record. A replay with an unreadable cursor starts over.
    pub(crate) fn take_from(record: &mut SessionRecord) -> Self {
        let mut replays = Self::default();
        for (serial, after) in RETAINED_CURSORS.read(record) {
            replays.0.get_or_insert_default().running.insert(serial, RetainedReplay::after(after));
        }
        RETAINED_CURSORS.remove_from(record);
        replays
    }
}

#[cfg(test)]
mod tests {
    use brokerd_base::router::is_full_queue_filter;
    use mqtt::packet::SubscriptionOptions;
    use mqtt::session::Granted;

    use super::*;
    use crate::worker::sessions::record_lists::LIST_ID;

    fn record_with(filter: &str, id: u32) -> SessionRecord {
        let options = SubscriptionOptions::default();
        SessionRecord {
            client_id: "c".into(),
            version: mqtt::Version::V5,
            expiry: 60,
            detached_at: None,
            principal: None,
            ip: None,
            subscriptions: vec![Granted { filter: filter.into(), options, id, serial: 1, is_suspended: false }],
            will: None,
            next_seq: 1,
            first_serial: 0,
            serials: 2,
        }
    }

    fn running_after(topic: &str) -> RetainedReplays {
        let mut replays = RetainedReplays::default();
        replays.start(1, true);
        replays.advance(1, Some(RetainedReplay::after(Some(topic.to_owned()))));
        replays
    }

    #[test]
    fn the_format_does_not_change() {
        let mut record = record_with("#", 0);
        let mut replays = running_after("a/b");
        replays.request(2);
        replays.add_to(&mut record);
        let added = &record.subscriptions[1];
        assert_eq!(&*added.filter, "$full-queue/retained/0/2:,1:612f62,");
        assert_eq!((added.id, added.serial, record.serials), (u32::MAX, 3, 3));
    }

    #[test]
    fn the_longest_topic_gives_valid_filters_without_routes() {
        let topic = "é/:,".repeat(65_535 / 5);
        let mut record = record_with("#", 0);
        running_after(&topic).add_to(&mut record);
        for added in &record.subscriptions[1..] {
            assert!(mqtt::topic::valid_filter(&added.filter) && is_full_queue_filter(&added.filter));
        }
        assert!(RetainedReplays::take_from(&mut record).cursors().eq([(1, Some(&*topic))]));
        assert_eq!(record.subscriptions, record_with("#", 0).subscriptions);
    }

    #[test]
    fn a_replay_that_waits_for_its_suback_starts_over() {
        let mut record = record_with("#", 0);
        let mut replays = running_after("a");
        replays.request(1);
        replays.add_to(&mut record);
        assert!(RetainedReplays::take_from(&mut record).cursors().eq([(1, None)]));
    }

    #[test]
    fn a_subscription_of_a_client_is_no_cursor() {
        let mut record = record_with("$full-queue/retained/0/1:,", 268_435_455);
        assert!(RetainedReplays::take_from(&mut record).is_empty());
        assert_eq!(record.subscriptions.len(), 1);
    }

    #[test]
    fn an_unreadable_cursor_starts_over() {
        let mut record = record_with("$full-queue/retained/0/1:6é,x:61,2:ff,3", LIST_ID);
        assert!(RetainedReplays::take_from(&mut record).cursors().eq([(1, None), (2, None)]));
    }
}
