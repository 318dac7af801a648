//! Asks other nodes for their tenants, and adds up the answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_cluster::AskError;
use brokerd_engine::worker::TenantUsage;
use prost::Message;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::query_tenant_page::Selection;
use proto::admin::{QueryReply, QueryRequest, QueryTenant, QueryTenantPage, QueryTenants, Silent, Summary};
use proto::peer::Call;
use tokio::task::JoinSet;

use super::{first_page, of_this_node, page_size};
use crate::grpc::answer::ThisNode;
use crate::grpc::fanout::{absent_members, can_answer, node_timeout};

async fn ask(
    this: &ThisNode,
    node: &str,
    mut page: QueryTenantPage,
    timeout: Duration,
) -> Result<QueryTenants, Silent> {
    let failure = |reason: String, refused| Silent { node: node.to_owned(), reason, refused };
    let silent = |error: AskError| failure(error.to_string(), false);
    page.whole_cluster = false;
    let answer = async {
        if node == this.name() {
            return of_this_node(this, &page).await.map_err(|why| failure(why.into(), true));
        }
        let nodes = this.nodes().ok_or_else(|| silent(AskError::NotUp(node.to_owned())))?;
        let request = QueryRequest { question: Some(Question::Tenants(page)), ..QueryRequest::default() };
        let bytes = nodes.ask(node, Call::Query(request.into()), timeout).await.map_err(silent)?;
        match QueryReply::decode(bytes).map(|reply| reply.answer) {
            Ok(Some(Answer::Tenants(tenants))) => Ok(tenants),
            Ok(Some(Answer::Error(why))) => Err(failure(why, true)),
            Ok(_) => Err(failure("its answer does not fit the question".into(), true)),
            Err(error) => Err(failure(format!("its answer is unreadable: {error}"), true)),
        }
    };
    // The cluster has its own deadline, which may be later.
    tokio::time::timeout(timeout, answer).await.map_err(|_| silent(AskError::Silent(node.to_owned())))?
}

pub(in crate::grpc) async fn of_cluster(this: &Arc<ThisNode>, asked: &QueryTenantPage) -> QueryTenants {
    let mut requests = JoinSet::new();
    for member in this.members().into_iter().filter(|member| member.is_self || can_answer(member)) {
        let (this, page, timeout) = (this.clone(), asked.clone(), node_timeout(asked.timeout_ms));
        requests.spawn(brokerd_base::boxed(async move { (ask(&this, &member.name, page, timeout).await, member) }));
    }
    let mut answers = requests.join_all().await;
    // The first answer supplies the limits.
    answers.sort_by_key(|(_, member)| (!member.is_self, member.name.clone()));
    let (mut pages, mut silent) = (Vec::new(), Vec::new());
    for (answer, _) in answers {
        match answer {
            Ok(page) => pages.push(page),
            Err(why) => silent.push(why),
        }
    }
    let mut sum = add_up(pages, page_size(asked.selection()));
    sum.summary = Some(Summary { silent, absent: absent_members(this) });
    sum
}

fn add_up(pages: Vec<QueryTenants>, size: usize) -> QueryTenants {
    // Behind the earliest end of a page, a row could lack the part of that node.
    let end = pages.iter().map(|page| &page.next).filter(|next| !next.is_empty()).min().cloned();
    let (mut by_name, mut of_nodes, mut listeners) = (BTreeMap::<String, QueryTenant>::new(), Vec::new(), Vec::new());
    for page in pages {
        for row in page.rows.into_iter().filter(|row| end.as_ref().is_none_or(|end| row.name <= *end)) {
            by_name.entry(row.name.clone()).and_modify(|sum| sum.add_node(&row)).or_insert(row);
        }
        of_nodes.extend(page.of_nodes);
        listeners.extend(page.shared_listeners);
    }
    let mut sum = first_page(by_name.into_values().collect(), size);
    if sum.next.is_empty() {
        sum.next = end.unwrap_or_default();
    }
    of_nodes.sort_by(|a, b| a.node.cmp(&b.node));
    listeners.sort_unstable();
    listeners.dedup();
    (sum.of_nodes, sum.shared_listeners) = (of_nodes, listeners);
    sum
}

pub(in crate::grpc) async fn active_on_peer(
    this: &ThisNode,
    node: &str,
    timeout: Duration,
) -> Result<Vec<TenantUsage>, String> {
    let (deadline, mut active) = (tokio::time::Instant::now() + timeout, Vec::new());
    let mut asked = QueryTenantPage::default();
    asked.set_selection(Selection::Active);
    loop {
        let left = deadline.saturating_duration_since(tokio::time::Instant::now());
        let page = ask(this, node, asked.clone(), left).await.map_err(|silent| silent.reason)?;
        active.extend(page.rows.into_iter().map(|row| TenantUsage {
            name: row.name,
            connections: row.connections,
            queued_bytes: row.queued_bytes,
            messages_rate: row.messages_rate,
            ..TenantUsage::default()
        }));
        if page.next.is_empty() {
            return Ok(active);
        }
        asked.after = page.next;
    }
}

#[test]
fn pages_have_every_tenant_once_with_the_parts_of_all_nodes() {
    const SIZE: usize = 4;
    // Node `step` knows the tenants whose number it divides.
    let node_page = |step: usize, after: &str| {
        let row = |number| QueryTenant {
            name: format!("{number:02}"),
            connections: 1,
            retained_bytes: 7,
            ..QueryTenant::default()
        };
        first_page((0..40).step_by(step).map(row).filter(|row| *row.name > *after).collect(), SIZE)
    };
    let (mut rows, mut after) = (Vec::new(), String::new());
    loop {
        let page = add_up([2, 3, 20].map(|step| node_page(step, &after)).into(), SIZE);
        assert!(page.rows.len() <= SIZE);
        rows.extend(page.rows.into_iter().map(|row| (row.name, row.connections, row.retained_bytes)));
        after = page.next;
        if after.is_empty() {
            break;
        }
    }
    let nodes = |number: u64| [2, 3, 20].iter().filter(|step| number.is_multiple_of(**step)).count() as u64;
    let known = (0..40).filter(|number| nodes(*number) > 0);
    assert_eq!(rows, known.map(|number| (format!("{number:02}"), nodes(number), 7)).collect::<Vec<_>>());
}
