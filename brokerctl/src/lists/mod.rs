//! Lists, printed as their rows arrive. Only sorted lists are held in memory.

mod listing;
mod once;
mod selection;
mod sink;
mod sorted;
mod watch;

use proto::lists::Rows;

pub(crate) use once::{ListQuery, limit};
pub(crate) use selection::{Selection, help};
pub(crate) use sink::{Document, show};

use self::selection::Plan;
use crate::failure::Failure;
use crate::session::Session;

pub(crate) async fn list<R: Rows>(
    session: &mut Session<'_>,
    wanted: ListQuery<R>,
    selection: &Selection,
) -> Result<(), Failure> {
    let plan = Plan::new(wanted.list, selection)?;
    match selection.watch {
        Some(every) => watch::watch(session, &wanted, &plan, every).await,
        None => once::print(session, &wanted, &plan, once::limit(session)).await,
    }
}

#[cfg(test)]
pub(crate) use tests::{render, render_one};

#[cfg(test)]
mod tests;
