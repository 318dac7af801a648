//! The metrics of all nodes at one moment.

use std::collections::BTreeMap;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Client, Nothing, Sight};
use tokio::time::Instant;

use crate::api::{Api, QueryScope};
use crate::failure::Failure;

/// Clients that each node reports for each criterion.
const TOP_CLIENTS: u32 = 10;

#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) reports: BTreeMap<String, Sight>,
    /// Counters by node and name.
    pub(super) counters: BTreeMap<String, BTreeMap<String, u64>>,
    /// By node and client id.
    pub(super) clients: BTreeMap<(String, String), Client>,
}

impl Sample {
    pub(super) async fn take(api: &mut Api) -> Result<Self, Failure> {
        let sights =
            api.ask_all_with_new_timeout(QueryScope::Cluster, Question::Sight(Nothing {})).await?.into_node_reports();
        let at = Instant::now();
        let counters = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::Metrics(Nothing {})).await?.answers;
        let clients =
            api.ask_all_with_new_timeout(QueryScope::Cluster, Question::TopClients(TOP_CLIENTS)).await?.answers;
        let numbers = |(node, answer)| match answer {
            Answer::Numbers(all) => Some((node, all.numbers.into_iter().map(|it| (it.name, it.value)).collect())),
            _ => None,
        };
        let mut named = BTreeMap::new();
        for (node, answer) in clients {
            let Answer::Clients(clients) = answer else { continue };
            named.extend(clients.rows.into_iter().map(|client| ((node.clone(), client.client_id.clone()), client)));
        }
        let counters = counters.into_iter().filter_map(numbers).collect();
        Ok(Self { at, reports: sights.into_iter().collect(), counters, clients: named })
    }
}
