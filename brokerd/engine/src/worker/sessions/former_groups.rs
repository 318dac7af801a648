//! The groups that sessions have left while they had jobs. A job names only the serial of its subscription, so it could
//! not return to its group without this list. The record of a session has it too.

use std::sync::Arc;

use mqtt::session::Granted;
use store::SessionRecord;

use crate::worker::sessions::record_lists::FORMER_GROUPS;

/// A current or former shared subscription of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) group: Arc<str>,
    pub(crate) serial: u32,
}

impl From<&Granted> for Membership {
    fn from(granted: &Granted) -> Self {
        Self { group: granted.filter.clone(), serial: granted.serial }
    }
}

pub(crate) fn add_to(record: &mut SessionRecord, groups: &[Membership]) {
    FORMER_GROUPS.add_to(record, groups.iter().map(|it| (it.serial, &*it.group)));
}

pub(crate) fn take_from(record: &mut SessionRecord) -> Vec<Membership> {
    let groups = read(record).collect();
    FORMER_GROUPS.remove_from(record);
    groups
}

/// The current and former groups of a stored session.
pub(crate) fn all_memberships(record: &SessionRecord) -> Vec<Membership> {
    let current = record.subscriptions.iter().filter(|granted| granted.is_shared());
    current.map(Membership::from).chain(read(record)).collect()
}

fn read(record: &SessionRecord) -> impl Iterator<Item = Membership> + use<> {
    let items = FORMER_GROUPS.read(record).into_iter();
    items.filter_map(|(serial, group)| Some(Membership { group: group?.into(), serial }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::sessions::record_lists::tests::record;

    #[test]
    fn the_format_does_not_change() {
        let mut record = record();
        let groups = [Membership { group: "$share/g/#".into(), serial: 2 }];
        add_to(&mut record, &groups);
        let added = &record.subscriptions[0];
        assert_eq!(&*added.filter, "$full-queue/groups/0/2:2473686172652f672f23,");
        assert_eq!((added.id, added.serial), (u32::MAX, 3));
        assert_eq!(take_from(&mut record), groups);
        assert_eq!(record.subscriptions, []);
    }
}
