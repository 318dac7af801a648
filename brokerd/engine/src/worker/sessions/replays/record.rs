//! The cursors in a session's record. They have the form of subscriptions, which earlier versions can read.
//! docs/contributing/decisions/0065-retained-cursors-are-part-of-the-session.md

use std::fmt::Write;

use mqtt::packet::SubscriptionOptions;
use mqtt::session::Granted;
use store::SessionRecord;

use super::{RetainedReplay, RetainedReplays};

/// Earlier versions add no subscription below `$full-queue/` to their index, so these get no route and no message.
const PREFIX: &str = "$full-queue/retained/";
/// Above the range of Subscription Identifiers, so no client can make such a subscription.
const CURSORS_ID: u32 = u32::MAX;
/// Archives accept only valid filters, which have at most 65,535 bytes.
const CHUNK_LEN: usize = 60_000;

impl RetainedReplays {
    /// About how many bytes [`Self::add_to`] adds.
    pub(crate) fn size_in_record(&self) -> usize {
        self.cursors().map(|(_, after)| PREFIX.len() + 2 * after.map_or(0, str::len)).sum()
    }

    pub(crate) fn add_to(&self, record: &mut SessionRecord) {
        let mut text = String::new();
        for (serial, after) in self.cursors() {
            // Writing to a string cannot fail.
            let _ = write!(text, "{serial}:");
            for byte in after.unwrap_or_default().bytes() {
                let _ = write!(text, "{byte:02x}");
            }
            text.push(',');
        }
        for (number, chunk) in text.as_bytes().chunks(CHUNK_LEN).enumerate() {
            // An earlier version must not give the same serial to another subscription.
            let Some(serials) = record.serials.checked_add(1) else { return };
            record.serials = serials;
            record.subscriptions.push(Granted {
                filter: format!("{PREFIX}{number}/{}", String::from_utf8_lossy(chunk)).into(),
                options: SubscriptionOptions::default(),
                id: CURSORS_ID,
                serial: record.first_serial.wrapping_add(serials),
            });
        }
    }

    /// Leaves only the real subscriptions in the record. A replay with an unreadable cursor starts over.
    pub(crate) fn take_from(record: &mut SessionRecord) -> Self {
        let is_chunk = |granted: &mut Granted| granted.id == CURSORS_ID && granted.filter.starts_with(PREFIX);
        let mut text = String::new();
        for granted in record.subscriptions.extract_if(.., is_chunk) {
            text.extend(granted.filter.rsplit('/').next());
        }
        let mut replays = Self::default();
        for (serial, after) in text.split(',').filter_map(|cursor| cursor.split_once(':')) {
            if let Ok(serial) = serial.parse() {
                replays.0.get_or_insert_default().running.insert(serial, RetainedReplay::after(decode_topic(after)));
            }
        }
        replays
    }
}

fn decode_topic(hex: &str) -> Option<String> {
    let byte_at = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    let bytes = (0..hex.len()).step_by(2).map(byte_at).collect::<Option<_>>()?;
    String::from_utf8(bytes).ok().filter(|topic| !topic.is_empty())
}

#[cfg(test)]
mod tests {
    use brokerd_base::router::is_full_queue_filter;

    use super::*;

    fn record_with(filter: &str, id: u32) -> SessionRecord {
        let options = SubscriptionOptions::default();
        SessionRecord {
            client_id: "c".into(),
            version: mqtt::Version::V5,
            expiry: 60,
            detached_at: None,
            principal: None,
            ip: None,
            subscriptions: vec![Granted { filter: filter.into(), options, id, serial: 1 }],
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
        let mut record = record_with("$full-queue/retained/0/1:6é,x:61,2:ff,3", CURSORS_ID);
        assert!(RetainedReplays::take_from(&mut record).cursors().eq([(1, None), (2, None)]));
    }
}
