//! Pending claims of client ids. Another node may get an id after this node's claim was granted, but before its session
//! exists here. The loss is remembered until then. The size is bounded by concurrent CONNECTs and adoptions.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

use brokerd_access::auth::Principal;
use brokerd_base::registry::{Claim, Epoch, Holder, Owned};
use mqtt::Time;
use platform::hash::HashMap;

use crate::worker::sessions::entry::Entry;

#[derive(Debug, Default)]
pub(crate) struct PendingClaims {
    ids: HashMap<Arc<str>, ClientIdClaims>,
    /// The numbers of these claims, in order.
    open: VecDeque<u64>,
    last: u64,
    /// The granted claims, by number.
    granted: HashMap<u64, Owned>,
}

#[derive(Debug, Default)]
struct ClientIdClaims {
    claims: usize,
    /// When the first of them began.
    since: Time,
    /// The highest epoch under which another node got the id meanwhile.
    superseded: Epoch,
    /// The highest epoch of a clean start meanwhile, on any node.
    clean_since: Epoch,
}

impl PendingClaims {
    /// Returns the number of the claim.
    pub(super) fn begin(&mut self, client_id: &Arc<str>, now: Time) -> u64 {
        let first = || ClientIdClaims { since: now, ..ClientIdClaims::default() };
        self.ids.entry(client_id.clone()).or_insert_with(first).claims += 1;
        self.last += 1;
        self.open.push_back(self.last);
        self.last
    }

    pub(super) fn record_grant(&mut self, number: u64, owned: Owned) {
        self.granted.insert(number, owned);
    }

    /// The ids that this node owns, although their sessions may not exist yet.
    pub(crate) fn granted(&self) -> Vec<Owned> {
        self.granted.values().cloned().collect()
    }

    /// Ends a claim. Returns the epoch under which the id was lost meanwhile, or 0.
    ///
    /// A granted claim also supersedes earlier claims of this node that are still pending. Otherwise their session
    /// could start after this one has already ended, unknown to the registrar.
    pub(super) fn end(&mut self, client_id: &Arc<str>, number: u64, granted: Option<Epoch>) -> Epoch {
        if let Ok(place) = self.open.binary_search(&number) {
            self.open.remove(place);
        }
        self.granted.remove(&number);
        let Some(pending) = self.ids.get_mut(client_id) else { return Epoch::default() };
        let superseded = pending.superseded;
        pending.superseded = pending.superseded.max(granted.unwrap_or_default());
        pending.claims -= 1;
        if pending.claims == 0 {
            self.ids.remove(client_id);
        }
        superseded
    }

    pub(crate) fn has(&self, client_id: &str) -> bool {
        self.ids.contains_key(client_id)
    }

    /// Since when the id is claimed.
    pub(crate) fn since(&self, client_id: &str) -> Option<Time> {
        self.ids.get(client_id).map(|pending| pending.since)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether another node has got the id since this epoch.
    pub(crate) fn is_superseded(&self, client_id: &str, epoch: Epoch) -> bool {
        self.ids.get(client_id).is_some_and(|pending| pending.superseded > epoch)
    }

    pub(super) fn record_clean_start(&mut self, client_id: &str, epoch: Epoch) {
        if let Some(pending) = self.ids.get_mut(client_id) {
            pending.clean_since = pending.clean_since.max(epoch);
        }
    }

    /// Whether a clean start has ended the session of this epoch.
    pub(crate) fn has_ended(&self, client_id: &str, epoch: Epoch) -> bool {
        self.ids.get(client_id).is_some_and(|pending| pending.clean_since > epoch)
    }

    pub(crate) const fn last_number(&self) -> u64 {
        self.last
    }

    /// Whether a claim with a number up to `last` is pending.
    pub(crate) fn has_pending_up_to(&self, last: u64) -> bool {
        self.open.front().is_some_and(|first| *first <= last)
    }

    pub(super) fn supersede(&mut self, client_id: &str, epoch: Epoch) {
        if let Some(pending) = self.ids.get_mut(client_id) {
            pending.superseded = pending.superseded.max(epoch);
        }
    }
}

/// The owner of a session, as other nodes identify it.
pub(crate) fn holder_of(principal: &Principal) -> Holder {
    static ANONYMOUS: LazyLock<Holder> = LazyLock::new(|| Holder::of("anonymous"));
    match principal {
        Principal::Anonymous => *ANONYMOUS,
        Principal::User(name) => Holder::of(&format!("user/{name}")),
    }
}

pub(crate) fn ownership_of(entry: &Entry) -> Owned {
    let holder = holder_of(&entry.identity.principal);
    Owned { client_id: entry.session.client_id().clone(), epoch: entry.epoch, holder }
}

/// A claim with none of its flags set. `epoch` is the highest one of the id that this node knows.
pub(crate) fn default_claim(Owned { client_id, epoch, holder }: Owned, session_expiry: u32) -> Claim {
    Claim {
        client_id,
        holder,
        needs_registrar: false,
        is_orphan: false,
        clean_start: false,
        session_expiry,
        known: epoch,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimKind {
    /// For a client, or for a session that a draining node offers. Later claims wait for this one.
    Client,
    /// For a session of a failed node. No other claim waits for it.
    Adoption,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_lost_during_claim_is_remembered() {
        let (mut claims, id) = (PendingClaims::default(), Arc::from("pump"));
        let [first, second] = [(), ()].map(|()| claims.begin(&id, Time(0)));
        claims.supersede("pump", Epoch(7));
        claims.supersede("pump", Epoch(5));
        claims.supersede("other", Epoch(9));
        assert_eq!((claims.end(&id, first, None), claims.end(&id, second, Some(Epoch(6)))), (Epoch(7), Epoch(7)));
        let third = claims.begin(&id, Time(0));
        assert_eq!(claims.end(&id, third, Some(Epoch(8))), Epoch(0));
        assert!(claims.ids.is_empty() && claims.open.is_empty());
    }

    #[test]
    fn outdated_claim_has_lost() {
        let (mut claims, id) = (PendingClaims::default(), Arc::from("pump"));
        let [first, second] = [(), ()].map(|()| claims.begin(&id, Time(0)));
        assert_eq!(claims.end(&id, second, Some(Epoch(5))), Epoch(0), "the later one");
        assert_eq!(claims.end(&id, first, Some(Epoch(4))), Epoch(5));
    }
}
