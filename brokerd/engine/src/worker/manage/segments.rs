//! Answers other nodes about segments, and deletes what no session needs of the segments on this node.
//! docs/contributing/decisions/0093-a-backlog-stays-in-a-segment.md

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{Boxed, ClusterRegistry};
use mqtt::session::Segment;
use proto::peer::queue_request::What;
use proto::peer::{QueueAnswer, QueueRequest, SegmentReference};
use store::{SegmentPage, SegmentReader, StoreError, segment_client_id};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::worker::parts::segments::{POLL_TIMEOUT, add_reference};
use crate::worker::shard::{Shard, segments};
use crate::worker::transfer::segments::{SegmentFinder, answer};
use crate::worker::workers::Workers;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Each reference in the cluster makes the polls this much rarer.
const TIME_PER_REFERENCE: Duration = Duration::from_micros(100);

impl Workers {
    /// See [`brokerd_base::registry::LocalSessions::answer_about_queue`].
    pub(crate) async fn answer_queue_request(&self, request: QueueRequest) -> Option<QueueAnswer> {
        match request.what? {
            What::Read(read) => answer(&self.mailboxes, read).await,
            What::References(_) => {
                let references = self.references().await?.into_iter().map(|(id, first)| SegmentReference { id, first });
                Some(QueueAnswer { references: references.collect(), ..QueueAnswer::default() })
            }
        }
    }

    /// The first number that this node's sessions need of each segment, also after a crash.
    async fn references(&self) -> Option<BTreeMap<u64, u64>> {
        let mut all = BTreeMap::new();
        for worker in self.worker_ids() {
            let report = |shard: &mut Shard| {
                let needed = segments::references(shard)?;
                Some(((!needed.is_empty()).then(|| shard.when_committed()), needed))
            };
            let (committed, needed) = self.call(worker, report).await??;
            if let Some(committed) = committed {
                committed.await.ok()?.then_some(())?;
            }
            needed.into_iter().for_each(|(id, first)| add_reference(&mut all, id, first));
        }
        Some(all)
    }

    /// Like [`Self::references`] for the whole cluster. `None` unless every member has answered.
    async fn poll_references(&self, cluster: &Arc<dyn ClusterRegistry>) -> Option<BTreeMap<u64, u64>> {
        let (others, mut answers) = (cluster.others(), JoinSet::new());
        for node in others.clone() {
            let (cluster, request) = (cluster.clone(), QueueRequest { what: Some(What::References(<_>::default())) });
            answers
                .spawn(brokerd_base::boxed(async move { cluster.ask_about_queue(node, request, POLL_TIMEOUT).await }));
        }
        let mut all = self.references().await?;
        while let Some(answer) = answers.join_next().await {
            answer.ok()??.references.into_iter().for_each(|it| add_reference(&mut all, it.id, it.first));
        }
        (cluster.others() == others).then_some(all)
    }

    /// Deletes the messages of this node's segments that their sessions have taken over, and the segments of sessions that
    /// have ended. It never returns.
    pub async fn trim_segments(self) {
        let parts = self.call(0, |shard| Some((shard.shared().store.clone()?, shard.shared().cluster.clone())));
        let Some((store, cluster)) = parts.await.flatten() else { return std::future::pending().await };
        let mut rest = POLL_INTERVAL;
        loop {
            sleep(std::mem::replace(&mut rest, POLL_INTERVAL)).await;
            // A segment that begins during the poll may be missing from the answers.
            let replicas = store.kept_replicas().ids();
            let may_hold = self.holds_segments.swap(false, std::sync::atomic::Ordering::Relaxed);
            let held = if may_hold { self.call_all(segments::held).await.concat() } else { Vec::new() };
            self.holds_segments.fetch_or(!held.is_empty(), std::sync::atomic::Ordering::Relaxed);
            if held.is_empty() && replicas.is_empty() {
                continue;
            }
            let Ok(Some(needed)) = timeout(POLL_TIMEOUT, self.poll_references(&cluster)).await else { continue };
            rest += TIME_PER_REFERENCE.mul_f64(needed.len() as f64);
            replicas.into_iter().filter(|id| !needed.contains_key(id)).for_each(|id| store.kept_replicas().remove(id));
            for id in held {
                self.trim_segment(id, needed.get(&id).copied()).await;
            }
        }
    }

    /// Keeps the pace of the store.
    async fn trim_segment(&self, id: u64, first: Option<u64>) -> Option<()> {
        let worker = self.worker_of(&segment_client_id(id));
        let step = move |shard: &mut Shard| segments::trim(shard, id, first).then(|| shard.when_committed());
        while self.call(worker, step).await??.await.ok()? {}
        None
    }

    /// The segments on this node, and those that each of its sessions refers to. A simulation needs them to tell which
    /// messages it destroys with a disk.
    pub async fn segments(&self) -> (Vec<u64>, Vec<(Arc<str>, u64)>) {
        (self.call_all(segments::held).await.concat(), self.call_all(segments::readers).await.concat())
    }

    /// How many messages of long queues, bridges and histories a drain has yet to give to other nodes.
    pub async fn count_unmoved_messages(&self) -> u64 {
        self.call_all(segments::count_unmoved).await.into_iter().sum()
    }
}

impl SegmentReader for Workers {
    fn read(&self, segment: Segment) -> Boxed<'_, Result<SegmentPage, StoreError>> {
        Box::pin(async move {
            let missing = || StoreError::Unavailable("no node has the backlog of a session: start all nodes".into());
            let finder = self.call(0, |shard| SegmentFinder::new(shard.shared())).await.ok_or_else(missing)?;
            finder.read(segment, None).await?.map(|(page, _)| page).ok_or_else(missing)
        })
    }
}
