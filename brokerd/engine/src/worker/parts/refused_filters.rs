//! The filters for which this worker's store refuses messages. All nodes know them, as rows of the index.

use std::sync::Arc;

use brokerd_base::router::{ANY_FULL_STORE_FILTER, full_store_filter};
use mqtt::topic;
use platform::hash::HashMap;

use crate::worker::sessions::table::SessionHandle;

/// Each row reaches all nodes. Further filters share wider rows.
const MAX_EXACT_FILTERS: usize = 2_048;
const MAX_FILTERS: usize = 2 * MAX_EXACT_FILTERS;

#[derive(Default)]
pub(crate) struct RefusedFilters {
    /// For each row, a session that has the filter, and the serial of its subscription.
    rows: HashMap<Arc<str>, (SessionHandle, u32)>,
    /// Whether the row for a failed store is announced.
    pub(crate) has_failed: bool,
    has_timer: bool,
    /// Where the search for further filters continues.
    pub(crate) next_slot: u32,
}

impl RefusedFilters {
    pub(crate) fn contains(&self, row: &str) -> bool {
        self.rows.contains_key(row)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// How many more filters get a row of their own.
    pub(crate) fn exact_capacity(&self) -> usize {
        MAX_EXACT_FILTERS.saturating_sub(self.rows.len())
    }

    /// The narrowest row that fits: that of the filter, of its first level, or of all topics.
    pub(crate) fn row_for(&self, filter: &str, is_shared: bool) -> Arc<str> {
        let fits = |row: &str, limit| self.contains(row) || self.rows.len() < limit && topic::valid_filter(row);
        let exact = full_store_filter(filter);
        if fits(&exact, if is_shared { MAX_FILTERS } else { MAX_EXACT_FILTERS }) {
            return exact.into();
        }
        let wider = match filter.split_once('/') {
            Some((first_level, _)) if !is_shared => full_store_filter(&format!("{first_level}/#")),
            _ => exact,
        };
        if fits(&wider, MAX_FILTERS) { wider.into() } else { ANY_FULL_STORE_FILTER.into() }
    }

    /// Returns whether the caller must start the timer for [`Self::take_ended`].
    pub(crate) fn begin_timer(&mut self) -> bool {
        !self.rows.is_empty() && !std::mem::replace(&mut self.has_timer, true)
    }

    /// Takes a result of [`Self::row_for`]. Returns whether the row is new.
    pub(crate) fn add(&mut self, row: &Arc<str>, session: SessionHandle, serial: u32) -> bool {
        let is_new = !self.contains(row);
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
