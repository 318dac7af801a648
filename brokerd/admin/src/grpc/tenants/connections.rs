//! Asks the other nodes about the clients of tenants that are at `max_connections`.

use std::sync::Arc;
use std::time::Duration;

use brokerd_engine::worker::{ConnectionQuestion, ConnectionUsage};
use prost::Message;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryReply, QueryRequest, QueryTenantClient, QueryTenantClients};
use proto::peer::Call;
use tokio::task::JoinSet;

use crate::grpc::answer::ThisNode;

const TIMEOUT: Duration = Duration::from_millis(500);
/// Keeps a request with the longest client ids within the size of a frame.
const MAX_REQUEST_BYTES: usize = 256 << 10;

/// Fills in what this node has of each client and its tenant.
pub(in crate::grpc) async fn describe(this: &ThisNode, mut clients: QueryTenantClients) -> QueryTenantClients {
    let Some(outside) = &this.outside else { return clients };
    let ids: Vec<Arc<str>> = clients.rows.iter_mut().map(|row| std::mem::take(&mut row.client_id).into()).collect();
    for (place, details) in outside.workers.client_details(&ids).await {
        let row = &mut clients.rows[place];
        row.is_connected = details.is_connected && details.tenant == row.tenant;
    }
    for row in &mut clients.rows {
        row.connections = outside.workers.tenant_connections(&row.tenant);
    }
    clients
}

pub(in crate::grpc) async fn ask_peers(this: &Arc<ThisNode>, peers: &[String], questions: Vec<ConnectionQuestion>) {
    let mut questions = questions.into_iter().peekable();
    let mut pages = JoinSet::new();
    while questions.peek().is_some() {
        let (mut page, mut bytes) = (Vec::new(), 0);
        while let Some(question) = questions.next_if(|_| bytes < MAX_REQUEST_BYTES) {
            bytes += 16 + question.client_id.len() + question.tenant.len();
            page.push(question);
        }
        pages.spawn(brokerd_base::boxed(ask_page(this.clone(), peers.to_vec(), page)));
    }
    pages.join_all().await;
}

async fn ask_page(this: Arc<ThisNode>, peers: Vec<String>, questions: Vec<ConnectionQuestion>) {
    let mut clients = QueryTenantClients::default();
    for question in &questions {
        let row = QueryTenantClient {
            tenant: question.tenant.clone(),
            client_id: question.client_id.to_string(),
            ..QueryTenantClient::default()
        };
        clients.rows.push(row);
    }
    let request = QueryRequest { question: Some(Question::TenantClients(clients)), ..QueryRequest::default() };
    let request = Call::Query(request.into());
    let mut asking = JoinSet::new();
    for peer in peers {
        let (this, request) = (this.clone(), request.clone());
        asking.spawn(brokerd_base::boxed(async move {
            match QueryReply::decode(this.nodes()?.ask(&peer, request, TIMEOUT).await.ok()?).ok()?.answer? {
                Answer::TenantClients(clients) => Some(clients.rows),
                _ => None,
            }
        }));
    }
    let answers = asking.join_all().await;
    for (place, question) in questions.into_iter().enumerate() {
        let rows = || answers.iter().map(|rows| rows.as_ref()?.get(place));
        let usage = ConnectionUsage {
            is_connected: rows().flatten().any(|row| row.is_connected),
            connections: rows().try_fold(0, |sum: u64, row| Some(sum.saturating_add(row?.connections))),
        };
        let _ = question.answer.send(usage); // the client may have left
    }
}
