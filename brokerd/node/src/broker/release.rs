//! Frees the directory and the addresses of a stopped node, for a process that goes on.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Broker;

/// Requests to peers end within this time.
const TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Broker {
    /// Like [`Self::stop`], and another node can start in its place. The caller may keep a store that it has given.
    pub async fn stop_and_release(self, owns_store: bool) {
        let cluster = self.cluster.clone();
        let status = self.status.clone(); // the HTTP servers share it
        let store = self.store.clone().filter(|_| owns_store);
        let data = self.data.clone();
        self.stop().await;
        cluster.into_iter().for_each(|cluster| cluster.drop_handlers());
        let released = async {
            drop_as_last_owner(status).await;
            if let Some(store) = store {
                drop_as_last_owner(store).await;
            }
            drop_as_last_owner(data).await;
        };
        if timeout(TIMEOUT, released).await.is_err() {
            tracing::warn!("a task of the stopped node still uses node.data_dir: another node cannot start there yet");
        }
    }
}

/// Cancelled tasks drop their references only when their threads run them again.
async fn drop_as_last_owner<T: ?Sized>(shared: Arc<T>) {
    while Arc::strong_count(&shared) > 1 {
        sleep(POLL_INTERVAL).await;
    }
}
