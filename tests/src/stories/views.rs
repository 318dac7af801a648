//! What an operator sees at each node: its filters, the number of routes it holds for each peer, the members and their
//! states, and its clients. Asks the management API of each node only about that node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, Nothing, RouteSum};

use crate::admin::Admin;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeSnapshot {
    pub(super) filters: BTreeSet<String>,
    /// State and number of held routes, by name.
    pub(super) members: BTreeMap<String, (String, u64)>,
    pub(super) sessions: BTreeSet<String>,
    /// Members with open links to this node.
    pub(super) linked: BTreeSet<String>,
    /// Digests of the subscriptions on this node, and of the routes that it announces.
    pub(super) own: [RouteDigest; 2],
    /// Digests of the routes with which this node matches messages for others, by name.
    pub(super) held: BTreeMap<String, RouteDigest>,
    /// Whether another node has a replica of the sessions.
    pub(super) is_replicated: bool,
}

/// The number of routes, and their digest.
pub(super) type RouteDigest = (u64, Vec<u8>);

impl NodeSnapshot {
    pub(super) async fn of(admin: &Path) -> Result<Self, String> {
        let mut admin = Admin::connect(admin).await?;
        let mut view = Self::default();
        for question in [
            Question::Topics(ListQuestion::default()),
            Question::Members(Nothing {}),
            Question::Clients(ListQuestion::default()),
            Question::RouteSums(Nothing {}),
            Question::Stats(Nothing {}),
        ] {
            admin.query(question).await?.into_iter().for_each(|answer| view.add_answer(answer));
        }
        Ok(view)
    }

    fn add_answer(&mut self, answer: Answer) {
        match answer {
            Answer::Topics(topics) => self.filters.extend(topics.rows),
            Answer::Members(members) => {
                for member in members.members {
                    if member.link.is_some_and(|link| link.is_open) {
                        self.linked.insert(member.name.clone());
                    }
                    self.members.insert(member.name, (member.state, member.routes));
                }
            }
            Answer::Clients(clients) => {
                self.sessions.extend(clients.rows.into_iter().map(|client| client.client_id));
            }
            Answer::RouteSums(sums) => {
                let sum = |sum: RouteSum| (sum.routes, sum.hash.to_vec());
                self.own = [sums.live, sums.announced].map(|own| own.map(sum).unwrap_or_default());
                self.held.extend(sums.held.into_iter().map(|held| (held.owner.clone(), sum(held))));
            }
            Answer::Numbers(numbers) => {
                self.is_replicated = numbers.numbers.iter().any(|one| one.name == "store.copies" && one.value == 1);
            }
            _ => {}
        }
    }
}
