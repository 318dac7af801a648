//! Decides whether a client may use a client id, before anything changes the existing session.

use std::sync::Arc;

use brokerd_access::auth::{Identity, Standing};
use brokerd_base::metrics::Metric;
use brokerd_base::overload::Step;
use brokerd_base::registry::Epoch;
use mqtt::ReasonCode;

use crate::listener::{Connected, State};
use crate::worker::shard::Shard;
use crate::worker::shard::refusals::ANOTHERS;

impl Shard {
    /// Why a client gets no session. Under memory pressure, clients with an existing session may still connect, because
    /// they drain its queue.
    pub(crate) fn refusal(&self, client_id: &str, identity: &Identity) -> Option<(ReasonCode, Option<&'static str>)> {
        if let Some(objection) = self.objection(client_id, identity) {
            return Some((ReasonCode::NotAuthorized, Some(objection)));
        }
        if self.shared.overload.sheds(Step::NewClients) && self.sessions.find(client_id).is_none() {
            self.counters.inc(Metric::ClientsShed);
            return Some((ReasonCode::ServerBusy, None));
        }
        None
    }

    /// Why this node is the wrong place for a client's session at the moment.
    pub(crate) fn unavailability(&self, connected: &Connected) -> Option<&'static str> {
        if connected.through().state() == State::Drained {
            return Some("its listener was drained before its CONNECT arrived"); // the node may be about to leave
        }
        self.wakeup.is_importing.then_some("the node imports an archive")
    }

    /// Why a client may not use this client id: another user's session has it, or the client's identity is no longer
    /// valid for it.
    pub(crate) fn objection(&self, client_id: &str, identity: &Identity) -> Option<&'static str> {
        let existing = self.sessions.find(client_id).and_then(|slot| self.sessions.at(slot));
        if existing.is_some_and(|entry| entry.identity.principal != identity.principal) {
            return Some(ANOTHERS);
        }
        let stands = self.rules.standing(client_id, identity) == Standing::Stands;
        (!stands).then_some("its user was deleted, disabled or banned, or may not use this client id")
    }

    /// Whether the session belongs to a deleted user who had the same name.
    pub(crate) fn has_former_session(&self, client_id: &str) -> bool {
        let entry = self.sessions.find(client_id).and_then(|slot| self.sessions.at(slot));
        entry.is_some_and(|entry| self.rules.is_of_former(client_id, &entry.identity))
    }

    /// Returns a granted claim that the client could not use, so that the registrar and this node agree again. With `is_elsewhere`,
    /// the claim stays: it tells the next node that there is a session.
    pub(crate) fn return_claim(&mut self, client_id: &Arc<str>, epoch: Epoch, is_elsewhere: bool) {
        let is_store_shared = self.journal.moves.is_store_shared;
        let slot = self.sessions.find(client_id);
        match slot.and_then(|slot| self.sessions.at_mut(slot)) {
            Some(entry) if entry.is_departing && !is_store_shared => {} // another node may be fetching it with a lower epoch
            Some(entry) => entry.epoch = entry.epoch.max(epoch),
            None if !is_store_shared && (is_elsewhere || self.claims.takeovers.has_earlier(client_id, epoch)) => {}
            None => self.shared.elsewhere.release(client_id, epoch),
        }
    }
}
