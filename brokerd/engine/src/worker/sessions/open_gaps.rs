//! The gaps of a session that waits for the partition log of a node. Its record lists them, because that node may return
//! only after this one has restarted.

use mqtt::MessageId;
use store::SessionRecord;

use crate::worker::sessions::record_lists::OPEN_GAPS;

/// `marks` are the watermarks, gap markers and single ids that also move with a session.
pub(crate) fn add_to(record: &mut SessionRecord, marks: impl Iterator<Item = MessageId>) {
    let items: Vec<_> = marks.map(|id| (u32::from(id.worker), format!("{}/{}", id.origin, id.sequence))).collect();
    OPEN_GAPS.add_to(record, items.iter().map(|(worker, text)| (*worker, text.as_str())));
}

pub(crate) fn take_from(record: &mut SessionRecord) -> Vec<MessageId> {
    let parse = |(worker, text): (u32, Option<String>)| {
        let (origin, sequence) = text.as_deref()?.split_once('/')?;
        Some(MessageId {
            origin: origin.parse().ok()?,
            worker: worker.try_into().ok()?,
            sequence: sequence.parse().ok()?,
        })
    };
    let marks = OPEN_GAPS.read(record).into_iter().filter_map(parse).collect();
    OPEN_GAPS.remove_from(record);
    marks
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::sessions::record_lists::tests::record;

    #[test]
    fn the_format_does_not_change() {
        let marks =
            [MessageId { origin: 12, worker: 3, sequence: 4 }, MessageId { origin: 5, worker: 65_535, sequence: 0 }];
        let mut record = record();
        add_to(&mut record, marks.into_iter());
        assert_eq!(&*record.subscriptions[0].filter, "$full-queue/gaps/0/3:31322f34,65535:352f30,");
        assert_eq!(take_from(&mut record), marks);
        assert_eq!(record.subscriptions, []);
    }
}
