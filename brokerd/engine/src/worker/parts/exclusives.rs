//! The exclusive subscriptions of this node's clients, shared by its workers. Bounded by the number of such
//! subscriptions, including those being claimed.

use std::sync::Arc;

use brokerd_base::registry::{Epoch, Holder, Owned};
use parking_lot::Mutex;
use platform::hash::HashMap;
use slab::Slab;

/// By key, see `registry::exclusive_key`.
#[derive(Default)]
pub(crate) struct ExclusiveFilters(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_key: HashMap<Arc<str>, usize>,
    rows: Slab<HolderRow>,
}

struct HolderRow {
    key: Arc<str>,
    client_id: Arc<str>,
    state: ClaimState,
    /// The epoch of the session that has left for another node. The row keeps rivals out until that node has the filter.
    moved: Option<Epoch>,
}

#[derive(Clone, Copy)]
enum ClaimState {
    /// A claim is pending, and the client may have given up. Only one claim per key may run at a time, because the
    /// registrar keeps only the last one.
    Claiming {
        lost_at: Epoch,
        is_wanted: bool,
    },
    Held(Epoch),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reservation {
    Held,
    /// Claim the key, then report the result to [`ExclusiveFilters::finish_claim`].
    Claim,
    /// Another client has the filter, or is claiming it.
    Taken,
}

impl ExclusiveFilters {
    pub(crate) fn reserve(&self, key: &Arc<str>, client_id: &Arc<str>) -> Reservation {
        let mut table = self.0.lock();
        let Some(row) = table.row(key) else {
            let state = ClaimState::Claiming { lost_at: Epoch(0), is_wanted: true };
            let place =
                table.rows.insert(HolderRow { key: key.clone(), client_id: client_id.clone(), state, moved: None });
            table.by_key.insert(key.clone(), place);
            return Reservation::Claim;
        };
        let is_held = matches!(row.state, ClaimState::Held(_)) && row.client_id == *client_id;
        if !is_held {
            return Reservation::Taken;
        }
        row.moved = None;
        Reservation::Held
    }

    /// Whether any client has the filter. A pending claim does not count.
    pub(crate) fn is_held(&self, key: &str) -> bool {
        self.0.lock().row(key).is_some_and(|row| matches!(row.state, ClaimState::Held(_)))
    }

    /// Keeps the filter of a leaving session through [`Self::release`], until [`Self::end_move`] or [`Self::supersede`].
    pub(crate) fn begin_move(&self, key: &str, client_id: &str, session: Epoch) {
        if let Some(row) = self.0.lock().row(key).filter(|row| *row.client_id == *client_id) {
            row.moved = Some(session);
        }
    }

    /// Releases the filter, unless its session has returned. Returns the epoch to release, if any.
    pub(crate) fn end_move(&self, key: &str, session: Epoch) -> Option<Epoch> {
        let client_id = {
            let mut table = self.0.lock();
            let row = table.row(key).filter(|row| row.moved == Some(session))?;
            row.moved = None;
            row.client_id.clone()
        };
        self.release(key, &client_id)
    }

    /// Gives a filter back to a stored session, unless a client holds it. A pending claim for it fails.
    pub(crate) fn restore(&self, key: &Arc<str>, client_id: &Arc<str>, epoch: Epoch) {
        self.reserve(key, client_id);
        if let Some(row) = self.0.lock().row(key).filter(|row| matches!(row.state, ClaimState::Claiming { .. })) {
            (row.client_id, row.state) = (client_id.clone(), ClaimState::Held(epoch));
        }
    }

    /// Reports the result of a claim. Returns whether the client now has the filter.
    pub(crate) fn finish_claim(&self, key: &Arc<str>, granted: Option<Epoch>) -> bool {
        let mut table = self.0.lock();
        let Some(row) = table.row(key) else { return false };
        let ClaimState::Claiming { lost_at, is_wanted } = row.state else { return false };
        let Some(epoch) = granted.filter(|epoch| is_wanted && *epoch > lost_at) else {
            table.remove(key);
            return false;
        };
        row.state = ClaimState::Held(epoch);
        true
    }

    /// Ends a client's subscription. Returns the epoch to release, if any.
    pub(crate) fn release(&self, key: &str, client_id: &str) -> Option<Epoch> {
        let mut table = self.0.lock();
        let row = table.row(key).filter(|row| *row.client_id == *client_id && row.moved.is_none())?;
        match &mut row.state {
            ClaimState::Claiming { is_wanted, .. } => {
                *is_wanted = false;
                None
            }
            ClaimState::Held(epoch) => {
                let epoch = *epoch;
                table.remove(key);
                Some(epoch)
            }
        }
    }

    /// Reports that another node owns the filter since `epoch`. Returns the client that lost it.
    pub(crate) fn supersede(&self, key: &str, epoch: Epoch) -> Option<Arc<str>> {
        let mut table = self.0.lock();
        let row = table.row(key)?;
        match &mut row.state {
            ClaimState::Claiming { lost_at, .. } => {
                *lost_at = epoch.max(*lost_at);
                None
            }
            ClaimState::Held(held) if *held >= epoch => None,
            ClaimState::Held(_) => table.remove(key),
        }
    }

    pub(crate) fn is_held_by(&self, key: &str, client_id: &str) -> bool {
        let mut table = self.0.lock();
        table.row(key).is_some_and(|row| matches!(row.state, ClaimState::Held(_)) && *row.client_id == *client_id)
    }

