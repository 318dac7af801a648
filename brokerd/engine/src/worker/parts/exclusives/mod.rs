//! The exclusive subscriptions of this node's sessions, shared by its workers. Bounded by the number of such
//! subscriptions, including those being claimed.
//!
//! Each copy of a session is in this table, whatever its registrar has answered. So a filter is on at least one node
//! throughout a move.

use std::sync::Arc;

use brokerd_base::registry::{Epoch, Holder, Owned, Refusal};
use parking_lot::Mutex;
use platform::hash::HashMap;
use slab::Slab;

/// By key, see `registry::exclusive_key`.
#[derive(Default)]
pub(crate) struct ExclusiveFilters(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_key: HashMap<Arc<str>, usize>,
    rows: Slab<Row>,
}

struct Row {
    key: Arc<str>,
    /// Two sessions have the same filter only after a network partition. At most one has the grant.
    subscribers: Vec<Subscriber>,
}

struct Subscriber {
    client_id: Arc<str>,
    state: State,
    claim: ClaimState,
}

/// Only `Subscribed` outlasts a pending claim.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// A SUBSCRIBE waits for the claim.
    Requested,
    Subscribed,
    /// The session has left for another node. The filter stays taken here until the registrar has heard of this node,
    /// because a search of all nodes could otherwise miss the session.
    Moved,
    Ended,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClaimState {
    /// The session has just arrived, or the registrar has granted the filter to another node.
    Unclaimed,
    /// `lost_at` is the latest grant to another node meanwhile.
    Pending {
        lost_at: Epoch,
    },
    Granted(Epoch),
}

