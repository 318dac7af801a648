//! One listing: filters, sorts and limits the rows that arrive from the nodes.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::rc::Rc;

use proto::lists::{List, Rows};

use super::pages::{Page, Pages};
use super::selection::ListPlan;
use super::sink::Sink;
use super::sorted::{Row, Sorter};
use crate::failure::Failure;

/// Reduces the rows of all nodes, each with the name of its node, to those that are listed.
pub(crate) type MergeRowsFn<R> = fn(Vec<(String, R)>) -> Vec<(String, R)>;

/// Lists up to this length are sorted by node and name before they are printed.
const MAX_SORTED: u64 = 10_000;

pub(super) struct Listing<'a, R: 'static> {
    plan: &'a ListPlan<R>,
    limit: u64,
    /// Whether the rows arrive in the order in which they are printed.
    is_ordered: bool,
    /// Rows to skip before the requested page.
    skip: u64,
    skipped: u64,
    total: u64,
    seen: u64,
    pub(super) printed: u64,
    /// Whether the requested item exists, even if it has no rows.
    pub(super) exists: bool,
    /// Clients listed so far, if clients may move between nodes meanwhile. Each is listed once.
    listed: Option<HashSet<u64>>,
}

impl<'a, R: Rows> Listing<'a, R> {
    /// `page` is the number of rows before the page, in the order of the one node that is asked.
    pub(super) const fn new(
        plan: &'a ListPlan<R>,
        limit: u64,
        page: Option<u64>,
        listed: Option<HashSet<u64>>,
    ) -> Self {
        let is_ordered = page.is_some() && !plan.is_sorted;
        let skip = if let Some(skip) = page { skip } else { 0 };
        Self { plan, limit, is_ordered, skip, skipped: 0, total: 0, seen: 0, printed: 0, exists: false, listed }
    }

    fn filter_page(&mut self, Page { node, rows, total, is_found }: Page<R>) -> Vec<Row<R>> {
        self.exists |= is_found;
        let node: Rc<str> = node.into();
        let is_filtered = self.plan.select(0).is_some() && self.plan.list.is_selected_by_nodes();
        let wanted = rows.into_iter().filter(|row| is_filtered || self.plan.filter.matches(row, &node));
        let mut rows: Vec<_> = wanted.map(|row| (node.clone(), row)).collect();
        if let Some(known) = &mut self.listed {
            let count = rows.len();
            rows.retain(|(_, row)| known.insert(row_hash(self.plan.list, row)));
            self.skipped += (count - rows.len()) as u64;
        }
        let is_selected = self.plan.select(0).is_some();
        self.exists |= !rows.is_empty();
        self.total += if is_selected { total.max(rows.len() as u64) } else { total };
        self.seen += rows.len() as u64;
        rows
    }

    /// Prints rows up to the limit. Sorts them, unless the list is too long for that and no order was requested.
    pub(super) async fn run(&mut self, pages: &mut Pages, sink: &mut Sink<'_, R>) -> Result<(), Failure> {
        let kept = self.limit.saturating_add(self.skip);
        let is_short = self.limit > 0 && kept <= MAX_SORTED;
        if self.plan.is_sorted && !is_short {
            return self.run_external_sort(pages, sink).await;
        }
        let kept = usize::try_from(kept).unwrap_or(usize::MAX);
        let mut rows: Vec<Row<R>> = Vec::new();
        let mut is_streaming = self.is_ordered;
        let ended = loop {
            match pages.next().await {
                Ok(Some(page)) => rows.extend(self.filter_page(page)),
                Ok(None) => break Ok(()),
                Err(failure) => break Err(failure),
            }
            is_streaming |= !is_short && rows.len() as u64 > MAX_SORTED;
            if is_streaming {
                self.print(rows.drain(..).map(Ok), sink)?;
            } else if is_short && rows.len() / 2 > kept {
                self.sort(&mut rows);
                rows.truncate(kept);
            }
        };
        self.sort(&mut rows);
        self.print(rows.drain(..).map(Ok), sink)?;
        ended
    }

