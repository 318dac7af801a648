//! Starts openraft at the first request of a group, and again after a write error has ended it.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use tokio::sync::Mutex;

use super::Raft;
use super::network::Peers;
use super::storage::Storage;
use crate::node::Handoff;
use crate::timeouts;

/// Holds the node's only instance.
#[derive(Default)]
pub(crate) struct InstanceSlot(Mutex<Option<Arc<Instance>>>);

pub(super) struct Instance {
    pub(super) raft: Raft,
    pub(super) storage: Storage,
    pub(super) peers: Peers,
    /// Locked for a whole submission, so that no other one changes the voters meanwhile.
    pub(super) election_timeout: Mutex<Duration>,
}

impl InstanceSlot {
    /// `None` if the node has another group or directory, or cannot save.
    pub(super) async fn get(&self, handoff: &Arc<Handoff>, group: u64, directory: u64) -> Option<Arc<Instance>> {
        let mut slot = self.0.lock().await;
        {
            let saved = &handoff.state.lock().saved;
            saved.group().filter(|own| own.id == group && saved.directory == directory)?;
        }
        slot.take_if(|it| !it.storage.is_usable() || it.raft.metrics().borrow().running_state.is_err());
        if slot.is_none() {
            let (storage, peers) = (Storage::open(handoff, group, directory)?, Peers::new(handoff, group));
            storage.save().await.ok()?; // Raft assumes that everything it reads is durable
            let raft = Raft::new(directory, config().into(), peers.clone(), storage.clone(), storage.clone());
            let raft = Box::pin(raft).await;
            if let Err(error) = &raft
                && let Some(count) = handoff.logs.start_raft.record()
            {
                tracing::error!(count, %error, "cannot start Raft");
            }
            let raft = raft.ok()?;
            let election_timeout = Mutex::new(*timeouts::ELECTION.start());
            *slot = Some(Arc::new(Instance { raft, storage, peers, election_timeout }));
        }
        slot.clone()
    }

    /// Ends the instance of a group that the node has left. It would keep calling its followers.
    pub(crate) fn drop_outdated(&self) {
        if let Ok(mut slot) = self.0.try_lock() {
            slot.take_if(|instance| !instance.storage.is_usable());
        }
    }
}

fn config() -> Config {
    let request = timeouts::REQUEST_TIMEOUT.as_millis() as u64;
    Config {
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        // A stale directory may name itself the only voter, so a restarted node waits for a coordinator's poll.
        enable_leader_restore: Some(false),
        // A voter may start from an old snapshot of its directory. Without this flag, the leader would not resend its log.
        // Its old vote can cause a second line of views, which `View::knows_members_of` detects.
        allow_log_reversion: Some(true),
        // Without timers, these only limit how long an answer may take.
        heartbeat_interval: request,
        election_timeout_min: request + 1,
        election_timeout_max: 2 * request,
        install_snapshot_timeout: request,
        backoff: Some(format!("{}ms", timeouts::RETRY.end().as_millis())),
        // A leader that has given up its vote still writes the view without it.
        removed_leader_step_down: StepDownPolicy::Never,
        // A snapshot is no larger than an entry.
        snapshot_policy: SnapshotPolicy::LogsSinceLast(1),
        // The slower follower of two is often one entry behind.
        max_in_snapshot_log_to_keep: 4,
        ..Config::default()
    }
}
