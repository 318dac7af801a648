//! Gives the workers the settings of a reloaded configuration, and applies changed listeners to connected clients.

use std::sync::Arc;

use brokerd_config::Config;

use crate::worker::settings::rewrite::{AutoSubscription, Rewrite};
use crate::worker::settings::settings;
use crate::worker::shard::Shard;
use crate::worker::shared::Shared;
use crate::worker::workers::Workers;

impl Workers {
    /// Makes all workers use the limits and rewrite rules of `config`, and the current access rules. Keys that need a
    /// restart must have their running values.
    pub async fn reconfigure(&self, config: &Config) {
        let Some(old) = self.call(0, |shard| shard.shared().clone()).await else { return }; // the node is stopping
        let settings = settings(config, self.queue_problems.clone()).with_histories(&self.histories.configured.lock());
        let rewrite = Rewrite::new(&config.rewrite, settings.decode);
        let auto_subscribe = config.auto_subscribe.iter().map(AutoSubscription::new).collect();
        let new = Arc::new(Shared { settings, rewrite, auto_subscribe, ..Shared::clone(&old) });
        let exchange = move |shard: &mut Shard| {
            shard.reconfigure(new);
            shard.reload_policy()
        };
        let former = self.call_each(exchange).await;
        // Freeing the rules of a million users takes a while, so a separate thread does it.
        drop(brokerd_base::blocking(move || drop(former)));
    }

    /// Gives connected clients the current limits of their listeners. Disconnects anonymous clients that need a login
    /// now, and clients whose mountpoint has changed. Returns their number.
    pub async fn follow_listeners(&self) -> u64 {
        self.close_connections_paged(Shard::reload_listeners).await
    }
}
