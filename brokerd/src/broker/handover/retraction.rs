//! Tells all nodes which routed messages were refused after all. Their publishers still have them.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::boxed;
use brokerd_base::registry::ClusterRegistry;
use brokerd_engine::internal::{retract, take_late_refusals};
use brokerd_engine::worker::Workers;
use mqtt::MessageId;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Answer, Handover, Item};

/// Each retraction makes every worker scan a table.
const MIN_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Retraction {
    #[prost(message, repeated, tag = "1")]
    ids: Vec<Id>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Id {
    #[prost(fixed64, tag = "1")]
    origin: u64,
    #[prost(uint32, tag = "2")]
    worker: u32,
    #[prost(uint64, tag = "3")]
    sequence: u64,
}

/// Runs until it is dropped. A peer that does not answer keeps its copies.
pub(in crate::broker) async fn retract_late_refusals(workers: Workers, peers: Option<Arc<Handover>>) {
    loop {
        let ids = take_late_refusals(&workers).await;
        let mut requests = JoinSet::new();
        if let Some(handover) = &peers {
            let to_wire = |id: &MessageId| Id { origin: id.origin, worker: id.worker.into(), sequence: id.sequence };
            for node in ClusterRegistry::others(&*handover.cluster.claims()) {
                let item = Item::Retraction(Retraction { ids: ids.iter().map(to_wire).collect() });
                let handover = handover.clone();
                requests.spawn(boxed(async move { handover.send(&node, item).await }));
            }
        }
        retract(&workers, &ids).await;
        requests.join_all().await;
        sleep(MIN_INTERVAL).await;
    }
}

pub(super) async fn receive(workers: &Workers, retraction: Retraction) -> Option<Answer> {
    let from_wire =
        |id: Id| Some(MessageId { origin: id.origin, worker: id.worker.try_into().ok()?, sequence: id.sequence });
    let ids: Vec<MessageId> = retraction.ids.into_iter().map(from_wire).collect::<Option<_>>()?;
    retract(workers, &ids).await;
    Some(Answer::Taken)
}
