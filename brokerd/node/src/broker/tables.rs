//! Shares the replicated tables between the nodes of a cluster: the user database, the rules and the stored configuration.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::identities::{self, Identities, Peers};
use brokerd_base::registry::Boxed;
use brokerd_cluster::{Cluster, Member, MemberState, RequestHandler};
use bytes::Bytes;
use proto::identities::Ask;
use proto::peer::Call;

use super::NodeParts;

#[derive(Clone, Copy)]
pub(super) enum Table {
    Users,
    Rules,
    Settings,
}

pub(super) fn peers(cluster: &Cluster, table: Table) -> Arc<dyn Peers> {
    Arc::new(ClusterPeers { cluster: cluster.clone(), table })
}

pub(super) fn share_with_cluster(base: &NodeParts, cluster: &Cluster) {
    let (users, rules, settings) = (base.identities.clone(), base.stored_rules.clone(), base.stored_settings.clone());
    users.iter().for_each(|users| users.share_with(peers(cluster, Table::Users)));
    rules.share_with(peers(cluster, Table::Rules));
    settings.share_with(peers(cluster, Table::Settings));
    cluster.answer_tables_with(Arc::new(TableResponder { users, rules, settings }));
}

struct ClusterPeers {
    cluster: Cluster,
    table: Table,
}

impl Peers for ClusterPeers {
    /// Includes linked nodes that join or leave, because they may have clients before or after this node sees them as up.
    fn up(&self) -> Vec<String> {
        let is_live = |member: &Member| match member.state {
            _ if member.is_self => false,
            MemberState::Up => true,
            MemberState::Joining | MemberState::Leaving => self.cluster.hears(&member.name),
            MemberState::Down => false,
        };
        let mut live: Vec<Member> = self.cluster.members().into_iter().filter(is_live).collect();
        // The first comparison makes a table count as complete, and a joining node may lack rows itself.
        live.sort_by_key(|member| member.state != MemberState::Up);
        live.into_iter().map(|member| member.name).collect()
    }

    fn ask<'a>(&'a self, node: &'a str, question: Ask, timeout: Duration) -> Boxed<'a, Result<Bytes, String>> {
        let call = match self.table {
            Table::Users => Call::Users(question),
            Table::Rules => Call::Rules(question),
            Table::Settings => Call::Settings(question),
        };
        Box::pin(
            async move { self.cluster.ask(node, call, timeout).await.map_err(|_| "it does not answer".to_owned()) },
        )
    }

    fn changed(&self) -> Boxed<'_, ()> {
        Box::pin(async {
            let _ = self.cluster.looks().changed().await; // fails only when the cluster has stopped, and the callers stop with it
        })
    }
}

struct TableResponder {
    users: Option<Identities>,
    rules: Identities,
    settings: Identities,
}

impl RequestHandler for TableResponder {
    fn answer(&self, call: Call) -> Boxed<'_, Option<Bytes>> {
        Box::pin(async move {
            Some(match (call, &self.users) {
                (Call::Rules(question), _) => self.rules.answer(question).await,
                (Call::Settings(question), _) => self.settings.answer(question).await,
                (Call::Users(question), Some(users)) => users.answer(question).await,
                (Call::Users(_), None) => identities::disabled_response(),
                _ => return None,
            })
        })
    }
}
