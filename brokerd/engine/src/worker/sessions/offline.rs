//! Counts sessions without a connection. `persistence.max_offline_sessions` applies to the node, and only to sessions
//! that clients have created on it. A failover, a drain or a restart must not make the node end sessions.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use brokerd_base::internal::Shares;
use mqtt::ReasonCode;
use mqtt::session::Closing;
use parking_lot::Mutex;

use crate::worker::sessions::table::Slot;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LimitState {
    /// The session may have come from another node. It never counts here, so a sleeping device may wake and sleep again.
    Exempt,
    /// The session counts once its client leaves.
    Limited,
    Counted,
}

#[derive(Debug)]
pub(crate) struct OfflineCount {
    local: usize,
    /// By slot. Slots beyond the end are exempt.
    states: Vec<LimitState>,
    /// The counted sessions of all workers.
    node: Arc<NodeOfflineCount>,
    /// By slot, for counted sessions. Slots beyond the end have no tenant.
    tenants: Vec<Option<Arc<str>>>,
}

#[derive(Debug, Default)]
pub(crate) struct NodeOfflineCount {
    total: AtomicUsize,
    of_tenants: Mutex<Shares>,
}

impl OfflineCount {
    pub(crate) const fn new(node: Arc<NodeOfflineCount>) -> Self {
        Self { local: 0, states: Vec::new(), node, tenants: Vec::new() }
    }

    /// All offline sessions of this worker, whether they count or not.
    pub(crate) const fn local(&self) -> usize {
        self.local
    }

    /// Adds an offline session, without counting it against the limit.
    pub(crate) const fn add(&mut self) {
        self.local += 1;
    }

    /// Makes the limit apply to a session, because its client has created it on this node.
    pub(crate) fn apply_limit(&mut self, slot: Slot) {
        self.states.resize(self.states.len().max(slot.0 as usize + 1), LimitState::Exempt);
        self.change(slot, LimitState::Exempt, LimitState::Limited);
    }

    /// Counts an offline session, unless it is exempt. Returns whether it has to end: the node is beyond its limit, and
    /// the session's tenant is to bear that.
    pub(crate) fn count(&mut self, slot: Slot, tenant: &str, limit: usize) -> bool {
        if !self.change(slot, LimitState::Limited, LimitState::Counted) {
            return false;
        }
        let total = self.node.total.fetch_add(1, Relaxed) + 1;
        if !tenant.is_empty() {
            self.tenants.resize(self.tenants.len().max(slot.0 as usize + 1), None);
            self.tenants[slot.0 as usize] = self.node.of_tenants.lock().add(tenant, 1);
        }
        total > limit && self.node.of_tenants.lock().bearer(tenant, total, limit) == tenant
    }

    /// An offline session gets a connection.
    pub(crate) fn resume(&mut self, slot: Slot) {
        self.local = self.local.saturating_sub(1);
        if self.change(slot, LimitState::Counted, LimitState::Limited) {
            self.node.total.fetch_sub(1, Relaxed);
            if let Some(tenant) = self.tenants.get_mut(slot.0 as usize).and_then(Option::take) {
                self.node.of_tenants.lock().remove(&tenant, 1);
            }
        }
    }

    /// An offline session ends, or leaves the node.
    pub(crate) fn remove(&mut self, slot: Slot) {
        self.resume(slot);
        self.change(slot, LimitState::Limited, LimitState::Exempt);
    }

    fn change(&mut self, slot: Slot, from: LimitState, to: LimitState) -> bool {
        let Some(state) = self.states.get_mut(slot.0 as usize).filter(|it| **it == from) else { return false };
        *state = to;
        true
    }
}

/// Whether the node has ended the connection for its own reasons, or for another connection of the client.
pub(crate) const fn is_interruption(closing: Closing) -> bool {
    matches!(
        closing,
        Closing::Redirected
            | Closing::Server(
                ReasonCode::SessionTakenOver
                    | ReasonCode::ServerShuttingDown
                    | ReasonCode::ServerBusy
                    | ReasonCode::ImplementationSpecificError
            )
    )
}
