//! Message histories: keeps each on one node of the cluster, and searches them. A history is a persistent session
//! without a client, so stores, replicas, drains and backups treat it like any other.

mod births;
mod cursor;
mod filters;
mod merge;
mod recorder;
mod replay;
mod scan;
mod search;
mod survey;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::alarms::Board;
use brokerd_cluster::Cluster;
use brokerd_engine::worker::{HistoryStatus, Workers};
use parking_lot::Mutex;
use prost::Message;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryReply, QueryRequest};
use proto::peer::Call;
pub use search::SearchError;
use tokio::sync::Semaphore;

use crate::drain::Drain;

pub struct Histories {
    node: String,
    workers: Workers,
    cluster: Option<Cluster>,
    drain: Drain,
    alarms: Arc<Board>,
    /// Held during a check of the histories.
    missing: tokio::sync::Mutex<recorder::MissingHistories>,
    /// As of the last check.
    local: Mutex<Vec<HistoryStatus>>,
    scans: Semaphore,
    filters: Mutex<filters::ClusterFilters>,
    /// By the name of the history.
    births: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<births::BirthIndex>>>>,
}

impl Histories {
    #[must_use]
    pub fn new(
        node: String,
        workers: Workers,
        cluster: Option<Cluster>,
        drain: Drain,
        alarms: Arc<Board>,
    ) -> Arc<Self> {
        let scans = Semaphore::new(scan::MAX_SCANS);
        let (missing, local, births, filters) = Default::default();
        Arc::new(Self { node, workers, cluster, drain, alarms, missing, local, scans, births, filters })
    }

    /// The histories of this node about a second ago, for metrics.
    #[must_use]
    pub fn last_statuses(&self) -> Vec<HistoryStatus> {
        self.local.lock().clone()
    }

    /// Answers the questions that nodes ask each other.
    pub(crate) async fn answer(&self, question: &Question) -> Option<Answer> {
        match question {
            Question::LocalHistories(_) => Some(Answer::Histories(self.describe_local().await)),
            Question::HistoryScan(scan) => Some(self.scan(scan).await.map_or_else(Answer::Error, Answer::HistoryScan)),
            Question::ReplayDelivery(delivery) => Some(self.deliver_replayed(delivery).await),
            _ => None,
        }
    }

    async fn ask(&self, node: &str, question: Question, timeout: Duration) -> Result<Option<Answer>, String> {
        let asking = async {
            let Some(cluster) = self.cluster.as_ref().filter(|_| node != self.node) else {
                return Ok(self.answer(&question).await);
            };
            let request = QueryRequest { question: Some(question), ..QueryRequest::default() };
            let reply = cluster.ask(node, Call::Query(request.into()), timeout).await.map_err(|it| it.to_string())?;
            QueryReply::decode(reply)
                .map(|it| it.answer)
                .map_err(|it| format!("the answer of `{node}` is unreadable: {it}"))
        };
        let late = |_| format!("`{node}` or its store has not answered within {timeout:?}");
        tokio::time::timeout(timeout, asking).await.map_err(late)?
    }
}
