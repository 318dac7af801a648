//! Collects what has happened to one client from all nodes.

use std::sync::Arc;
use std::time::Duration;

use brokerd_engine::worker::{ClientDetails, ConnectionEvent};
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryClientEvent, QueryClientEvents, QueryClientSession, QueryNodeText};
use tokio::task::JoinSet;

use super::answer::ThisNode;
use super::fanout::{absent_members, can_answer};
use super::query::ask_member;

/// The other nodes' events are still useful while one hangs.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The newest ones of the cluster.
const MAX_EVENTS: usize = 200;

fn missing_node(node: &str, why: impl Into<String>) -> QueryNodeText {
    QueryNodeText { node: node.to_owned(), text: why.into() }
}

fn event_row(node: &str, event: ConnectionEvent) -> QueryClientEvent {
    QueryClientEvent {
        at: event.at,
        count: event.count.into(),
        node: node.to_owned(),
        event: event.event.to_owned(),
        address: event.address,
        listener: event.listener,
        reason: event.reason,
        cause: event.cause.map(|cause| cause.name().to_owned()).unwrap_or_default(),
    }
}

fn session_row(node: &str, details: ClientDetails) -> QueryClientSession {
    let mut row = QueryClientSession {
        node: node.to_owned(),
        epoch: details.epoch,
        user: details.user,
        tenant: details.tenant,
        mountpoint: details.mountpoint,
        ..QueryClientSession::default()
    };
    if let Some(cause) = details.end_cause {
        (row.disconnect_cause, row.disconnect_reason) = (cause.name().to_owned(), cause.text().to_owned());
    }
    if let Some(drops) = details.drops {
        row.dropped = drops.by_cause().map(|(cause, count)| (cause.to_owned(), count)).collect();
        row.is_topic_of_newer = drops.is_topic_of_newer;
        (row.last_dropped_at, row.last_dropped_topic) = (drops.last_at, drops.last_topic);
    }
    row
}

pub(super) async fn of_this_node(this: &ThisNode, client_id: &str) -> QueryClientEvents {
    let mut found = QueryClientEvents::default();
    let Some(workers) = this.outside.as_ref().map(|outside| &outside.workers) else { return found };
    match workers.connection_events(client_id).await {
        Some((events, complete_since)) => {
            found.rows = events.into_iter().map(|event| event_row(this.name(), event)).collect();
            found.complete_since = complete_since;
        }
        None => found.missing_nodes.push(missing_node(this.name(), "its `node.connection_log_bytes` is 0")),
    }
    let details = workers.client_details(&[client_id.into()]).await.pop();
    found.session = details.map(|(_, details)| session_row(this.name(), details));
    found
}

pub(super) async fn of_cluster(this: &Arc<ThisNode>, client_id: &str) -> QueryClientEvents {
    let mut requests = JoinSet::new();
    for member in this.members().into_iter().filter(|member| member.is_self || can_answer(member)) {
        let (this, question) = (this.clone(), Question::LocalClientEvents(client_id.to_owned()));
        let asking = async move { (ask_member(&this, &member.name, question, TIMEOUT).await, member.name) };
        requests.spawn(brokerd_base::boxed(asking));
    }
    let mut all = QueryClientEvents::default();
    for (answer, node) in requests.join_all().await {
        match answer {
            Ok(Answer::ClientEvents(part)) => add(&mut all, part),
            Ok(_) => all.missing_nodes.push(missing_node(&node, "it has another version")),
            Err(why) => all.missing_nodes.push(missing_node(&node, why)),
        }
    }
    all.missing_nodes
        .extend(absent_members(this).iter().map(|it| missing_node(&it.node, format!("it is {}", it.state))));
    all.missing_nodes.sort_by(|a, b| a.node.cmp(&b.node));
    all.rows.sort_by_key(|row| row.at);
    if let Some(newest_left_out) = all.rows.drain(..all.rows.len().saturating_sub(MAX_EVENTS)).next_back() {
        all.complete_since = all.complete_since.max(newest_left_out.at + 1);
    }
    all
}

fn add(all: &mut QueryClientEvents, part: QueryClientEvents) {
    all.rows.extend(part.rows);
    all.missing_nodes.extend(part.missing_nodes);
    all.complete_since = all.complete_since.max(part.complete_since);
    // For a moment after a takeover, two nodes have the session.
    all.session = all.session.take().into_iter().chain(part.session).max_by_key(|session| session.epoch);
}
