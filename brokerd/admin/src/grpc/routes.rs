//! This node's answers about routes: its own, and those that it holds of other members.

use std::sync::Arc;
use std::time::Duration;

use brokerd_cluster::{AskError, Cluster, RouteSum};
use prost::Message;
use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, NodeAnswer, NodeQuestion};
use proto::peer::Call;

use super::answer::{refusal, single_page};
use super::cluster_ops::Outside;
use super::page::{INVALID_CURSOR, MAX_PAGE_ROWS, PageRequest, cursor_after};

/// Timeout for fetching all route names from a member.
const TIMEOUT: Duration = Duration::from_secs(4);

impl Outside {
    pub(super) async fn route_sums(&self) -> NodeAnswer {
        let (index, cluster, node) = (self.index.clone(), self.cluster.clone(), self.node.clone());
        let sum = |owner: &str, sum: RouteSum| wire::RouteSum {
            owner: owner.to_owned(),
            routes: sum.routes,
            hash: sum.hash.to_be_bytes().to_vec(),
        };
        let look = move || wire::RouteSums {
            live: Some(sum(&node, RouteSum::of(&index.local_filters()))),
            announced: cluster.as_ref().map(|cluster| sum(&node, cluster.announced())),
            held: cluster
                .iter()
                .flat_map(|cluster| cluster.owners().into_iter().map(move |owner| (cluster, owner)))
                .map(|(cluster, owner)| sum(&owner, cluster.held(&owner)))
                .collect(),
        };
        match brokerd_base::blocking(look).await {
            Ok(sums) => single_page(Answer::RouteSums(sums)),
            Err(error) => refusal(&error.to_string()),
        }
    }

    pub(super) async fn routes_of(&self, list: &ListQuestion) -> NodeAnswer {
        let Some(wanted) = PageRequest::parse(list) else { return refusal(INVALID_CURSOR) };
        let owner = list.only.clone().unwrap_or_else(|| self.node.clone());
        let mut failure = None;
        let gathered = async {
            self.collect_routes(&owner).await.unwrap_or_else(|why| {
                failure = Some(why);
                Vec::new()
            })
        };
        let page = self.listing.0.page_of(&owner, gathered, wanted.cursor.after.as_deref(), wanted.rows).await;
        if let Some(why) = failure {
            return refusal(&format!("only `{owner}` knows the names of its routes: {why}"));
        }
        NodeAnswer { next: cursor_after(page.next), ..single_page(Answer::Topics(wire::Topics { rows: page.rows })) }
    }

    async fn collect_routes(&self, owner: &str) -> Result<Vec<Arc<str>>, String> {
        let (index, of) = (self.index.clone(), owner.to_owned());
        let gathering = match self.cluster.clone() {
            _ if owner == self.node => brokerd_base::blocking(move || index.local_filters()),
            Some(cluster) => {
                let names = tokio::time::timeout(TIMEOUT, fetch_names(&cluster, owner)).await;
                let names = names.map_err(|_| AskError::Silent(owner.to_owned()).to_string())??;
                brokerd_base::blocking(move || cluster.held_routes(&of, &names))
            }
            None => return Ok(Vec::new()),
        };
        gathering.await.map_err(|error| error.to_string())
    }
}

/// The routes of a member, from the member itself.
async fn fetch_names(cluster: &Cluster, owner: &str) -> Result<Vec<Arc<str>>, String> {
    let mut list =
        ListQuestion { only: Some(owner.to_owned()), limit: MAX_PAGE_ROWS as u32, ..ListQuestion::default() };
    let mut names = Vec::new();
    loop {
        let question = Call::Admin(Box::new(NodeQuestion { question: Some(Question::RoutesOf(list.clone())) }));
        let answer = cluster.ask(owner, question, TIMEOUT).await.map_err(|error| error.to_string())?;
        let answer = NodeAnswer::decode(answer).map_err(|error| error.to_string())?;
        match answer.answer {
            Some(Answer::Topics(topics)) => names.extend(topics.rows.into_iter().map(Arc::from)),
            Some(Answer::Error(why)) => return Err(why),
            _ => return Err("unexpected answer".to_owned()),
        }
        if answer.next.is_empty() {
            return Ok(names);
        }
        list.cursor = answer.next;
    }
}
