//! A stopping node leaves its published wills with their holders until its store has their queue entries.

use brokerd_base::registry::Owned;
use parking_lot::Mutex;

use super::Claims;
use super::announcer::ClaimEvent;

/// At most a will and an event for each connection.
#[derive(Default)]
pub(super) struct LastWithdrawals(Mutex<Option<Vec<Owned>>>);

impl LastWithdrawals {
    /// Returns the withdrawal, unless it has to wait.
    pub(super) fn filter(&self, withdrawal: Owned) -> Option<Owned> {
        let mut held = self.0.lock();
        let Some(held) = held.as_mut() else { return Some(withdrawal) };
        held.push(withdrawal);
        None
    }
}

impl Claims {
    pub fn hold_withdrawals(&self) {
        self.last_withdrawals.0.lock().get_or_insert_default();
    }

    #[must_use]
    pub fn has_held_withdrawals(&self) -> bool {
        self.last_withdrawals.0.lock().as_ref().is_some_and(|held| !held.is_empty())
    }

    pub async fn release_withdrawals(&self) {
        let held = self.last_withdrawals.0.lock().take();
        if let Some(held) = held.filter(|held| !held.is_empty()) {
            let _ = self.events.send(ClaimEvent::Withdrawn(held)).await; // the receiver lives as long as `claims`
        }
    }
}
