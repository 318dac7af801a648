//! The groups that sessions have left while they had jobs. A job names only the serial of its subscription, so it could
//! not return to its group without this table. The record of a session has its part of the table.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::session::Granted;
use store::SessionRecord;

use crate::worker::sessions::record_lists::FORMER_GROUPS;
use crate::worker::sessions::table::SessionHandle;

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

/// Sessions are identified by slot, so that those that have moved cannot pile up. A session has at most one membership
/// here for each of its jobs.
#[derive(Default)]
pub(crate) struct FormerGroups(BTreeMap<u32, (SessionHandle, Vec<Membership>)>);

impl FormerGroups {
    pub(crate) fn of(&self, session: SessionHandle) -> &[Membership] {
        match self.0.get(&session.slot) {
            Some((owner, groups)) if *owner == session => groups,
            _ => &[],
        }
    }

    pub(crate) fn set(&mut self, session: SessionHandle, groups: Vec<Membership>) {
        if groups.is_empty() {
            self.0.remove(&session.slot);
        } else {
            self.0.insert(session.slot, (session, groups));
        }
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

    #[test]
    fn the_format_does_not_change() {
        let mut record = SessionRecord {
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
        };
        let groups = [Membership { group: "$share/g/#".into(), serial: 2 }];
        add_to(&mut record, &groups);
        let added = &record.subscriptions[0];
        assert_eq!(&*added.filter, "$full-queue/groups/0/2:2473686172652f672f23,");
        assert_eq!((added.id, added.serial), (u32::MAX, 3));
        assert_eq!(take_from(&mut record), groups);
        assert_eq!(record.subscriptions, []);
    }
}
