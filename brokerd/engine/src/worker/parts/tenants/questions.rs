//! Questions to the other nodes about the clients of tenants at `max_connections`. Such a client may replace a connection
//! there, or one may have ended since the last exchange.

use std::sync::Arc;

use parking_lot::Mutex;
use platform::hash::HashMap;
use tokio::sync::{Notify, oneshot};

/// Further clients of a tenant are refused without a question, so that it cannot delay the questions of others.
const MAX_PER_TENANT: usize = 1024;

/// What other nodes have of a tenant and one of its clients.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionUsage {
    pub is_connected: bool,
    /// `None` if a node has not answered.
    pub connections: Option<u64>,
}

pub struct ConnectionQuestion {
    pub tenant: String,
    pub client_id: Arc<str>,
    pub answer: oneshot::Sender<ConnectionUsage>,
}

#[derive(Default)]
pub(crate) struct Questions {
    by_tenant: Mutex<HashMap<String, Vec<ConnectionQuestion>>>,
    added: Notify,
}

impl Questions {
    pub(crate) fn ask(&self, tenant: &str, client_id: Arc<str>) -> oneshot::Receiver<ConnectionUsage> {
        let (answer, answered) = oneshot::channel();
        let mut by_tenant = self.by_tenant.lock();
        let waiting = by_tenant.entry(tenant.to_owned()).or_default();
        if waiting.len() < MAX_PER_TENANT {
            waiting.push(ConnectionQuestion { tenant: tenant.to_owned(), client_id, answer });
            self.added.notify_one();
        }
        answered
    }

    pub(crate) async fn take(&self) -> Vec<ConnectionQuestion> {
        self.added.notified().await;
        std::mem::take(&mut *self.by_tenant.lock()).into_values().flatten().collect()
    }
}
