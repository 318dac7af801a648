//! The `$SYS` tree: this node's metrics as retained messages, published periodically to its own subscribers. They are
//! never forwarded, so a subscriber sees the node that it is connected to.
//!
//! They are stored apart from clients' retained messages, whose limits and replication do not apply to them.

mod heap;
mod load;
#[cfg(test)]
mod tests;
mod tree;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::{Counter, Counters, Metrics};
use brokerd_base::retain::{Limits, Retained};
use brokerd_base::router::{Delivery, Index, Mailboxes, Matches};
use brokerd_base::time::{self, NodeClock};
pub use heap::{Heap, heap};
use load::Loads;
use mqtt::Message;
use tokio_util::sync::CancellationToken;
use tree::Snapshot;

/// More topics than the tree will ever have.
const LIMITS: Limits = Limits { max_messages: 4096, max_bytes: 4 << 20 };

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The names of the nodes that are up, including this one.
    pub brokers: Vec<String>,
    /// With the names of `broker stats`.
    pub stats: Vec<(&'static str, u64)>,
    /// Connections that clients opened since the start, including refused ones.
    pub sockets: u64,
    /// The maximum of simultaneously connected clients.
    pub most_clients: u64,
    /// Messages sent to clients that have not fully acknowledged them.
    pub in_flight: u64,
    /// Retained messages, and messages for each client.
    pub stored: u64,
    /// The length of their topics, properties and payloads.
    pub stored_bytes: u64,
    pub heap: Option<Heap>,
}

pub type Gather = Box<dyn Fn() -> Pin<Box<dyn Future<Output = Figures> + Send>> + Send + Sync>;

pub struct Sources {
    pub node: String,
    pub version: &'static str,
    pub time: NodeClock,
    pub metrics: Metrics,
    pub gather: Gather,
}

pub struct Sys {
    sources: Sources,
    counters: Arc<Counters>,
    tree: Arc<Retained>,
    index: Arc<Index>,
    mailboxes: Arc<dyn Mailboxes>,
    loads: Loads,
    /// The uptime at the last publication.
    last_uptime: Duration,
}

/// Creates the empty store for the latest values. Also give it to the workers, because new subscribers read it.
#[must_use]
pub fn store() -> Arc<Retained> {
    Arc::new(Retained::new(LIMITS))
}

impl Sys {
    #[must_use]
    pub fn new(sources: Sources, tree: Arc<Retained>, index: Arc<Index>, mailboxes: Arc<dyn Mailboxes>) -> Self {
        let counters = sources.metrics.block();
        Self { sources, counters, tree, index, mailboxes, loads: Loads::default(), last_uptime: Duration::ZERO }
    }

    /// Publishes every `interval` until `stop`.
    pub async fn run(mut self, interval: Duration, stop: CancellationToken) {
        while tokio::time::timeout(interval, stop.cancelled()).await.is_err() {
            self.publish().await;
        }
    }

    pub async fn publish(&mut self) {
        let figures = (self.sources.gather)().await;
        let metrics = self.sources.metrics.totals();
        let counters: Vec<_> = metrics.iter().copied().chain([(load::SOCKETS_COUNTER, figures.sockets)]).collect();
        let uptime = self.sources.time.uptime();
        self.loads.observe(&counters, uptime.saturating_sub(self.last_uptime));
        self.last_uptime = uptime;
        let values = tree::values(&Snapshot {
            node: &self.sources.node,
            version: self.sources.version,
            uptime,
            unix_seconds: time::wall().as_secs(),
            figures: &figures,
            metrics: &metrics,
            loads: &self.loads,
        });
        self.send(values);
    }

    /// Stores the values for later subscribers, and delivers them to current ones at QoS 0, with one batch for each
    /// worker.
    fn send(&self, values: Vec<(String, String)>) {
        let mut batches: Vec<Vec<Delivery>> = (0..self.mailboxes.workers()).map(|_| Vec::new()).collect();
        let mut matches = Matches::default();
        for (topic, value) in values {
            let mut message = Message::new(&topic, &[], value.as_bytes());
            message.retain = true;
            let message = Arc::new(message);
            if self.tree.set(message.clone()).is_err() {
                self.counters.inc(Counter::MessagesDropped);
            }
            matches.clear();
            self.index.matches(&topic, &mut matches);
            matches.local.sort_unstable_by_key(|subscriber| (subscriber.worker, subscriber.session, subscriber.serial));
            for subscribers in matches.local.chunk_by(|a, b| a.worker == b.worker) {
                let worker = subscribers[0].worker;
                let (message, subscribers) = (message.clone(), subscribers.into());
                let delivery = Delivery { message, subscribers, shared: None, publisher: 0 };
                batches[usize::from(worker)].push(delivery);
            }
        }
        for (worker, batch) in (0_u16..).zip(batches) {
            if batch.is_empty() {
                continue;
            }
            if self.mailboxes.is_full(worker) {
                self.counters.add(Counter::MessagesDropped, batch.len() as u64); // the next round has newer values
            } else {
                self.mailboxes.deliver(worker, batch, None);
            }
        }
    }
}
