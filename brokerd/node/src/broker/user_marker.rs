//! The stamp of the latest change of the user database, in a shared store. It tells a node that its own copy is
//! outdated, even while all other nodes are down.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::identities::Identities;
use store::{Op, Stamp, Store, StoreError};

use super::stored_config::markers;

/// The marker is stored as a deleted retained message.
const TOPIC: &str = "+/users";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// An import changes thousands of rows a second.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct UserMarker {
    identities: Identities,
    store: Arc<Store>,
}

impl UserMarker {
    /// `None` without a user database, or without a shared store.
    pub(super) fn new(base: &super::NodeParts) -> Option<Self> {
        Some(Self { identities: base.identities.clone()?, store: base.shared_store()? })
    }

    /// Call this before the node loads sessions.
    pub(super) async fn load(&self) -> Result<(), StoreError> {
        let marked = self.read().await?;
        self.identities.set_behind(marked > self.newest());
        Ok(())
    }

    /// Runs until dropped.
    pub(super) async fn run(self) {
        tokio::join!(self.write_changes(), self.follow());
    }

    fn newest(&self) -> u64 {
        *self.identities.watch_newest().borrow()
    }

    async fn read(&self) -> Result<u64, StoreError> {
        Ok(markers::read_with_prefix(&self.store, TOPIC).await?.remove("").unwrap_or_default())
    }

    /// The store keeps the highest stamp. [`Self::follow`] repeats a write that fails.
    async fn write(&self) {
        let stamp = Stamp { hlc: self.newest(), node: 0 };
        let marker = Op::PutRetained { topic: TOPIC.into(), stamp, message: None, expires_at: None };
        if let Err(error) = self.store.write(vec![marker]).await {
            tracing::debug!(%error, "cannot mark the latest change of the user database");
        }
    }

    async fn write_changes(&self) {
        let mut newest = self.identities.watch_newest();
        while newest.changed().await.is_ok() {
            self.write().await;
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
    }

    /// A marker counts only if it is still ahead a moment later, because its row may be on its way.
    async fn follow(&self) {
        let mut has_warned = false;
        loop {
            let marked = self.read().await;
            if marked.as_ref().is_ok_and(|marked| *marked < self.newest()) {
                self.write().await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let Ok(marked) = marked else { continue };
            let is_behind = marked > self.newest();
            let was_behind = self.identities.set_behind(is_behind);
            if is_behind && !has_warned {
                tracing::warn!(
                    "the user database lacks changes of another node, so this node keeps stored sessions that it would \
                     end: start that node, or repeat its changes if it is lost"
                );
            }
            has_warned = is_behind;
            if was_behind && !is_behind {
                self.identities.review_everybody().await;
            }
        }
    }
}
