//! Runs one bridge while this node has its session, and waits while another node has it.

use std::sync::Arc;
use std::time::Duration;

use bridge::{Machine, Settings};
use brokerd_config::Bridge;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::Shared;
use super::driver::Driver;
use super::queue::Queue;
use super::status::Status;

/// How often a node checks whether it must run a bridge of another node.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);

/// An operator's query or command.
pub(super) type Command = Box<dyn FnOnce(&mut Machine) + Send>;

pub(super) struct Runner {
    pub(super) bridge: Arc<Bridge>,
    pub(super) settings: Settings,
    pub(super) shared: Arc<Shared>,
    pub(super) status: Arc<Status>,
    pub(super) commands: mpsc::Receiver<Command>,
    pub(super) stop: CancellationToken,
}

impl Runner {
    /// Drops `prepared` once messages wait in the session, or if another node has it.
    pub(super) async fn run(mut self, prepared: oneshot::Sender<()>) {
        let (mut prepared, stop) = (Some(prepared), self.stop.clone());
        while let Some(is_ready) = stop.run_until_cancelled(self.prepare()).await {
            drop(prepared.take());
            if is_ready {
                Driver::new(&mut self).run().await;
                self.status.carry_over_counters();
            } else {
                while self.commands.try_recv().is_ok() {} // their senders learn that no machine runs here
                let _ = timeout(STANDBY_INTERVAL, stop.cancelled()).await;
            }
        }
    }

    async fn prepare(&self) -> bool {
        if !self.shared.runs_on_this_node(&self.bridge).await {
            self.status.set_standby();
            return false;
        }
        self.status.set_starting();
        let prepared = Queue::prepare(&self.shared, &self.bridge).await;
        prepared.inspect_err(|failure| self.status.set_start_failed(&self.bridge.name, &failure.why)).is_ok()
    }
}
