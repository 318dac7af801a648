//! The audit log: who changed what through this node, from where, and with which result. Logging never delays clients.
//! Callers leave out secrets and published content.
//!
//! The names of a bulk change are in separate files, in the directory `names`. So an import of a million users does not
//! displace other changes.

mod files;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::metrics::Counter;
pub use files::Page;
use serde::{Deserialize, Serialize};

use crate::metrics::Metrics;

/// Further changes that wait for the disk are dropped, and counted.
const QUEUE_CAPACITY: usize = 1024;
/// The longest text, in characters. Names can have 64 KiB.
const MAX_LENGTH: usize = 300;
/// The longest detail, in characters. It can list the rules of a group.
const MAX_DETAIL_LENGTH: usize = 4000;
/// A page of the log can hold such a line, even with JSON escapes.
const NAME_BYTES_PER_LINE: usize = 16 << 10;
/// How long a reader waits for earlier changes to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// Milliseconds since 1970.
    pub at: u64,
    /// A system user, a person, a key or a token.
    pub who: String,
    /// An address, or `unix`.
    pub from: String,
    /// `brokerctl`, `api` or `page`; `node` for what the deletion of a tenant entails.
    pub by: String,
    /// For example `clients kick` or `DELETE /clients/{}`.
    pub action: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
    /// What the subject has become, and its tenant.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// The names that were changed, unless `subject` is the only one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// Whether there were many names. Only the files of names contain them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_bulk: bool,
    /// Why the change failed; empty if it succeeded.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub failure: String,
    /// The HTTP status; 0 for other interfaces.
    #[serde(skip_serializing_if = "is_zero")]
    pub status: u32,
    pub took_ms: u64,
}

const fn is_zero(number: &u32) -> bool {
    *number == 0
}

enum WriterCommand {
    Write(Box<Change>),
    Flush(SyncSender<()>),
}

/// The audit log of this node. Cheap to clone. No file is opened before the first change.
#[derive(Clone)]
pub struct Audit(Arc<Shared>);

struct Shared {
    directory: PathBuf,
    metrics: Metrics,
    lost: Arc<AtomicU64>,
    commands: OnceLock<SyncSender<WriterCommand>>,
}

impl Audit {
    #[must_use]
    pub fn new(directory: PathBuf, metrics: Metrics) -> Self {
        Self(Arc::new(Shared { directory, metrics, lost: Arc::default(), commands: OnceLock::new() }))
    }

