//! Sends many rows to the broker, which checks or imports them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Write;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{IdentitiesImported, IdentityImport, Mistake, Told};
use tokio::task::JoinSet;

use super::parsed::ImportEntry;
use crate::api::Api;
use crate::command::users::changes::failed_nodes;
use crate::failure::Failure;
use files::words::{pluralize, printable};

/// This many rows fit into one request even with all optional fields.
pub(crate) const BATCH_SIZE: usize = 500;
/// Long names and many rules make a batch shorter.
const BATCH_BYTES: usize = 192 << 10;
/// Concurrent requests. Nodes check the next rows while the disk is writing.
const MAX_CONCURRENT: usize = 4;
pub(super) const MAX_LISTED: usize = 20;

#[derive(Default)]
pub(crate) struct UploadResult {
    /// By row.
    pub(crate) errors: BTreeMap<usize, String>,
    /// Rows whose names existed already.
    pub(crate) existing: BTreeSet<usize>,
    pub(super) without_group: u32,
    pub(super) unresponsive: BTreeMap<String, Told>,
}

pub(crate) async fn upload_all(
    api: &Api,
    rows: &[ImportEntry],
    tell: impl Fn(&[ImportEntry]) -> IdentityImport,
) -> Result<UploadResult, Failure> {
    let mut parts = batches(rows);
    let (mut under_way, mut asked) = (JoinSet::new(), UploadResult::default());
    loop {
        while under_way.len() < MAX_CONCURRENT
            && let Some((first, rows)) = parts.next()
        {
            let (api, rows) = (api.clone(), tell(rows));
            under_way.spawn(async move { (first, upload_batch(api, rows).await) });
        }
        let Some(answered) = under_way.join_next().await else { return Ok(asked) };
        let (first, imported) = answered.map_err(|_| Failure::unexpected())?;
        let imported = imported?;
        for Mistake { row, why } in imported.mistakes {
            let at: usize = first + row as usize;
            let place = rows.get(at).map_or("", |one| one.place.as_str());
            asked.errors.insert(at, format!("{place}: {why}"));
        }
        asked.existing.extend(imported.kept.into_iter().map(|row| first + row as usize));
        asked.without_group += imported.without_rights;
        asked.unresponsive.extend(failed_nodes(imported.nodes));
    }
}

/// The rows of each request, with the index of its first one.
fn batches(rows: &[ImportEntry]) -> impl Iterator<Item = (usize, &[ImportEntry])> {
    let mut first = 0;
    std::iter::from_fn(move || {
        let (rest, mut bytes) = (rows.get(first..).filter(|rest| !rest.is_empty())?, 0);
        let fits = |one: &&ImportEntry| {
            bytes += one.size();
            bytes <= BATCH_BYTES
        };
        let count = rest.iter().take(BATCH_SIZE).take_while(fits).count().max(1);
        first += count;
        Some((first - count, &rest[..count]))
    })
}

async fn upload_batch(mut api: Api, rows: IdentityImport) -> Result<IdentitiesImported, Failure> {
    match api.ask_local(Question::IdentityImport(rows)).await? {
        Answer::IdentitiesImported(imported) => Ok(imported),
        _ => Err(Failure::unexpected()),
    }
}

pub(crate) fn duplicate_names(users: &[ImportEntry]) -> Vec<String> {
    let (mut first, mut mistakes) = (HashMap::new(), Vec::new());
    for ImportEntry { place, row, .. } in users {
        if let Some(before) = first.insert(&row.name, place) {
            mistakes.push(format!("{place}: this name is already used, in {before}"));
        }
    }
    mistakes
}

/// Prints the first lines, and the number of the others.
pub(crate) fn print_truncated(err: &mut dyn Write, lines: &[String]) -> Result<(), Failure> {
    for line in lines.iter().take(MAX_LISTED) {
        writeln!(err, "{}", printable(line))?;
    }
    match lines.len().saturating_sub(MAX_LISTED) {
        0 => Ok(()),
        more => Ok(writeln!(err, "and {more} more")?),
    }
}

/// Prints the errors in a file, and returns their count as a phrase.
pub(crate) fn print_errors(err: &mut dyn Write, mistakes: &[String]) -> Result<String, Failure> {
    print_truncated(err, mistakes)?;
    Ok(pluralize(mistakes.len(), "mistake"))
}
