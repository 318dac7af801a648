//! Sends many rows to the broker, which checks or imports them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Write;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{IdentitiesImported, IdentityImport, Mistake, Told};
use tokio::task::JoinSet;

use super::found::One;
use crate::api::Api;
use crate::failure::Failure;
use crate::text::printable;

/// This many rows fit into one request even with all optional fields.
pub(crate) const AT_A_TIME: usize = 500;
/// Concurrent requests. Nodes check the next rows while the disk is writing.
const TOGETHER: usize = 4;
const LISTED: usize = 20;

#[derive(Default)]
pub(crate) struct Asked {
    /// By row.
    pub(crate) mistakes: BTreeMap<usize, String>,
    /// Rows whose names existed already.
    pub(crate) kept: BTreeSet<usize>,
    pub(super) without_rights: u32,
    pub(super) silent: BTreeMap<String, Told>,
}

pub(crate) async fn ask_all(
    api: &Api,
    rows: &[One],
    tell: impl Fn(&[One]) -> IdentityImport,
) -> Result<Asked, Failure> {
    let mut parts = (0..).step_by(AT_A_TIME).zip(rows.chunks(AT_A_TIME));
    let (mut under_way, mut asked) = (JoinSet::new(), Asked::default());
    loop {
        while under_way.len() < TOGETHER
            && let Some((first, rows)) = parts.next()
        {
            let (api, rows) = (api.clone(), tell(rows));
            under_way.spawn(async move { (first, ask(api, rows).await) });
        }
        let Some(answered) = under_way.join_next().await else { return Ok(asked) };
        let (first, imported) = answered.map_err(|_| Failure::unexpected())?;
        let imported = imported?;
        for Mistake { row, why } in imported.mistakes {
            let at: usize = first + row as usize;
            let place = rows.get(at).map_or("", |one| one.place.as_str());
            asked.mistakes.insert(at, format!("{place}: {why}"));
        }
        asked.kept.extend(imported.kept.into_iter().map(|row| first + row as usize));
        asked.without_rights += imported.without_rights;
        let silent = imported.nodes.into_iter().filter(|node| !node.error.is_empty());
        asked.silent.extend(silent.map(|node| (node.node.clone(), node)));
    }
}

async fn ask(mut api: Api, rows: IdentityImport) -> Result<IdentitiesImported, Failure> {
    match api.ask_here(Question::IdentityImport(rows)).await? {
        Answer::IdentitiesImported(imported) => Ok(imported),
        _ => Err(Failure::unexpected()),
    }
}

pub(crate) fn twice(users: &[One]) -> Vec<String> {
    let (mut first, mut mistakes) = (HashMap::new(), Vec::new());
    for One { place, row, .. } in users {
        if let Some(before) = first.insert(&row.name, place) {
            mistakes.push(format!("{place}: this name is already used, in {before}"));
        }
    }
    mistakes
}

/// Prints the first lines, and the number of the others.
pub(crate) fn print_some(err: &mut dyn Write, lines: &[String]) -> Result<(), Failure> {
    for line in lines.iter().take(LISTED) {
        writeln!(err, "{}", printable(line))?;
    }
    match lines.len().saturating_sub(LISTED) {
        0 => Ok(()),
        more => Ok(writeln!(err, "and {more} more")?),
    }
}

/// Prints the errors in a file, and returns their count as a phrase.
pub(crate) fn print_mistakes(err: &mut dyn Write, mistakes: &[String]) -> Result<String, Failure> {
    print_some(err, mistakes)?;
    Ok(if mistakes.len() == 1 { "1 mistake".into() } else { format!("{} mistakes", mistakes.len()) })
}
