//! Which of the users with one name owns a session. See `Policy::user_stamp`.

use store::SessionRecord;

use crate::worker::sessions::record_lists::USER_STAMP;

pub(crate) fn add_to(record: &mut SessionRecord, stamp: Option<u64>) {
    if let Some(stamp) = stamp {
        USER_STAMP.add_to(record, [((stamp >> 32) as u32, ""), (stamp as u32, "")].into_iter());
    }
}

pub(crate) fn take_from(record: &mut SessionRecord) -> Option<u64> {
    let halves = USER_STAMP.read(record);
    USER_STAMP.remove_from(record);
    let [(upper, _), (lower, _)] = halves[..] else { return None };
    Some(u64::from(upper) << 32 | u64::from(lower))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::sessions::record_lists::tests::record;

    #[test]
    fn the_format_does_not_change() {
        let mut record = record();
        assert_eq!(take_from(&mut record), None);
        add_to(&mut record, Some(7 << 32 | 9));
        assert_eq!(&*record.subscriptions[0].filter, "$full-queue/user/0/7:,9:,");
        assert_eq!(take_from(&mut record), Some(7 << 32 | 9));
        assert_eq!(record.subscriptions, []);
    }
}
