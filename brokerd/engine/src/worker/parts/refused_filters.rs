//! The filters for which this worker's store refuses messages. All nodes know them, as rows of the index.

use std::sync::Arc;

use platform::hash::HashMap;

use crate::worker::sessions::table::SessionHandle;

/// Each row reaches all nodes. Messages for further filters are refused only when they arrive here.
const MAX_FILTERS: usize = 4_096;

#[derive(Default)]
pub(crate) struct RefusedFilters {
    /// For each row, a session that has the filter, and the serial of its subscription.
    rows: HashMap<Arc<str>, (SessionHandle, u32)>,
    has_timer: bool,
    /// Where the search for further filters continues.
    pub(crate) next_slot: u32,
}

impl RefusedFilters {
    pub(crate) fn contains(&self, row: &str) -> bool {
        self.rows.contains_key(row)
    }

    /// How many filters may be added before they have had a message. The other half is for those that have.
    pub(crate) fn capacity_ahead(&self) -> usize {
        (MAX_FILTERS / 2).saturating_sub(self.rows.len())
    }

    /// Returns whether the caller must start the timer for [`Self::take_ended`].
    pub(crate) fn begin_timer(&mut self) -> bool {
        !self.rows.is_empty() && !std::mem::replace(&mut self.has_timer, true)
    }

    /// Returns whether the row is new.
    pub(crate) fn add(&mut self, row: &Arc<str>, session: SessionHandle, serial: u32) -> bool {
        let is_new = self.rows.len() < MAX_FILTERS && !self.contains(row);
        if is_new {
            self.rows.insert(row.clone(), (session, serial));
        }
        is_new
    }

    /// Removes the rows whose subscriptions get messages again, and returns them in a repeatable order.
    pub(crate) fn take_ended(
        &mut self,
        is_refused: impl Fn(SessionHandle, u32) -> bool,
    ) -> Vec<(Arc<str>, SessionHandle)> {
        self.has_timer = false;
        let ended = self.rows.extract_if(|_, (session, serial)| !is_refused(*session, *serial));
        let mut rows: Vec<_> = ended.map(|(row, (session, _))| (row, session)).collect();
        rows.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        rows
    }
}