    pub fn note(&self, mut change: Change) {
        let Change { who, action, subject, detail, names, failure, .. } = &mut change;
        [who, action, subject, failure].into_iter().chain(names).for_each(|text| truncate(text, MAX_LENGTH));
        truncate(detail, MAX_DETAIL_LENGTH);
        if change.names.len() == 1 && change.names.first() == Some(&change.subject) {
            change.names.clear();
        }
        let orders = self.0.commands.get_or_init(|| self.spawn_writer());
        if orders.try_send(WriterCommand::Write(Box::new(change))).is_err() {
            self.0.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A page of changes after a cursor, in the order of logging; `None` begins with the first. Blocks on the disk.
    pub fn page(&self, after: Option<&str>, rows: usize) -> std::io::Result<Page> {
        self.settle();
        files::read(&self.0.directory, after, rows)
    }

    /// Like [`Self::page`], but begins with the bulk changes and their names.
    pub fn page_with_names(&self, after: Option<&str>, rows: usize) -> std::io::Result<Page> {
        const CURSOR_PREFIX: &str = "names/";
        let place = match after {
            None => None,
            Some(after) => match after.strip_prefix(CURSOR_PREFIX) {
                None => return self.page(Some(after), rows),
                place => place,
            },
        };
        self.settle();
        let Page { rows, next } = files::read(&self.0.directory.join("names"), place, rows)?;
        let next = next.map_or_else(|| "0:0".to_owned(), |next| format!("{CURSOR_PREFIX}{next}"));
        Ok(Page { rows, next: Some(next) })
    }

    /// Waits briefly until earlier changes are written. Blocks on the disk.
    pub fn settle(&self) {
        let Some(orders) = self.0.commands.get() else { return };
        let (told, written) = sync_channel(1);
        if orders.try_send(WriterCommand::Flush(told)).is_ok() {
            let _ = written.recv_timeout(FLUSH_TIMEOUT);
        }
    }

    fn spawn_writer(&self) -> SyncSender<WriterCommand> {
        let (orders, waiting) = sync_channel(QUEUE_CAPACITY);
        let (directory, metrics, lost) = (self.0.directory.clone(), self.0.metrics.clone(), self.0.lost.clone());
        let writing = std::thread::Builder::new().name("audit".into());
        if let Err(error) = writing.spawn(move || run_writer(&directory, &waiting, &metrics, &lost)) {
            tracing::error!(%error, "cannot write the audit log");
        }
        orders
    }
}

fn truncate(text: &mut String, length: usize) {
    if let Some((end, _)) = text.char_indices().nth(length) {
        text.truncate(end);
        text.push_str("..");
    }
}

/// Writes the names of a bulk change, in as many lines as needed. Returns the change without them.
fn write_names(files: &mut files::Writer, mut change: Change) -> std::io::Result<Change> {
    if change.names.len() < 2 {
        return Ok(change);
    }
    change.is_bulk = true;
    let mut names = std::mem::take(&mut change.names);
    while !names.is_empty() {
        let mut bytes = 0;
        let has_room = |name: &&String| {
            bytes += name.len();
            bytes <= NAME_BYTES_PER_LINE
        };
        let later = names.split_off(names.iter().take_while(has_room).count().max(1));
        files.write(&Change { names: std::mem::replace(&mut names, later), ..change.clone() })?;
    }
    Ok(change)
}

fn run_writer(directory: &std::path::Path, waiting: &Receiver<WriterCommand>, metrics: &Metrics, lost: &AtomicU64) {
    let (mut files, mut names) = (files::Writer::new(directory), files::Writer::new(&directory.join("names")));
    let (counters, mut is_failing) = (metrics.block(), false);
    while let Ok(order) = waiting.recv() {
        match order {
            WriterCommand::Write(change) => {
                let written = write_names(&mut names, *change).and_then(|change| files.write(&change));
                if let Err(error) = &written {
                    lost.fetch_add(1, Ordering::Relaxed);
                    if !is_failing {
                        let directory = directory.display();
                        tracing::error!(%error, %directory, "changes are missing in the audit log: check its disk");
                    }
                }
                is_failing = written.is_err();
            }
            WriterCommand::Flush(who) => drop(who.try_send(())),
        }
        counters.add(Counter::AuditLost, lost.swap(0, Ordering::Relaxed));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn change_is_readable_at_once_and_after_restart() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("audit");
        let change = |number: u64| Change { at: number, who: "ann".into(), ..Change::default() };
        for life in 0..2 {
            let audit = Audit::new(directory.clone(), Metrics::default());
            assert_eq!(audit.page(None, 10).unwrap().rows.len(), life, "nothing is written unasked");
            audit.note(change(life as u64));
            assert_eq!(audit.page(None, 10).unwrap().rows.last(), Some(&change(life as u64)));
        }
    }

    #[test]
    fn bulk_names_displace_nothing() {
        let home = tempfile::tempdir().unwrap();
        let audit = Audit::new(home.path().join("audit"), Metrics::default());
        audit.note(Change { at: 1, ..Change::default() });
        let names: Vec<String> = (0..10_000).map(|number| format!("pump-{number:05}")).collect();
        audit.note(Change { at: 2, names: names.clone(), ..Change::default() });
        let changes = audit.page(None, 10).unwrap().rows;
        assert_eq!(changes.iter().map(|change| (change.at, change.names.len())).collect::<Vec<_>>(), [(1, 0), (2, 0)]);
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let page = audit.page_with_names(after.as_deref(), 3).unwrap();
            found.extend(page.rows);
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(found.iter().flat_map(|change| change.names.clone()).collect::<Vec<_>>(), names);
        assert_eq!(found.iter().filter(|change| change.names.is_empty()).count(), 2);
        assert!(found.iter().all(|change| change.names.len() < 2000), "a line is longer than a page");
    }

    #[test]
    fn failed_write_is_counted_without_blocking() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("file");
        std::fs::write(&file, "").unwrap();
        let metrics = Metrics::default();
        let audit = Audit::new(file.join("audit"), metrics.clone());
        audit.note(Change::default());
        audit.settle();
        assert!(metrics.totals().contains(&("audit.lost", 1)));
    }
}
