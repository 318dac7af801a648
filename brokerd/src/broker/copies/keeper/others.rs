//! The other nodes, as a holder of copies sees them.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::registry::{Boxed, Elsewhere, Epoch, Owned};

pub(in crate::broker::copies) trait Others: Send + Sync {
    fn hears(&self, node: &str) -> bool;
    /// The time since the link to a node closed. Zero while it is open.
    fn lost_for(&self, node: &str) -> Duration;
    fn names(&self) -> Vec<String>;
    /// Has one of them, or this node, take a session. False if it did not.
    fn give(&self, owned: Owned, expiry: u32) -> Boxed<'_, bool>;
    /// Whether the client of a session has connected since.
    fn is_back<'a>(&'a self, client_id: &'a Arc<str>, epoch: Epoch) -> Boxed<'a, bool>;
}

impl Others for Cluster {
    fn hears(&self, node: &str) -> bool {
        Self::hears(self, node)
    }

    fn lost_for(&self, node: &str) -> Duration {
        Self::lost_for(self, node)
    }

    fn names(&self) -> Vec<String> {
        Elsewhere::others(&*self.claims())
    }

    fn give(&self, owned: Owned, expiry: u32) -> Boxed<'_, bool> {
        Box::pin(async move {
            let claims = self.claims();
            let heir = claims.heir(&owned.client_id);
            claims.bequeath(owned, expiry, &heir).await
        })
    }

    fn is_back<'a>(&'a self, client_id: &'a Arc<str>, epoch: Epoch) -> Boxed<'a, bool> {
        Box::pin(async move { Elsewhere::is_back(&*self.claims(), client_id, epoch).await })
    }
}
