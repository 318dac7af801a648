//! Lists that few sessions have. They stand beside the table of sessions, so that the other sessions stay small.

use std::collections::BTreeMap;

use crate::worker::sessions::table::{SessionHandle, Slot};

/// Sessions are identified by slot, so that those that have moved cannot pile up.
pub(crate) struct SideLists<T>(BTreeMap<Slot, (SessionHandle, Vec<T>)>);

impl<T> Default for SideLists<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> SideLists<T> {
    pub(crate) fn of(&self, session: SessionHandle) -> &[T] {
        match self.0.get(&session.slot) {
            Some((owner, list)) if *owner == session => list,
            _ => &[],
        }
    }

    pub(crate) fn set(&mut self, session: SessionHandle, list: Vec<T>) {
        if list.is_empty() {
            self.0.remove(&session.slot);
        } else {
            self.0.insert(session.slot, (session, list));
        }
    }
}
