//! Messages for failed nodes, held until other nodes have their sessions.

use std::collections::HashMap;
use std::sync::Arc;

use mqtt::message::SharedMessage;
use tokio::time::Instant;

use crate::router::Outbound;

pub(crate) type Orphans = HashMap<Arc<str>, Held>;

pub(crate) struct Held {
    pub(crate) since: Instant,
    pub(crate) messages: Vec<Outbound>,
    /// Messages that are being matched again.
    pub(crate) under_way: Vec<SharedMessage>,
}

impl Held {
    pub(crate) fn all(&self) -> impl Iterator<Item = SharedMessage> {
        self.under_way.iter().cloned().chain(self.messages.iter().map(|outbound| outbound.message.clone()))
    }
}

impl Default for Held {
    fn default() -> Self {
        Self { since: Instant::now(), messages: Vec::new(), under_way: Vec::new() }
    }
}
