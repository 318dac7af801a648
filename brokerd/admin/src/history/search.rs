//! Answers a search with one page: chooses the histories, and asks their nodes.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::time::wall_millis;
use mqtt::bridge_topic::{covers, overlap};
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryHistory, QueryHistoryPage, QueryHistoryScan, QueryHistoryScanned, QueryHistorySearch};
use proto::time::{parse_moment, parse_period_end};
use tokio::task::JoinSet;

use super::Histories;
use super::cursor::{Cursor, MAX_PARTS};
use super::merge::merge;
use super::scan::MAX_ROWS;
use super::survey::Survey;

const SCAN_TIMEOUT: Duration = Duration::from_secs(3);
const NO_NODE: &str = "its node is down, or it is starting or moving";

#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NoHistory(String),
    #[error("{0}")]
    NoReceiver(String),
    #[error("the receiver `{0}` is unavailable: {1}. Try again, or see `brokerctl status`")]
    ReceiverUnavailable(String, String),
    #[error("the history `{0}` is unavailable: {1}. Try again, or see `brokerctl status`")]
    Unavailable(String, String),
}

impl Histories {
    /// # Errors
    /// If the search is invalid, no history has its topics, or one of them is unavailable.
    pub async fn search(self: &Arc<Self>, search: &QueryHistorySearch) -> Result<QueryHistoryPage, SearchError> {
        let (mut cursor, histories) = self.locate(search).await?;
        self.read_page(search, &mut cursor, histories, false).await
    }

    /// The position of a search, and the history for each of its parts.
    pub(super) async fn locate(
        self: &Arc<Self>,
        search: &QueryHistorySearch,
    ) -> Result<(Cursor, Vec<QueryHistory>), SearchError> {
        let mut cursor = read_cursor(search)?;
        let histories = self.find_histories(search, &cursor).await?;
        if cursor.parts.is_empty() {
            cursor.parts = histories.iter().map(|it| (it.name.clone(), 0..u64::MAX)).collect();
        }
        Ok((cursor, histories))
    }

    /// Advances the cursor.
    pub(super) async fn read_page(
        self: &Arc<Self>,
        search: &QueryHistorySearch,
        cursor: &mut Cursor,
        histories: Vec<QueryHistory>,
        with_entries: bool,
    ) -> Result<QueryHistoryPage, SearchError> {
        let mut scan = QueryHistoryScan {
            with_entries,
            filter: search.filter.clone(),
            client_id: search.client_id.clone(),
            since: cursor.since,
            until: cursor.until,
            newest_first: search.newest_first,
            limit: if search.limit == 0 { MAX_ROWS } else { search.limit.min(MAX_ROWS) },
            ..QueryHistoryScan::default()
        };
        let mut requests = JoinSet::new();
        for (place, (history, (name, left))) in histories.iter().zip(&cursor.parts).enumerate() {
            (scan.name, scan.from_seq, scan.to_seq) = (name.clone(), left.start, left.end);
            let scanning = self.clone().scan_on(history.node.clone(), scan.clone());
            requests.spawn(brokerd_base::boxed(async move { (place, scanning.await) }));
            scan.excluded.extend(history.filters.iter().map(|it| it.filter.clone()));
        }
        let mut scans = requests.join_all().await;
        scans.sort_by_key(|(place, _)| *place);
        let scans = scans.into_iter().map(|(_, scanned)| scanned).collect::<Result<_, _>>()?;
        let (mut page, left) = merge(scans, scan.limit as usize, search.newest_first);
        cursor.parts.iter_mut().zip(left).for_each(|(part, left)| part.1 = left);
        (page.histories, page.remaining) = (histories, cursor.remaining());
        if page.remaining > 0 {
            page.next = cursor.to_string();
        }
        Ok(page)
    }

    async fn find_histories(
        self: &Arc<Self>,
        search: &QueryHistorySearch,
        cursor: &Cursor,
    ) -> Result<Vec<QueryHistory>, SearchError> {
        let names = || cursor.parts.iter().map(|(name, _)| name);
        let has_all = |survey: &Survey| names().len() > 0 && names().all(|name| survey.running.contains_key(name));
        let mut all = self.survey(has_all).await.into_rows();
        all.iter_mut().for_each(|it| it.complete_since = it.complete_since.max(recorded_since(it, &search.filter)));
        let named = |name: &String| {
            let why = || format!("there is no history `{name:.64}`: `brokerctl history` lists them");
            all.iter().find(|it| it.name == *name).cloned().ok_or_else(|| SearchError::NoHistory(why()))
        };
        match &search.history {
            _ if names().len() > 0 => names().map(named).collect(),
            name if !name.is_empty() => Ok(vec![named(name)?]),
            _ => choose(all, &search.filter),
        }
    }