    /// Like [`Self::run`], but merges the rows of all nodes first.
    pub(super) async fn run_merged(
        &mut self,
        pages: &mut Pages,
        merge: MergeRowsFn<R>,
        sink: &mut Sink<'_, R>,
    ) -> Result<(), Failure> {
        let mut all = Vec::new();
        let ended = loop {
            match pages.next().await {
                Ok(Some(page)) => all.extend(page.rows.into_iter().map(|row| (page.node.clone(), row))),
                Ok(None) => break Ok(()),
                Err(failure) => break Err(failure),
            }
        };
        let wanted = merge(all).into_iter().filter(|(node, row)| self.plan.filter.matches(row, node));
        let mut rows: Vec<Row<R>> = wanted.map(|(node, row)| (node.into(), row)).collect();
        (self.total, self.seen, self.exists) = (rows.len() as u64, rows.len() as u64, !rows.is_empty());
        self.sort(&mut rows);
        self.print(rows.into_iter().map(Ok), sink)?;
        ended
    }

    /// Runs again, for clients that were moving between nodes during the first run.
    pub(super) async fn rerun_for_moved_clients(
        &mut self,
        pages: &mut Pages,
        sink: &mut Sink<'_, R>,
    ) -> Result<(), Failure> {
        let (total, skipped, printed) = (self.total, self.skipped, self.printed);
        let ended = self.run(pages, sink).await;
        (self.total, self.skipped) = (total + self.printed - printed, skipped);
        self.seen = self.total;
        ended
    }

    /// Like [`Self::run`], for a requested order and more rows than fit into memory.
    async fn run_external_sort(&mut self, pages: &mut Pages, sink: &mut Sink<'_, R>) -> Result<(), Failure> {
        let mut sorter = Sorter::new(&self.plan.order);
        let ended = loop {
            match pages.next().await {
                Ok(Some(page)) => self.filter_page(page).into_iter().try_for_each(|row| sorter.push(row))?,
                Ok(None) => break Ok(()),
                Err(failure) => break Err(failure),
            }
        };
        self.print(sorter.sorted()?, sink)?;
        ended
    }

    fn sort(&self, rows: &mut [Row<R>]) {
        if !self.is_ordered {
            rows.sort_unstable_by(|(a_node, a), (b_node, b)| self.plan.order.compare((a_node, a), (b_node, b)));
        }
    }

    fn print(&mut self, rows: impl Iterator<Item = io::Result<Row<R>>>, sink: &mut Sink<'_, R>) -> Result<(), Failure> {
        for row in rows {
            let (node, row) = row?;
            if self.skip > 0 {
                self.skip -= 1;
                self.skipped += 1;
                continue;
            }
            if self.limit > 0 && self.printed == self.limit {
                break;
            }
            sink.push(&node, &row)?;
            self.printed += 1;
        }
        Ok(())
    }

    /// Reports on stderr what stdout does not show. `is_whole` means that every running member answered.
    pub(super) fn print_summary(&self, err: &mut dyn Write, none: Option<&str>, is_whole: bool) -> Result<(), Failure> {
        let (counted, all) = (self.total >= self.seen, self.total.max(self.seen));
        let more = all.saturating_sub(self.printed + self.skipped);
        if self.printed > 0 && more > 0 {
            writeln!(err, "{}{more} more: --limit 0 lists all", if counted { "" } else { "at least " })?;
        } else if self.printed == 0 && is_whole {
            let nothing = if self.plan.filter.is_empty() { self.plan.list.none } else { "Nothing matches." };
            writeln!(err, "{}", none.unwrap_or(nothing))?;
        }
        Ok(())
    }
}

/// Identifies the row of a client.
fn row_hash<R>(list: &'static List<R>, row: &R) -> u64 {
    let mut hasher = DefaultHasher::new();
    for column in list.columns.iter().filter(|column| matches!(column.name, "clientid" | "topic")) {
        column.read(row, "").text().hash(&mut hasher);
    }
    hasher.finish()
}
