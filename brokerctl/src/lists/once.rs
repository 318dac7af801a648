//! Prints a list once: asks the nodes, and prints their rows as they arrive.

use std::collections::HashSet;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, Nothing};
use proto::lists::{List, Rows};

use super::listing::{Listing, MergeRowsFn};
use super::pages::Pages;
use super::selection::ListPlan;
use super::sink::Sink;
use crate::api::{Api, QueryScope};
use crate::failure::Failure;
use crate::session::CommandContext;

/// Rows on a terminal without `--limit`.
const TERMINAL_ROWS: u64 = 100;

pub(crate) struct ListQuery<R: 'static> {
    pub(crate) list: &'static List<R>,
    pub(crate) question: fn(ListQuestion) -> Question,
    /// A single client id or filter.
    pub(crate) only: Option<String>,
    /// The error if the item does not exist. `None` if that is not an error.
    pub(crate) missing: Option<String>,
    /// The message for an empty list, if not the list's own.
    pub(crate) empty_text: Option<&'static str>,
    /// For a page of one node's list, in that node's order: the number of rows before it.
    pub(crate) page: Option<u64>,
    /// Whether every node has the same rows, so that only one is asked.
    pub(crate) is_replicated: bool,
    /// For a short list whose rows depend on those of other nodes. Runs before filters.
    pub(crate) merge: Option<MergeRowsFn<R>>,
}

impl<R> ListQuery<R> {
    pub(crate) const fn all(list: &'static List<R>, question: fn(ListQuestion) -> Question) -> Self {
        Self {
            list,
            question,
            only: None,
            missing: None,
            empty_text: None,
            page: None,
            is_replicated: false,
            merge: None,
        }
    }
}

/// 0 means no limit.
pub(crate) fn limit(session: &CommandContext<'_>) -> u64 {
    session.global.limit.unwrap_or(if session.is_terminal { TERMINAL_ROWS } else { 0 })
}

/// Returns the number of printed rows.
pub(super) async fn print<R: Rows>(
    session: &mut CommandContext<'_>,
    wanted: &ListQuery<R>,
    plan: &ListPlan<R>,
    limit: u64,
) -> Result<u64, Failure> {
    let mut api = Api::connect(&session.global).await?;
    // Ask for one row more than the limit. If no node counts the matches of a filter, that row shows that there are
    // more.
    let skip = wanted.page.unwrap_or(0);
    let asked = if limit == 0 { 0 } else { limit.saturating_add(1).saturating_add(skip) };
    let select = plan.select(asked);
    // A node sorts each page by itself, so the first rows may be in its last page.
    let asked = if select.is_some() { 0 } else { asked };
    let question = (wanted.question)(ListQuestion { only: wanted.only.clone(), select, ..ListQuestion::default() });
    let scope = if wanted.page.is_some() || wanted.is_replicated { QueryScope::Local } else { QueryScope::Cluster };
    let has_clients = plan.list.columns.iter().any(|column| column.name == "clientid");
    let moves = if has_clients && scope == QueryScope::Cluster { count_session_moves(&mut api).await? } else { None };
    let mut pages = Pages { answers: api.ask(scope, question.clone(), asked).await? };
    let global = session.global.clone();
    let mut sink = Sink::new(session, plan.list, &plan.columns)?;
    let mut listing = Listing::new(plan, limit, wanted.page, moves.map(|_| HashSet::new()));
    let mut listed = match wanted.merge {
        Some(merge) => listing.run_merged(&mut pages, merge, &mut sink).await,
        None => listing.run(&mut pages, &mut sink).await,
    };
    if listed.is_ok() && limit == 0 && moves.is_some() {
        let mut api = Api::connect(&global).await?;
        if self::count_session_moves(&mut api).await? != moves {
            let mut pages = Pages { answers: api.ask(scope, question, asked).await? };
            listed = listing.rerun_for_moved_clients(&mut pages, &mut sink).await;
        }
    }
    let answers = pages.answers;
    if let (true, false, Some(missing)) = (listed.is_ok(), listing.exists, &wanted.missing) {
        return Err(answers.not_found(missing.clone()));
    }
    // After a failure too, so that the output remains one document.
    sink.finish()?;
    listed?;
    session.out.flush()?;
    listing.print_summary(session.err, wanted.empty_text, answers.is_complete())?;
    answers.print_down_nodes(session.err)?;
    answers.ensure_complete()?;
    Ok(listing.printed)
}

/// The number of sessions that have moved between nodes. `None` for a single node.
async fn count_session_moves(api: &mut Api) -> Result<Option<u64>, Failure> {
    if api.has_target_node() {
        return Ok(None);
    }
    let gathered = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::Metrics(Nothing {})).await?;
    let count = |answer: &Answer| match answer {
        Answer::Numbers(numbers) => {
            let moves = numbers.numbers.iter().filter(|it| matches!(&*it.name, "session.moved" | "session.followed"));
            moves.map(|number| number.value).sum()
        }
        _ => 0,
    };
    let counts: Vec<u64> = gathered.answers.iter().map(|(_, answer)| count(answer)).collect();
    Ok((counts.len() > 1).then(|| counts.iter().sum()))
}