    async fn scan_on(
        self: Arc<Self>,
        node: String,
        scan: QueryHistoryScan,
    ) -> Result<QueryHistoryScanned, SearchError> {
        let name = scan.name.clone();
        if node.is_empty() {
            return Err(SearchError::Unavailable(name, NO_NODE.into()));
        }
        match self.ask(&node, Question::HistoryScan(scan), SCAN_TIMEOUT).await {
            Ok(Some(Answer::HistoryScan(scanned))) => Ok(scanned),
            Ok(Some(Answer::Error(why))) | Err(why) => Err(SearchError::Unavailable(name, why)),
            Ok(_) => Err(SearchError::Unavailable(name, format!("`{node}` has another version"))),
        }
    }
}

/// The cursor of the first page has no parts yet.
fn read_cursor(search: &QueryHistorySearch) -> Result<Cursor, SearchError> {
    let invalid = |what: &str, text: &str, why: &str| SearchError::Invalid(format!("{what} `{text:.80}`: {why}"));
    if !mqtt::topic::valid_filter(&search.filter) {
        return Err(invalid("topic", &search.filter, "expected a topic filter, such as `sensors/#`"));
    }
    if !search.cursor.is_empty() {
        let wrong = || invalid("cursor", &search.cursor, "expected the `next` of the previous page");
        return Cursor::parse(&search.cursor).ok_or_else(wrong);
    }
    let now = wall_millis();
    let since = match &*search.since {
        "" => 0,
        text => parse_moment(text, now).map_err(|why| invalid("since", text, why))?,
    };
    let until = match &*search.until {
        "" => u64::MAX,
        text => parse_period_end(text, now).map_err(|why| invalid("until", text, why))?,
    };
    if since > until {
        return Err(invalid("until", &search.until, "it is earlier than `since`: exchange them"));
    }
    Ok(Cursor { since, until, parts: Vec::new() })
}

/// When the history began to record the topics that it shares with `filter`, or 0.
fn recorded_since(history: &QueryHistory, filter: &str) -> u64 {
    let times = |fits: fn(&str, &str) -> bool| {
        history.filters.iter().filter(move |it| fits(&it.filter, filter)).map(|it| it.added_at)
    };
    times(covers).min().or_else(|| times(overlap).max()).unwrap_or(0)
}

/// Prefers the histories that reach back furthest, and stops at the first that has all topics.
fn choose(mut all: Vec<QueryHistory>, filter: &str) -> Result<Vec<QueryHistory>, SearchError> {
    let stopped = all.iter().find(|it| it.filters.is_empty()).map(|it| it.name.clone());
    all.retain(|history| history.filters.iter().any(|it| overlap(&it.filter, filter)));
    // After a restore, all are complete since the same time. Their older messages are still there.
    all.sort_by_key(|it| (it.node.is_empty(), it.oldest_at.max(recorded_since(it, filter)).min(it.complete_since)));
    let whole = all.iter().position(|history| history.filters.iter().any(|it| covers(&it.filter, filter)));
    all.truncate(whole.map_or(MAX_PARTS, |place| MAX_PARTS.min(place + 1)));
    if !all.is_empty() {
        return Ok(all);
    }
    let remedy = stopped.map_or_else(
        || "record it with `brokerctl histories add`, or in a section [history.NAME]".to_owned(),
        |name| format!("to search a history that has stopped, name it, as in `--history {name}`"),
    );
    Err(SearchError::NoHistory(format!("no history records `{filter:.80}`: {remedy}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::survey::settings_row;

    fn history(name: &str, since: u64, filters: &[(&str, u64)]) -> QueryHistory {
        let filters = filters.iter().map(|(filter, added_at)| ((*filter).to_owned(), *added_at)).collect();
        let mut row = settings_row(name.to_owned(), filters, Duration::ZERO, 0);
        (row.node, row.oldest_at, row.complete_since) = ("n1".to_owned(), since, 100);
        row
    }

    #[test]
    fn each_topic_comes_from_the_history_that_has_it_longest() {
        let all = [history("all", 50, &[("#", 0)]), history("air", 10, &[("air/#", 0), ("water/#", 90)])];
        let chosen = |filter| choose(all.to_vec(), filter).into_iter().flatten().map(|it| it.name).collect::<Vec<_>>();
        assert_eq!(chosen("air/7"), ["air"]);
        assert_eq!(chosen("water/7"), ["all"]);
        assert!(chosen("$presence/#").is_empty());
        let both = choose(vec![all[0].clone(), history("air", 10, &[("air/#", 0)])], "+/7").unwrap_or_default();
        assert_eq!(both.iter().map(|it| &it.name).collect::<Vec<_>>(), ["air", "all"]);
    }
}
