//! Records in the file `view` how many commits clients may rely on. A node that returns compares this number with that of
//! the replica from which its sessions were imported.

use std::sync::Arc;

use mqtt::MessageId;
use store::{NoteKey, Op};
use tokio::time::{sleep, timeout};

use super::node::{Handoff, Role, State};
use super::proof::Acknowledged;
use super::timeouts;

/// Changes whenever a commit may have succeeded without its replica. `None` while one can.
fn tenure(state: &State) -> Option<(u64, u64)> {
    let is_serving = state.role == Role::Member && state.service.is_serving() && !state.is_replica_suspended;
    is_serving.then_some((state.label?.store, state.saved.view.as_ref()?.number))
}

impl State {
    pub(super) fn acknowledged(&self) -> Option<Acknowledged> {
        let store = self.label?.store;
        // A new store serves for some seconds before its first number is saved.
        let none_saved = (store != 0).then_some(Acknowledged { store, commits: Some(0) });
        self.saved.acknowledged.filter(|it| it.store == store).or(none_saved)
    }
}

impl Handoff {
    pub(super) async fn save_acknowledged(self: Arc<Self>) {
        loop {
            sleep(timeouts::ACKNOWLEDGED_INTERVAL).await;
            if self.note_acknowledged().await.is_some() {
                self.save().await;
            }
        }
    }

    /// `None` if nothing has changed.
    pub(super) async fn note_acknowledged(&self) -> Option<()> {
        let before @ (store, _) = tenure(&self.state.lock())?;
        let commits = self.outgoing.commits();
        let saved = self.state.lock().saved.acknowledged.filter(|saved| saved.store == store);
        if !self.is_durable() || saved.and_then(|saved| saved.commits).is_some_and(|saved| commits == saved + 1) {
            return None;
        }
        // This commit waits until the replica has all earlier ones. It also puts the replica two commits ahead of any
        // snapshot that lacks one of them, and a crash explains only a lead of one.
        let no_change = Op::DropNote(NoteKey::Outbox(MessageId { origin: 0, worker: 0, sequence: 0 }));
        timeout(timeouts::LAST_JOBS_TIMEOUT, self.parts.store.write(vec![no_change])).await.ok()?.ok()?;
        let mut state = self.state.lock();
        let current = Acknowledged { store, commits: Some(commits) };
        (tenure(&state) == Some(before)).then(|| state.saved.acknowledged = Some(current))
    }
}
