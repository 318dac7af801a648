//! Asks all nodes for their histories.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_cluster::{Cluster, MemberState};
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{Nothing, QueryHistories, QueryHistory, QueryHistoryFilter};
use tokio::task::JoinSet;

use super::Histories;

/// Together with a scan, this is within the default timeout of brokerctl.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// The answers, by the name of the history.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) running: BTreeMap<String, QueryHistory>,
    /// The section of the first node by name that has one.
    pub(super) configured: BTreeMap<String, (String, QueryHistory)>,
    pub(super) has_silent_node: bool,
}

impl Survey {
    fn add(&mut self, node: &str, row: QueryHistory) {
        if !row.node.is_empty() {
            self.running.insert(row.name.clone(), row);
        } else if self.configured.get(&row.name).is_none_or(|(other, _)| node < other.as_str()) {
            self.configured.insert(row.name.clone(), (node.to_owned(), row));
        }
    }

    /// One row for each history, ordered by name.
    pub(super) fn into_rows(mut self) -> Vec<QueryHistory> {
        for (name, (_, section)) in self.configured {
            self.running.entry(name).or_insert(section);
        }
        self.running.into_values().collect()
    }
}

impl Histories {
    /// All histories of the cluster. One that is unavailable has no node.
    pub async fn list(self: &Arc<Self>) -> QueryHistories {
        QueryHistories { rows: self.survey(|_| false).await.into_rows() }
    }

    /// Stops waiting for further nodes once the answers are enough.
    pub(super) async fn survey(self: &Arc<Self>, is_enough: impl Fn(&Survey) -> bool) -> Survey {
        let members = self.cluster.iter().flat_map(Cluster::members);
        let peers = members.filter(|it| !it.is_self && it.state != MemberState::Down).map(|it| it.name);
        let (mut requests, mut survey) = (JoinSet::new(), Survey::default());
        for node in peers.chain([self.node.clone()]).collect::<Vec<_>>() {
            let (this, question) = (self.clone(), Question::LocalHistories(Nothing {}));
            requests.spawn(brokerd_base::boxed(async move { (this.ask(&node, question, TIMEOUT).await, node) }));
        }
        while !is_enough(&survey)
            && let Some(answer) = requests.join_next().await
        {
            match answer {
                Ok((Ok(Some(Answer::Histories(all))), node)) => {
                    all.rows.into_iter().for_each(|it| survey.add(&node, it))
                }
                Ok((Ok(_), _)) => {}
                _ => survey.has_silent_node = true,
            }
        }
        survey
    }

    /// A row without a node for each section, and a row for each history that is here.
    pub(super) async fn describe_local(&self) -> QueryHistories {
        let mut all = QueryHistories::default();
        for section in self.workers.configured_histories() {
            let filters = section.filters.into_iter().map(|filter| (filter, 0)).collect();
            all.rows.push(settings_row(section.name, filters, section.keep, section.max_bytes));
        }
        for status in self.workers.local_histories().await {
            let mut row = settings_row(status.name, status.filters, status.keep, status.max_bytes);
            (row.node, row.messages, row.bytes) = (self.node.clone(), status.messages, status.bytes);
            (row.complete_since, row.resumed_at, row.oldest_at) =
                (status.complete_since, status.resumed_at, status.oldest_at);
            all.rows.push(row);
        }
        all
    }
}

pub(super) fn settings_row(name: String, filters: Vec<(String, u64)>, keep: Duration, max_bytes: u64) -> QueryHistory {
    let mut row = QueryHistory {
        name,
        keep_ms: u64::try_from(keep.as_millis()).unwrap_or(u64::MAX),
        max_bytes,
        ..QueryHistory::default()
    };
    for filter in filters {
        let mut one = QueryHistoryFilter::default();
        (one.filter, one.added_at) = filter;
        row.filters.push(one);
    }
    row
}
