//! Filters and sorts lists on the node. Reads all rows page by page, and keeps about one page of results. The caller
//! merges the answers of all nodes.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::Boxed;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{AuditRow, Client, NodeAnswer, NodeQuestion, Select, Subscription};
use proto::lists::{AUDIT, BANS, CLIENTS, Filter, List, Order, RETAINED, Rows, SESSIONS, SUBSCRIPTIONS, TOPICS};
use tokio::time::Instant;

use super::answer::{ThisNode, refusal};
use super::fanout;
use super::page::{MAX_PAGE_BYTES, MAX_PAGE_ROWS};
use super::topics::NameFilter;

/// The longest time spent on one answer, because the caller waits and the node has other work.
const TIME_BUDGET: Duration = Duration::from_millis(250);

impl ThisNode {
    /// Returns the selected rows. `None` for a short list, which the caller filters.
    pub(super) async fn select_rows(&self, question: &Question, select: &Select) -> Option<NodeAnswer> {
        match select.list.as_str() {
            // Reading the pages would delete the messages.
            _ if matches!(question, Question::RetainerClean(_)) => Some(refusal("what is removed is not selected so")),
            "audit" => self.filter_and_sort(&AUDIT, question, select, Some(audit_stub)).await,
            "clients" => self.filter_and_sort(&CLIENTS, question, select, Some(client_stub)).await,
            "sessions" => self.filter_and_sort(&SESSIONS, question, select, Some(client_stub)).await,
            "subscriptions" => self.filter_and_sort(&SUBSCRIPTIONS, question, select, Some(subscription_stub)).await,
            "topics" => self.filter_and_sort(&TOPICS, question, select, None).await,
            "bans" => self.filter_and_sort(&BANS, question, select, None).await,
            "retained" => self.filter_and_sort(&RETAINED, question, select, None).await,
            _ => None,
        }
    }

    /// `named` makes a row with only a name. Filters on names can thus run before the full rows are built.
    async fn filter_and_sort<R: Rows>(
        &self,
        list: &List<R>,
        question: &Question,
        select: &Select,
        named: Option<fn(&str) -> R>,
    ) -> Option<NodeAnswer> {
        let mut question = question.clone();
        let (Ok(filter), Ok(order)) = (Filter::parse(list, &select.filters), Order::parse(list, &select.sort)) else {
            return Some(refusal("this node does not know a column or an operator of the selection"));
        };
        let first = usize::try_from(select.first).ok().filter(|first| *first > 0).unwrap_or(usize::MAX);
        let (begun, node) = (Instant::now(), self.name());
        let is_wanted = named.and_then(|row| name_filter(list, select, row));
        let (mut rows, mut matched): (Vec<R>, u64) = (Vec::new(), 0);
        loop {
            let page = match &question {
                Question::Clients(list) => self.clients(list, is_wanted.as_ref()).await,
                Question::Subscriptions(list) => self.subscriptions(list, is_wanted.as_ref()).await,
                Question::Audit(list) => self.audit_page(list, is_wanted.as_ref()).await,
                _ => self.reply_boxed(question.clone()).await,
            };
            if let Some(Answer::Error(_)) = &page.answer {
                return Some(page);
            }
            let before = rows.len();
            let found = page.answer.map(R::of).unwrap_or_default();
            rows.extend(found.into_iter().filter(|row| filter.matches(row, node)));
            matched += (rows.len() - before) as u64;
            if rows.len() > first {
                rows.sort_unstable_by(|a, b| order.compare((node, a), (node, b)));
                rows.truncate(first);
            }
            let is_full =
                rows.len() >= MAX_PAGE_ROWS || rows.iter().map(R::encoded_len).sum::<usize>() >= MAX_PAGE_BYTES;
            if page.next.is_empty() || is_full || begun.elapsed() > TIME_BUDGET {
                return Some(NodeAnswer { answer: Some(R::answer(rows)), next: page.next, total: matched });
            }
            fanout::list_params(&mut question)?.cursor = page.next;
        }
    }

    fn reply_boxed(&self, question: Question) -> Boxed<'_, NodeAnswer> {
        Box::pin(self.reply(NodeQuestion { question: Some(question) }))
    }
}

/// The part of the filter that concerns names, if any. It avoids building rows for other clients, and searches the
/// names in bulk changes.
fn name_filter<R: 'static>(list: &List<R>, select: &Select, row: fn(&str) -> R) -> Option<NameFilter> {
    let filter = Filter::parse(list, &select.filters).ok()?;
    let filter = if list.name == AUDIT.name { filter.looking_for("subject") } else { filter.of_column("clientid") };
    (!filter.is_empty()).then(|| Arc::new(move |name: &str| filter.matches(&row(name), "")) as NameFilter)
}

fn audit_stub(subject: &str) -> AuditRow {
    AuditRow { subject: subject.into(), ..AuditRow::default() }
}

fn client_stub(client_id: &str) -> Client {
    Client { client_id: client_id.into(), ..Client::default() }
}

fn subscription_stub(client_id: &str) -> Subscription {
    Subscription { client_id: client_id.into(), ..Subscription::default() }
}
