//! What a worker has loaded in the current change of the view.

use std::sync::Arc;

use mqtt::MessageId;
use platform::hash::HashMap;
use store::{Delayed, Receipts};

use super::mailbox::worker_among;
use crate::registry::{Audience, Epoch, is_from_outbox};
use crate::worker::sessions::seen::{Noted, Seen};
use crate::worker::sessions::table::SessionHandle;

/// The clients that were connected when their node failed.
type Connected = Vec<(Arc<str>, Epoch)>;

#[derive(Default)]
pub(crate) struct Recovered {
    sessions: HashMap<u32, Session>,
    /// The sessions that have come to this worker since a store went offline. The worker's watermarks do not say which
    /// messages from that store's outbox they have.
    newcomers: HashMap<u32, Session>,
    delayed: Vec<Delayed>,
    connected: Connected,
}

struct Session {
    handle: SessionHandle,
    /// What it had received before the failure.
    receipts: Arc<Receipts>,
    /// What was replayed to it since. A change of the view may begin again.
    replayed: Option<Box<Seen>>,
}

impl Recovered {
    pub(crate) fn add_session(&mut self, handle: SessionHandle, receipts: Arc<Receipts>) {
        self.sessions.insert(handle.slot, Session { handle, receipts, replayed: None });
    }

    pub(crate) fn add_newcomer(&mut self, handle: SessionHandle) {
        self.newcomers.insert(handle.slot, Session { handle, receipts: Arc::default(), replayed: None });
    }

    pub(crate) fn add_connected(&mut self, client_id: Arc<str>, epoch: Epoch) {
        self.connected.push((client_id, epoch));
    }

    pub(crate) fn add_delayed(&mut self, delayed: Vec<Delayed>) {
        self.delayed.extend(delayed);
    }

    /// Whether a session lacks a replayed message. `None` if the worker's watermarks decide. Call this once for each replay.
    pub(crate) fn lacks(
        &mut self,
        handle: SessionHandle,
        client_id: &str,
        id: MessageId,
        audience: Audience,
    ) -> Option<bool> {
        let newcomer = self.newcomers.get_mut(&handle.slot).filter(|_| audience != Audience::Recovered);
        let session =
            self.sessions.get_mut(&handle.slot).into_iter().chain(newcomer).find(|one| one.handle == handle)?;
        let is_stored =
            is_from_outbox(id) && session.receipts.has(id, |workers| worker_among(client_id, workers.into()));
        Some(!is_stored && session.replayed.get_or_insert_default().note((id, None)) != Noted::Duplicate)
    }

    /// Ends the change of the view, and returns what has waited for that.
    pub(crate) fn finish(&mut self, has_offline_store: bool) -> (Vec<Delayed>, Connected) {
        let Self { sessions, newcomers, delayed, connected } = std::mem::take(self);
        if has_offline_store {
            self.newcomers = newcomers;
            self.newcomers.extend(sessions);
        }
        (delayed, connected)
    }
}
