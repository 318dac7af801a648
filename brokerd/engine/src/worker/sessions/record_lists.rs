//! Lists of serials and texts in a session's record. They have the form of subscriptions, which earlier versions can read.
//! docs/contributing/decisions/0065-retained-cursors-are-part-of-the-session.md

use std::fmt::Write;

use mqtt::PacketId;
use mqtt::packet::SubscriptionOptions;
use mqtt::session::Granted;
use store::SessionRecord;

/// Above the range of Subscription Identifiers, so no client can make such a subscription.
pub(super) const LIST_ID: u32 = u32::MAX;
/// Archives accept only valid filters, which have at most 65,535 bytes.
const CHUNK_LEN: usize = 60_000;

/// A list, named by the prefix of its filters. Earlier versions add no subscription below `$full-queue/` to their index,
/// so these get no route and no message.
#[derive(Clone, Copy)]
pub(super) struct RecordList(&'static str);

pub(super) const RETAINED_CURSORS: RecordList = RecordList("$full-queue/retained/");
pub(super) const FORMER_GROUPS: RecordList = RecordList("$full-queue/groups/");
pub(super) const SUSPENDED: RecordList = RecordList("$full-queue/suspended/");
pub(super) const UNSENT_JOBS: RecordList = RecordList("$full-queue/unsent/");
pub(super) const ARCHIVED_IDS: RecordList = RecordList("$full-queue/archived/");
pub(super) const DIGESTS: RecordList = RecordList("$full-queue/digests/");
pub(super) const OPEN_GAPS: RecordList = RecordList("$full-queue/gaps/");
pub(super) const USER_STAMP: RecordList = RecordList("$full-queue/user/");
pub(super) const TENANT: RecordList = RecordList("$full-queue/tenant/");
pub(super) const TIMES: RecordList = RecordList("$full-queue/times/");
pub(super) const DROPS: RecordList = RecordList("$full-queue/drops/");

impl RecordList {
    /// About how many bytes an item adds to a record.
    pub(super) const fn size_of(self, item: &str) -> usize {
        self.0.len() + 2 * item.len()
    }

    pub(super) fn add_to<'a>(self, record: &mut SessionRecord, items: impl Iterator<Item = (u32, &'a str)>) {
        let mut text = String::new();
        for (serial, item) in items {
            // Writing to a string cannot fail.
            let _ = write!(text, "{serial}:");
            for byte in item.bytes() {
                let _ = write!(text, "{byte:02x}");
            }
            text.push(',');
        }
        for (number, chunk) in text.as_bytes().chunks(CHUNK_LEN).enumerate() {
            // An earlier version must not give the same serial to another subscription.
            let Some(serials) = record.serials.checked_add(1) else { return };
            record.serials = serials;
            record.subscriptions.push(Granted {
                filter: format!("{}{number}/{}", self.0, String::from_utf8_lossy(chunk)).into(),
                options: SubscriptionOptions::default(),
                id: LIST_ID,
                serial: record.first_serial.wrapping_add(serials),
                is_suspended: false,
            });
        }
    }

    /// An empty or unreadable text is `None`.
    pub(super) fn read(self, record: &SessionRecord) -> Vec<(u32, Option<String>)> {
        let chunks = record.subscriptions.iter().filter(|granted| self.is_chunk(granted));
        let text: String = chunks.filter_map(|granted| granted.filter.rsplit('/').next()).collect();
        let items = text.split(',').filter_map(|item| item.split_once(':'));
        items.filter_map(|(serial, hex)| Some((serial.parse().ok()?, decode_text(hex)))).collect()
    }

    pub(super) fn add_ids_to(self, record: &mut SessionRecord, ids: impl Iterator<Item = PacketId>) {
        self.add_to(record, ids.map(|id| (u32::from(id.get()), "")));
    }

    pub(super) fn read_ids(self, record: &SessionRecord) -> Vec<PacketId> {
        let numbers = self.read(record).into_iter();
        numbers.filter_map(|(number, _)| PacketId::new(number.try_into().ok()?)).collect()
    }

    pub(super) fn take_ids_from(self, record: &mut SessionRecord) -> Vec<PacketId> {
        let ids = self.read_ids(record);
        self.remove_from(record);
        ids
    }

    pub(super) fn remove_from(self, record: &mut SessionRecord) {
        record.subscriptions.retain(|granted| !self.is_chunk(granted));
    }

    fn is_chunk(self, granted: &Granted) -> bool {
        granted.id == LIST_ID && granted.filter.starts_with(self.0)
    }
}

fn decode_text(hex: &str) -> Option<String> {
    let byte_at = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    let bytes = (0..hex.len()).step_by(2).map(byte_at).collect::<Option<_>>()?;
    String::from_utf8(bytes).ok().filter(|text| !text.is_empty())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn record() -> SessionRecord {
        SessionRecord {
            client_id: "c".into(),
            version: mqtt::Version::V5,
            expiry: 60,
            detached_at: None,
            principal: None,
            ip: None,
            subscriptions: Vec::new(),
            will: None,
            next_seq: 1,
            first_serial: 0,
            serials: 2,
        }
    }
}
