//! Lists, printed as their rows arrive. Only sorted lists are held in memory.

mod listing;
mod once;
mod pages;
mod selection;
mod sink;
mod sorted;
mod watch;

use proto::lists::Rows;

pub(crate) use once::{ListQuery, limit};
pub(crate) use selection::{ListOptions, help};
pub(crate) use sink::{RowJson, show};

use self::selection::ListPlan;
use crate::failure::Failure;
use crate::session::CommandContext;

pub(crate) async fn list<R: Rows>(
    session: &mut CommandContext<'_>,
    wanted: ListQuery<R>,
    selection: &ListOptions,
) -> Result<(), Failure> {
    list_and_count(session, wanted, selection).await.map(drop)
}

/// Returns the number of printed rows, or `None` for a list that was watched.
pub(crate) async fn list_and_count<R: Rows>(
    session: &mut CommandContext<'_>,
    wanted: ListQuery<R>,
    selection: &ListOptions,
) -> Result<Option<u64>, Failure> {
    let plan = ListPlan::new(wanted.list, selection)?;
    match selection.watch {
        Some(every) => watch::watch(session, &wanted, &plan, every).await.map(|()| None),
        None => once::print(session, &wanted, &plan, once::limit(session)).await.map(Some),
    }
}

#[cfg(test)]
pub(crate) use tests::{render, render_one};

#[cfg(test)]
mod tests;