const PENDING: ClaimState = ClaimState::Pending { lost_at: Epoch(0) };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reservation {
    /// No claim is needed.
    Held,
    /// Claim the key, then report the result to [`ExclusiveFilters::finish_claim`].
    Claim,
    /// Another claim is pending on this node. The registrar would keep only the last one.
    Busy,
    Taken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimResult {
    Granted,
    /// The registrar has not answered for an existing subscription. The claim stays pending.
    Unanswered,
    /// Another node has got the filter since, perhaps for the same client.
    Superseded,
    /// Another client has the filter of an existing subscription.
    Lost,
    /// No session here has the subscription. The registrar must release this epoch, if any.
    Unsubscribed(Option<Epoch>),
}

impl ExclusiveFilters {
    /// Reserves a filter for a SUBSCRIBE.
    pub(crate) fn request(&self, key: &Arc<str>, client_id: &Arc<str>) -> Reservation {
        let mut table = self.0.lock();
        let row = table.row_or_insert(key);
        if row.subscribers.is_empty() {
            row.subscribers.push(Subscriber { client_id: client_id.clone(), state: State::Requested, claim: PENDING });
            return Reservation::Claim;
        }
        match row.subscriber(client_id) {
            Some(own) if own.state == State::Subscribed => Reservation::Held,
            _ => Reservation::Taken,
        }
    }

    /// Adds the subscription of a session that has arrived. The pending SUBSCRIBE of another client fails.
    ///
    /// A session from this node's store has the grant under its `stored_epoch`, unless another client here has it.
    pub(crate) fn add(&self, key: &Arc<str>, client_id: &Arc<str>, stored_epoch: Option<Epoch>) {
        let mut table = self.0.lock();
        let row = table.row_or_insert(key);
        for requester in row.subscribers.iter_mut().filter(|one| one.state == State::Requested) {
            requester.state = State::Ended;
        }
        if let Some(own) = row.subscriber(client_id) {
            own.state = State::Subscribed;
            return;
        }
        let claim = match stored_epoch {
            Some(epoch) if !row.subscribers.iter().any(Subscriber::has_filter) => ClaimState::Granted(epoch),
            _ => ClaimState::Unclaimed,
        };
        row.subscribers.push(Subscriber { client_id: client_id.clone(), state: State::Subscribed, claim });
    }

    /// Begins the claim for an existing subscription, if it needs one.
    pub(crate) fn begin_claim(&self, key: &str, client_id: &str) -> Reservation {
        let mut table = self.0.lock();
        let Some(row) = table.row(key) else { return Reservation::Held };
        let is_taken = row.owned().is_some();
        let is_busy = row.subscribers.iter().any(|one| one.has_filter() && one.claim != ClaimState::Unclaimed);
        match row.subscriber(client_id).filter(|own| own.claim == ClaimState::Unclaimed) {
            None => Reservation::Held,
            Some(_) if is_taken => Reservation::Taken,
            Some(_) if is_busy => Reservation::Busy,
            Some(own) => {
                own.claim = PENDING;
                Reservation::Claim
            }
        }
    }

    pub(crate) fn finish_claim(&self, key: &str, client_id: &str, answer: Result<Epoch, Refusal>) -> ClaimResult {
        let mut table = self.0.lock();
        let Some(own) = table.subscriber(key, client_id) else { return ClaimResult::Unsubscribed(answer.ok()) };
        let is_latest = |epoch| matches!(own.claim, ClaimState::Pending { lost_at } if epoch > lost_at);
        match (own.state, answer) {
            (State::Requested | State::Subscribed, Ok(epoch)) if is_latest(epoch) => {
                own.state = State::Subscribed;
                own.claim = ClaimState::Granted(epoch);
                ClaimResult::Granted
            }
            (State::Subscribed | State::Moved, Err(Refusal::Silent)) => ClaimResult::Unanswered,
            (State::Subscribed, answer) => {
                own.claim = ClaimState::Unclaimed;
                if answer.is_ok() { ClaimResult::Superseded } else { ClaimResult::Lost }
            }
            (State::Moved, _) => {
                table.remove(key, client_id);
                ClaimResult::Unsubscribed(None)
            }
            (State::Requested | State::Ended, _) => {
                table.remove(key, client_id);
                ClaimResult::Unsubscribed(answer.ok())
            }
        }
    }

    /// Ends a client's subscription. Returns the epoch to release, if any.
    pub(crate) fn release(&self, key: &str, client_id: &str) -> Option<Epoch> {
        let mut table = self.0.lock();
        let own = table.subscriber(key, client_id).filter(|own| own.state != State::Moved)?;
        let epoch = match own.claim {
            ClaimState::Pending { .. } => {
                own.state = State::Ended;
                return None;
            }
            ClaimState::Granted(epoch) => Some(epoch),
            ClaimState::Unclaimed => None,
        };
        table.remove(key, client_id);
        epoch
    }

    /// Forgets the subscription of a session that is on another node. Nothing is released: the registrar's row makes it
    /// search all nodes before it grants the filter to another client.
    pub(crate) fn remove_moved(&self, key: &str, client_id: &str) {
        let mut table = self.0.lock();
        let Some(own) = table.subscriber(key, client_id).filter(|own| own.state == State::Subscribed) else { return };
        if matches!(own.claim, ClaimState::Pending { .. }) {
            own.state = State::Moved;
        } else {
            table.remove(key, client_id);
        }
    }

    /// Reports that another node owns the filter since `epoch`. Returns the client that has lost its grant.
    pub(crate) fn supersede(&self, key: &str, epoch: Epoch) -> Option<Arc<str>> {
        let mut table = self.0.lock();
        let mut loser = None;
        for one in &mut table.row(key)?.subscribers {
            match &mut one.claim {
                ClaimState::Pending { lost_at } => *lost_at = epoch.max(*lost_at),
                ClaimState::Granted(granted) if *granted < epoch => {
                    one.claim = ClaimState::Unclaimed;
                    loser = Some(one.client_id.clone());
                }
                ClaimState::Granted(_) | ClaimState::Unclaimed => {}
            }
        }
        loser
    }

    pub(crate) fn has_request(&self, key: &str) -> bool {
        self.0.lock().row(key).is_some_and(|row| row.subscribers.iter().any(|one| one.state == State::Requested))
    }

    pub(crate) fn is_requested(&self, key: &str, client_id: &str) -> bool {
        self.0.lock().subscriber(key, client_id).is_some_and(|own| own.state == State::Requested)
    }

    pub(crate) fn is_subscribed(&self, key: &str, client_id: &str) -> bool {
        self.0.lock().subscriber(key, client_id).is_some_and(|own| own.state == State::Subscribed)
    }

    /// A client that has the filter, with or without a grant.
    pub(crate) fn holder(&self, key: &str) -> Option<Holder> {
        let client_id = self.0.lock().row(key)?.subscribers.iter().find(|one| one.has_filter())?.client_id.clone();
        Some(Holder::of(&client_id))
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

impl Subscriber {
    const fn has_filter(&self) -> bool {
        matches!(self.state, State::Subscribed | State::Moved)
    }
}

impl Row {
    fn subscriber(&mut self, client_id: &str) -> Option<&mut Subscriber> {
        self.subscribers.iter_mut().find(|one| *one.client_id == *client_id)
    }

    fn owned(&self) -> Option<Owned> {
        self.subscribers.iter().find_map(|one| {
            let ClaimState::Granted(epoch) = one.claim else { return None };
            Some(Owned { client_id: self.key.clone(), epoch, holder: Holder::of(&one.client_id) })
        })
    }
}

impl Table {
    fn row(&mut self, key: &str) -> Option<&mut Row> {
        self.rows.get_mut(*self.by_key.get(key)?)
    }

    fn subscriber(&mut self, key: &str, client_id: &str) -> Option<&mut Subscriber> {
        self.row(key)?.subscriber(client_id)
    }

    /// The caller adds a subscriber to a new row.
    fn row_or_insert(&mut self, key: &Arc<str>) -> &mut Row {
        let insert = || self.rows.insert(Row { key: key.clone(), subscribers: Vec::with_capacity(1) });
        let place = *self.by_key.entry(key.clone()).or_insert_with(insert);
        &mut self.rows[place]
    }

    fn remove(&mut self, key: &str, client_id: &str) {
        let Some(row) = self.row(key) else { return };
        row.subscribers.retain(|one| *one.client_id != *client_id);
        if row.subscribers.is_empty()
            && let Some(place) = self.by_key.remove(key)
        {
            self.rows.remove(place);
        }
        if self.rows.is_empty() {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests;
