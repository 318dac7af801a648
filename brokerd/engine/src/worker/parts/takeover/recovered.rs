//! The sessions and messages that a worker has loaded in the current view change.

use std::sync::Arc;

use brokerd_base::registry::{Audience, Epoch, is_from_outbox};
use mqtt::MessageId;
use platform::hash::HashMap;
use store::{Delayed, Receipts, session_has};

use crate::worker::parts::takeover::seen::{DuplicateFilter, InsertResult};
use crate::worker::sessions::ids::worker_for_id;
use crate::worker::sessions::table::{SessionHandle, Slot};

/// The clients that were connected when their node failed.
type ConnectedAtFailure = Vec<(Arc<str>, Epoch)>;

#[derive(Default)]
pub(crate) struct RecoveredState {
    sessions: BySlot<RecoveredSession>,
    /// The sessions that have come to this worker since a store went offline. The worker's watermarks do not show which
    /// messages of that store's outbox they have received.
    newcomers: HashMap<Slot, RecoveredSession>,
    delayed: Vec<Delayed>,
    connected: ConnectedAtFailure,
    /// The sessions of the last view change, while other nodes send the wills of the failed node.
    recent: BySlot<SessionHandle>,
    view_changes: u64,
}

struct RecoveredSession {
    handle: SessionHandle,
    /// The messages that the session had received before the failure.
    receipts: Arc<Receipts>,
    /// The messages that were replayed to it since. A view change may start over.
    replayed: Option<Box<DuplicateFilter>>,
}

/// Loaded sessions get consecutive slots. A hash map would cost a cache miss for each of them.
struct BySlot<T>(Vec<Option<T>>);

impl<T> Default for BySlot<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> BySlot<T> {
    fn insert(&mut self, slot: Slot, value: T) {
        self.0.resize_with(self.0.len().max(slot.0 as usize + 1), || None);
        self.0[slot.0 as usize] = Some(value);
    }

    fn get(&self, slot: Slot) -> Option<&T> {
        self.0.get(slot.0 as usize)?.as_ref()
    }

    fn get_mut(&mut self, slot: Slot) -> Option<&mut T> {
        self.0.get_mut(slot.0 as usize)?.as_mut()
    }
}

impl RecoveredState {
    pub(crate) fn add_session(&mut self, handle: SessionHandle, receipts: Arc<Receipts>) {
        self.sessions.insert(handle.slot, RecoveredSession { handle, receipts, replayed: None });
    }

    pub(crate) fn add_arrived_session(&mut self, handle: SessionHandle) {
        self.newcomers.insert(handle.slot, RecoveredSession { handle, receipts: Arc::default(), replayed: None });
    }

    pub(crate) fn add_connected(&mut self, client_id: Arc<str>, epoch: Epoch) {
        self.connected.push((client_id, epoch));
    }

    pub(crate) fn add_delayed(&mut self, delayed: Vec<Delayed>) {
        self.delayed.extend(delayed);
    }

    /// Whether a session lacks a replayed message. `None` if the worker's watermarks decide. Call this once for each replay.
    pub(crate) fn needs_replay(
        &mut self,
        handle: SessionHandle,
        client_id: &str,
        id: MessageId,
        audience: Audience,
    ) -> Option<bool> {
        let newcomer = self.newcomers.get_mut(&handle.slot).filter(|_| audience != Audience::Recovered);
        let session =
            self.sessions.get_mut(handle.slot).into_iter().chain(newcomer).find(|one| one.handle == handle)?;
        let worker_of = |workers: u16| worker_for_id(client_id, workers.into());
        let is_stored = is_from_outbox(id) && session_has(&session.receipts, id, client_id, worker_of);
        Some(!is_stored && session.replayed.get_or_insert_default().insert((id, None)) != InsertResult::Duplicate)
    }

    pub(crate) fn is_recently_recovered(&self, handle: SessionHandle) -> bool {
        self.recent.get(handle.slot) == Some(&handle)
            || self.sessions.get(handle.slot).is_some_and(|one| one.handle == handle)
    }

    pub(crate) const fn view_changes(&self) -> u64 {
        self.view_changes
    }

    /// Does nothing if a later change has ended since.
    pub(crate) fn forget_recent(&mut self, changes: u64) {
        if self.view_changes == changes {
            self.recent = BySlot::default();
        }
    }

    /// Ends the view change. Returns the delayed messages and the interrupted clients that waited for its end.
    pub(crate) fn finish(&mut self, has_offline_store: bool) -> (Vec<Delayed>, ConnectedAtFailure) {
        let Self { sessions, newcomers, delayed, connected, mut recent, view_changes } = std::mem::take(self);
        sessions.0.iter().flatten().for_each(|one| recent.insert(one.handle.slot, one.handle));
        (self.recent, self.view_changes) = (recent, view_changes + 1);
        if has_offline_store {
            self.newcomers = newcomers;
            self.newcomers.extend(sessions.0.into_iter().flatten().map(|one| (one.handle.slot, one)));
        }
        (delayed, connected)
    }
}
