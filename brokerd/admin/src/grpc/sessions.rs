//! Lists clients and their subscriptions by client id, page by page. `topics` keeps the sorted ids.

use std::sync::Arc;

use prost::Message;
use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::{ListQuestion, NodeAnswer, PageCursor};

use super::answer::{ThisNode, refusal, single_page};
use super::convert;
use super::page::{INVALID_CURSOR, MAX_PAGE_BYTES, PageRequest};
use super::topics::NameFilter;

/// Limit for the clients of a page, because each row is long.
const MAX_CLIENTS: usize = 1000;

impl ThisNode {
    pub(super) async fn clients(&self, list: &ListQuestion, is_wanted: Option<&NameFilter>) -> NodeAnswer {
        if let Some(client_id) = &list.only {
            let rows = self.local.client(client_id).await.map(convert::client).into_iter().collect();
            return single_page(Answer::Clients(wire::Clients { rows }));
        }
        let Some(wanted) = PageRequest::parse(list) else { return refusal(INVALID_CURSOR) };
        let (rows, next) = if list.ids {
            let ids = self.client_ids(list, &wanted, is_wanted, wanted.rows).await;
            let row = |id: Arc<str>| wire::Client { client_id: id.to_string(), ..wire::Client::default() };
            ids.paginate(ids.page.iter().cloned().enumerate().collect(), usize::MAX, row, |_| None)
        } else {
            let ids = self.client_ids(list, &wanted, is_wanted, wanted.rows.min(MAX_CLIENTS)).await;
            ids.paginate(self.local.clients_named(&ids.page).await, usize::MAX, convert::client, |_| None)
        };
        let total = if list.total { self.local.count().await.total } else { 0 };
        NodeAnswer { next, total, ..single_page(Answer::Clients(wire::Clients { rows })) }
    }

    pub(super) async fn subscriptions(&self, list: &ListQuestion, is_wanted: Option<&NameFilter>) -> NodeAnswer {
        let Some(wanted) = PageRequest::parse(list) else { return refusal(INVALID_CURSOR) };
        let (ids, found, total) = match &list.only {
            Some(client_id) => {
                let client = self.local.client(client_id).await;
                let ids = IdPage { page: vec![client_id.as_str().into()], is_last: true };
                (ids, client.is_some(), client.map_or(0, |client| client.subscriptions))
            }
            None => (self.client_ids(list, &wanted, is_wanted, wanted.rows).await, true, self.local.filter_counts().1),
        };
        // The client may have disconnected since the last page.
        let is_within = ids.page.first().map(|first| &**first) == wanted.cursor.after.as_deref();
        let behind = wanted.cursor.within.filter(|_| is_within);
        let views = self.local.subscriptions_named(&ids.page, behind, wanted.rows).await;
        let within = |row: &wire::Subscription| Some(row.topic.clone());
        let (rows, next) = ids.paginate(views, wanted.rows, |view| convert::subscription(&view), within);
        let total = if list.total { total } else { 0 };
        NodeAnswer { next, total, ..single_page(Answer::Subscriptions(wire::Subscriptions { rows, found })) }
    }

    async fn client_ids(
        &self,
        list: &ListQuestion,
        wanted: &PageRequest,
        is_wanted: Option<&NameFilter>,
        limit: usize,
    ) -> IdPage {
        if !list.these.is_empty() {
            return IdPage::from_list(&list.these, &wanted.cursor, limit);
        }
        // A short list usually has no second page, so sorting all ids would be wasted.
        if is_wanted.is_none() && wanted.cursor.after.is_none() && wanted.rows <= MAX_CLIENTS {
            let mut page = self.local.first_client_ids(limit + 1).await;
            let is_last = page.len() <= limit;
            page.truncate(limit);
            return IdPage { page, is_last };
        }
        let (after, is_within) = (wanted.cursor.after.as_deref(), wanted.cursor.within.is_some());
        let (page, is_last) = self.sessions.names(self.local.client_ids(), is_wanted, after, is_within, limit).await;
        IdPage { page, is_last }
    }
}

struct IdPage {
    page: Vec<Arc<str>>,
    is_last: bool,
}

impl IdPage {
    fn from_list(these: &[String], cursor: &PageCursor, limit: usize) -> Self {
        let is_read = |id: &String| match &cursor.after {
            Some(after) if cursor.within.is_some() => id < after,
            Some(after) => id <= after,
            None => false,
        };
        let left = &these[these.partition_point(is_read)..];
        Self { page: left.iter().take(limit).map(|id| id.as_str().into()).collect(), is_last: left.len() <= limit }
    }

    /// Cuts the rows to a page, and returns the start of the next one. Each row has the position of its client. Fewer
    /// than `limit` rows mean that all rows of these clients are included.
    fn paginate<V, R: Message>(
        &self,
        rows: Vec<(usize, V)>,
        limit: usize,
        convert: impl Fn(V) -> R,
        within: impl Fn(&R) -> Option<String>,
    ) -> (Vec<R>, Vec<u8>) {
        let (given, mut bytes, mut last, mut kept) = (rows.len(), 0, 0, Vec::new());
        for (place, view) in rows {
            let row = convert(view);
            bytes += row.encoded_len();
            if bytes > MAX_PAGE_BYTES && !kept.is_empty() {
                break;
            }
            last = place;
            kept.push(row);
        }
        let is_whole = given < limit && kept.len() == given;
        if is_whole && self.is_last {
            return (kept, Vec::new());
        }
        let (after, within) =
            if is_whole { (self.page.last(), None) } else { (self.page.get(last), kept.last().and_then(within)) };
        (kept, PageCursor { after: after.map(ToString::to_string), within }.encode_to_vec())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use proto::admin::Subscription;

    use super::*;

    /// For rows of these sizes: how many fit, and where the next page starts.
    fn paginate(rows: &[(usize, usize)], limit: usize, is_last: bool) -> (usize, Option<(String, Option<usize>)>) {
        let ids = IdPage { page: ["a", "b"].map(Arc::from).into(), is_last };
        let convert = |bytes| Subscription { topic: "t".repeat(bytes), ..Subscription::default() };
        let (rows, next) = ids.paginate(rows.to_vec(), limit, convert, |row| Some(row.topic.clone()));
        let next = (!next.is_empty()).then(|| PageCursor::decode(next.as_slice()).unwrap());
        (rows.len(), next.map(|next| (next.after.unwrap(), next.within.map(|filter| filter.len()))))
    }

    #[test]
    fn next_page_starts_after_last_row() {
        assert_eq!(paginate(&[(0, 1), (1, 2)], 9, true), (2, None));
        assert_eq!(paginate(&[(0, 1)], 9, false), (1, Some(("b".into(), None))), "b has none");
        assert_eq!(
            paginate(&[(0, 100_001), (0, 100_002), (0, 100_003)], 9, true),
            (2, Some(("a".into(), Some(100_002))))
        );
        assert_eq!(paginate(&[(0, 1), (1, MAX_PAGE_BYTES)], 9, true), (1, Some(("a".into(), Some(1)))));
        assert_eq!(paginate(&[(1, MAX_PAGE_BYTES + 1)], 9, true), (1, None), "a row larger than a page is a page");
        assert_eq!(
            paginate(&[(0, 1), (1, 2)], 2, true),
            (2, Some(("b".into(), Some(2)))),
            "as many as were asked for may not be all"
        );
    }
}
