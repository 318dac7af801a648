//! Adapters for programs that were written for version 0.1.0.

use std::sync::Arc;

use brokerd_base::alarms::Board;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Bridges, ConfiguredBridges, stop_all};

impl Bridges {
    /// Runs the bridges that were given to [`Self::new`] until `stop`. Their sessions exist when this returns.
    #[deprecated(note = "use `reconfigure`, `watch` and `stop`")]
    pub async fn start(self: &Arc<Self>, tasks: &TaskTracker, alarms: Arc<Board>, stop: CancellationToken) {
        let initial = match &*self.configured.lock().await {
            ConfiguredBridges::Pending(config) => Some(config.clone()),
            ConfiguredBridges::Active(_) | ConfiguredBridges::Stopped => None,
        };
        if let Some(config) = initial {
            self.reconfigure(&config).await;
        }
        self.watch(tasks, alarms, stop.clone());
        let this = self.clone();
        tasks.spawn(brokerd_base::boxed(async move {
            stop.cancelled().await;
            // `Self::stop` would also disconnect all clients.
            *this.configured.lock().await = ConfiguredBridges::Stopped;
            stop_all(&this.all()).await;
        }));
    }
}