    pub(crate) fn owner(&self, key: &str) -> Option<(Epoch, Holder)> {
        let owned = self.0.lock().row(key)?.owned()?;
        Some((owned.epoch, owned.holder))
    }

    /// Visits up to `limit` rows from index `place` on. Returns the index to continue from, if there are more.
    pub(crate) fn page(&self, place: usize, limit: usize) -> (Vec<Owned>, Option<usize>) {
        let table = self.0.lock();
        let end = place.saturating_add(limit.max(1)).min(table.rows.capacity());
        let rows = (place..end).filter_map(|at| table.rows.get(at)?.owned()).collect();
        (rows, (end < table.rows.capacity()).then_some(end))
    }
}

impl HolderRow {
    fn owned(&self) -> Option<Owned> {
        let ClaimState::Held(epoch) = self.state else { return None };
        Some(Owned { client_id: self.key.clone(), epoch, holder: Holder::of(&self.client_id) })
    }
}

impl Table {
    fn row(&mut self, key: &str) -> Option<&mut HolderRow> {
        self.rows.get_mut(*self.by_key.get(key)?)
    }

    fn remove(&mut self, key: &str) -> Option<Arc<str>> {
        let place = self.by_key.remove(key)?;
        let gone = self.rows.try_remove(place)?;
        if self.rows.is_empty() {
            *self = Self::default();
        }
        Some(gone.client_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fixture() -> (ExclusiveFilters, Arc<str>, Arc<str>, Arc<str>) {
        (ExclusiveFilters::default(), "\0t".into(), "ann".into(), "bob".into())
    }

    #[test]
    fn first_client_holds_filter_until_release() {
        let (table, key, ann, bob) = fixture();
        assert_eq!((table.reserve(&key, &ann), table.reserve(&key, &bob)), (Reservation::Claim, Reservation::Taken));
        assert!(table.finish_claim(&key, Some(Epoch(5))));
        assert_eq!((table.reserve(&key, &ann), table.reserve(&key, &bob)), (Reservation::Held, Reservation::Taken));
        assert_eq!(table.owner(&key), Some((Epoch(5), Holder::of("ann"))));
        assert_eq!(table.release(&key, &bob), None, "it is not his");
        assert_eq!(table.release(&key, &ann), Some(Epoch(5)));
        assert_eq!((table.owner(&key), table.reserve(&key, &bob)), (None, Reservation::Claim));
    }

    #[test]
    fn filter_of_a_moved_session_stays_until_the_move_ends() {
        let (table, key, ann, bob) = fixture();
        table.restore(&key, &ann, Epoch(5));
        table.begin_move(&key, &ann, Epoch(1));
        assert_eq!((table.release(&key, &ann), table.reserve(&key, &bob)), (None, Reservation::Taken));
        assert_eq!(table.reserve(&key, &ann), Reservation::Held);
        assert_eq!(table.end_move(&key, Epoch(1)), None, "the session has returned");
        table.begin_move(&key, &ann, Epoch(2));
        assert_eq!(table.end_move(&key, Epoch(1)), None, "that was an earlier move");
        assert_eq!(table.end_move(&key, Epoch(2)), Some(Epoch(5)));
        assert_eq!(table.reserve(&key, &bob), Reservation::Claim);
    }

    #[test]
    fn unwanted_exclusive_claim_is_not_held() {
        let (table, key, ann, bob) = fixture();
        table.reserve(&key, &ann);
        assert_eq!(table.release(&key, &ann), None, "nothing to release yet");
        assert_eq!(table.reserve(&key, &bob), Reservation::Taken, "one claim at a time");
        assert!(!table.finish_claim(&key, Some(Epoch(5))));
        table.reserve(&key, &bob);
        assert_eq!(table.supersede(&key, Epoch(7)), None);
        assert!(!table.finish_claim(&key, Some(Epoch(6))));
        table.reserve(&key, &bob);
        assert!(!table.finish_claim(&key, None));
        assert_eq!(table.page(0, 10), (Vec::new(), None));
    }

    #[test]
    fn restored_subscription_beats_a_pending_claim() {
        let (table, key, ann, bob) = fixture();
        table.reserve(&key, &bob);
        table.restore(&key, &ann, Epoch(3));
        assert!(!table.finish_claim(&key, Some(Epoch(5))));
        table.restore(&key, &bob, Epoch(4));
        assert_eq!(table.owner(&key), Some((Epoch(3), Holder::of("ann"))));
    }

    #[test]
    fn only_higher_epoch_supersedes() {
        let (table, key, ann, _) = fixture();
        table.reserve(&key, &ann);
        table.finish_claim(&key, Some(Epoch(5)));
        assert_eq!(table.supersede(&key, Epoch(5)), None);
        assert!(table.is_held_by(&key, &ann));
        assert_eq!(table.supersede(&key, Epoch(6)), Some(ann.clone()));
        assert!(!table.is_held_by(&key, &ann));
    }

    #[test]
    fn pages_list_every_row_once() {
        let (table, _, ann, _) = fixture();
        let keys: Vec<Arc<str>> = (0..25).map(|number| format!("\0{number}").into()).collect();
        for key in &keys {
            table.reserve(key, &ann);
            table.finish_claim(key, Some(Epoch(1)));
        }
        let (mut found, mut next) = (Vec::new(), Some(0));
        while let Some(place) = next {
            let (rows, after) = table.page(place, 10);
            assert!(rows.len() <= 10);
            found.extend(rows.into_iter().map(|owned| owned.client_id));
            next = after;
        }
        assert_eq!(found, keys);
    }
}
