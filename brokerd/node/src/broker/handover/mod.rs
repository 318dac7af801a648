//! Gives acknowledged messages to another node, and deletes them only after its confirmation.
//! docs/contributing/decisions/0074-data-is-deleted-only-with-proof.md

mod delayed;
mod superseded;

use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_base::registry::{Boxed, ClusterRegistry};
use brokerd_base::time::NodeClock;
use brokerd_cluster::{Cluster, RequestHandler};
use brokerd_engine::worker::Workers;
use bytes::Bytes;
use proto::peer::handover::Item;
use proto::peer::{Call, Handover as Request};

use super::NodeParts;

/// The receiver may first have to read a long queue.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Answer {
    /// The sender keeps the messages.
    NotTaken,
    Taken,
    /// Their client has asked for a clean start, or another user has its client id.
    Unwanted,
    /// The sender keeps the messages at these ascending places of its page.
    TakenExcept(Vec<u64>),
}

impl Answer {
    fn encode(self) -> Vec<u8> {
        match self {
            Self::NotTaken => vec![0],
            Self::Taken => vec![1],
            Self::Unwanted => vec![2],
            Self::TakenExcept(places) => [3].into_iter().chain(places.into_iter().flat_map(u64::to_be_bytes)).collect(),
        }
    }

    fn decode(bytes: &[u8]) -> Self {
        match bytes {
            [1] => Self::Taken,
            [2] => Self::Unwanted,
            [3, rest @ ..] if let (places, []) = rest.as_chunks() => {
                Self::TakenExcept(places.iter().copied().map(u64::from_be_bytes).collect())
            }
            _ => Self::NotTaken,
        }
    }
}

pub(super) struct Handover {
    /// `None` on a standalone node, which only merges its own superseded sessions.
    cluster: Option<Cluster>,
    workers: Workers,
    node: String,
    time: NodeClock,
    has_store: bool,
    merges: superseded::OpenMerges,
}

impl Handover {
    pub(super) fn new(base: &NodeParts, cluster: Option<Cluster>) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            workers: base.workers.clone(),
            node: base.name.clone(),
            time: base.time,
            has_store: base.store.is_some(),
            merges: superseded::OpenMerges::default(),
        })
    }

    pub(super) fn start(base: &NodeParts, cluster: &Cluster) -> Arc<Self> {
        let handover = Self::new(base, Some(cluster.clone()));
        cluster.answer_handovers_with(Arc::new(Responder(Arc::downgrade(&handover))));
        handover
    }

    fn peers(&self) -> Vec<String> {
        self.cluster.iter().flat_map(|cluster| ClusterRegistry::others(&*cluster.claims())).collect()
    }

    /// `node` may be this one.
    async fn send(&self, node: &str, item: Item) -> Answer {
        let timeout = if matches!(item, Item::Queue(_)) { QUEUE_TIMEOUT } else { REQUEST_TIMEOUT };
        let request = Request { wall: self.time.read().wall, item: Some(item) };
        let Some(cluster) = self.cluster.as_ref().filter(|_| node != self.node) else {
            return self.receive(request).await;
        };
        let answer = cluster.ask(node, Call::Handover(request), timeout).await;
        answer.map_or(Answer::NotTaken, |bytes| Answer::decode(&bytes))
    }

    async fn receive(&self, request: Request) -> Answer {
        let clock_offset = self.time.read().wall.wrapping_sub(request.wall).cast_signed();
        let answer = match request.item {
            Some(Item::Delayed(rows)) => self.receive_delayed(&rows, clock_offset).await,
            Some(Item::Queue(page)) => self.receive_queue(page, clock_offset).await,
            None => None,
        };
        answer.unwrap_or(Answer::NotTaken)
    }
}

/// Weak, because `Handover` holds the cluster.
struct Responder(Weak<Handover>);

impl RequestHandler for Responder {
    fn answer(&self, call: Call) -> Boxed<'_, Option<Bytes>> {
        Box::pin(async move {
            let Call::Handover(request) = call else { return None };
            Some(self.0.upgrade()?.receive(request).await.encode().into())
        })
    }
}
