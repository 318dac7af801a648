//! The copies that this node holds of other nodes' sessions. They end with this process: a copy that was away could be older than
//! what its node has acknowledged since.

mod answers;
mod others;
#[cfg(test)]
pub(super) mod tests;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::peer::{CopyAsk, CopyBack, CopyPart, CopyTaken};
use store::{DiskSettings, Held, SessionHead, StoreError, Taken};

pub(super) use self::answers::Shared;
use self::others::Others;
use super::pages;
use super::sender::PATIENCE;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::limits;
use crate::metrics::{Counters, Metric};
use crate::registry::{Epoch, Fetch, Fetched};

/// The most sessions whose pages are being read.
const MOST_READ: usize = 1024;
/// Copies leave this much more space free than this node's own store does, so that they give way first.
const MARGIN: u64 = 64 << 20;

/// One copy, and when its node's calendar said what.
pub(super) struct Copy {
    pub(super) node: String,
    number: u64,
    pub(super) held: Held,
    calendar: Mutex<(u64, Instant)>,
}

impl Copy {
    /// The calendar of the copied node now, in milliseconds since 1970.
    pub(super) fn wall(&self) -> u64 {
        let (wall, heard) = *self.calendar.lock();
        wall.saturating_add(u64::try_from(heard.elapsed().as_millis()).unwrap_or_default())
    }
}

/// A session with its queue.
type Read = (Arc<Copy>, Arc<SessionHead>);

/// A session whose pages are being read.
#[derive(Clone)]
struct Reading {
    /// The epoch of the reader.
    epoch: Epoch,
    copy: Arc<Copy>,
    head: Arc<SessionHead>,
    /// Whether the reader cannot reach the session's own node.
    is_cut_off: bool,
    /// For how long that node had been lost at the first page. All pieces of the record need the same value.
    lost_for: Duration,
}

/// The copies of one node.
#[derive(Default)]
struct OfNode {
    /// The last complete one.
    whole: Option<Arc<Copy>>,
    /// The one that is being sent.
    coming: Option<Arc<Copy>>,
    /// Held while a part is taken. A part that is sent again waits for the first attempt, and makes no second copy.
    taking: Arc<Mutex<()>>,
}

pub(in crate::broker) struct Keeper {
    pub(super) others: Box<dyn Others>,
    settings: DiskSettings,
    directories: AtomicU64,
    counters: Mutex<Arc<Counters>>,
    copies: Mutex<HashMap<String, OfNode>>,
    reading: Mutex<HashMap<Arc<str>, Reading>>,
}

impl Keeper {
    /// Removes the copies of an earlier process.
    pub(super) fn open(config: &Config, cluster: Cluster, counters: Arc<Counters>) -> anyhow::Result<Self> {
        let directory = config.node.data_dir.join("copies");
        match std::fs::remove_dir_all(&directory) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                anyhow::bail!("cannot remove `{}`: {error}", directory.display())
            }
            _ => {}
        }
        let reserve = config.persistence.disk.reserve.unwrap_or_else(|| limits::room_to_leave(&config.node.data_dir));
        let settings =
            DiskSettings { reserve: reserve.saturating_add(reserve.min(MARGIN)), ..DiskSettings::new(directory) };
        Ok(Self::new(settings, Box::new(cluster), counters))
    }

    fn new(settings: DiskSettings, others: Box<dyn Others>, counters: Arc<Counters>) -> Self {
        let (copies, reading) = (Mutex::default(), Mutex::default());
        Self { others, settings, directories: AtomicU64::new(0), counters: Mutex::new(counters), copies, reading }
    }

    fn complete(&self) -> Vec<(String, Arc<Copy>)> {
        let copies = self.copies.lock();
        copies.iter().filter_map(|(node, of_node)| Some((node.clone(), of_node.whole.clone()?))).collect()
    }

    /// The complete copies whose nodes this one does not hear.
    pub(super) fn of_silent_nodes(&self) -> Vec<(String, Arc<Copy>)> {
        self.complete().into_iter().filter(|(node, _)| !self.others.hears(node)).collect()
    }

    #[cfg(test)]
    pub(super) fn copy_of(&self, node: &str) -> Option<Arc<Copy>> {
        self.copies.lock().get(node)?.whole.clone()
    }

    /// All sessions of a copy are on other nodes.
    pub(super) fn forget(&self, node: &str) {
        self.copies.lock().remove(node);
    }

    fn take_part(&self, node: &str, part: &CopyPart) -> Result<CopyTaken, StoreError> {
        let missing = CopyTaken { missing: true, ..CopyTaken::default() };
        if part.elsewhere {
            self.copies.lock().remove(node);
            return Ok(CopyTaken::default());
        }
        let taking = self.copies.lock().entry(node.to_owned()).or_default().taking.clone();
        let Some(_taking) = taking.try_lock_for(PATIENCE) else { return Ok(missing) }; // its node has sent it again
        let known = self.copies.lock().entry(node.to_owned()).or_default().coming.clone();
        let copy = match known.filter(|copy| copy.number == part.copy) {
            Some(copy) => copy,
            None if part.at == 0 => {
                let copy = Arc::new(self.begin(node, part)?);
                self.copies.lock().entry(node.to_owned()).or_default().coming = Some(copy.clone());
                copy
            }
            None => return Ok(missing),
        };
        *copy.calendar.lock() = (part.wall, Instant::now());
        self.reading.lock().retain(|_, read| read.is_cut_off || !Arc::ptr_eq(&read.copy, &copy)); // their node is back
        let taken = copy.held.take(part.at, &part.rows, part.ends, part.whole).inspect_err(|_| self.give_up(&copy))?;
        if part.whole {
            self.copies.lock().entry(node.to_owned()).or_default().whole = Some(copy);
        }
        Ok(match taken {
            Taken::UpTo(up_to) => CopyTaken { up_to, ..CopyTaken::default() },
            Taken::Missing => missing,
        })
    }

    /// Deletes a copy that lacks a part. Its node goes on without it, so it would bring back an old state of the sessions.
    fn give_up(&self, copy: &Arc<Copy>) {
        if let Some(OfNode { whole, coming, .. }) = self.copies.lock().get_mut(&copy.node) {
            for place in [whole, coming] {
                place.take_if(|held| Arc::ptr_eq(held, copy));
            }
        }
        self.counters.lock().inc(Metric::CopiesDropped);
    }

    /// Rows for the node itself, which has lost its data.
    fn rows(&self, node: &str, ask: &CopyAsk) -> Result<CopyBack, StoreError> {
        let whole = self.copies.lock().get(node).and_then(|of_node| of_node.whole.clone());
        let others = self.others.names();
        let Some(copy) = whole else { return Ok(CopyBack { others, ..CopyBack::default() }) };
        let (rows, next) = copy.held.rows(ask.table as usize, ask.after.as_deref())?;
        let gone = if next.is_none() { copy.held.gone().into_iter().map(|sid| sid.0).collect() } else { Vec::new() };
        let (table, after) = next.unzip();
        let table = table.and_then(|table| u32::try_from(table).ok());
        let after = after.flatten().map(Bytes::from);
        Ok(CopyBack { copy: copy.number, rows: rows.into(), table, after, gone, others })
    }

    fn begin(&self, node: &str, part: &CopyPart) -> Result<Copy, StoreError> {
        let number = self.directories.fetch_add(1, Relaxed);
        let directory: PathBuf = self.settings.directory.join(number.to_string());
        let held = Held::open(&DiskSettings { directory, ..self.settings.clone() })?;
        Ok(Copy { node: node.to_owned(), number: part.copy, held, calendar: Mutex::new((part.wall, Instant::now())) })
    }

    /// The latest copy of a client's session among those of silent nodes.
    fn find(&self, client_id: &str) -> Option<Read> {
        Self::latest(self.of_silent_nodes(), client_id)
    }

    fn latest(copies: Vec<(String, Arc<Copy>)>, client_id: &str) -> Option<Read> {
        let mut found: Option<(Arc<Copy>, SessionHead)> = None;
        for (node, copy) in copies {
            match copy.held.find(client_id) {
                Ok(Some(head)) if found.as_ref().is_none_or(|(_, known)| known.epoch < head.epoch) => {
                    found = Some((copy, head));
                }
                Ok(_) => {}
                Err(error) => tracing::error!(%error, node, "cannot read the replica of another node's sessions"),
            }
        }
        found.map(|(copy, head)| (copy, Arc::new(head)))
    }

    /// `heard` has the nodes that the asking one reaches, if it cannot reach the session's own node. This node may.
    fn page(&self, fetch: &Fetch, heard: Option<&[String]>) -> Fetched {
        let (client_id, epoch) = (&fetch.client_id, fetch.epoch);
        let known = self.reading.lock().get(client_id).filter(|reading| reading.epoch == epoch).cloned();
        let begin = || {
            let found = match heard {
                None => self.find(client_id),
                Some(heard) => {
                    let mut copies = self.complete();
                    copies.retain(|(node, _)| !heard.contains(node));
                    Self::latest(copies, client_id)
                }
            };
            let (copy, head) = found.filter(|(_, head)| head.epoch < epoch.0)?;
            let lost_for = self.others.lost_for(&copy.node);
            Some(Reading { epoch, copy, head, is_cut_off: heard.is_some(), lost_for })
        };
        let Some(reading) = known.or_else(begin) else { return Fetched::NotHere };
        let mut all = self.reading.lock();
        if all.len() >= MOST_READ {
            // Epochs are times. The oldest reader has most likely given up, and can find its session again.
            let oldest = all.values().map(|one| one.epoch).min();
            all.retain(|_, one| Some(one.epoch) != oldest);
        }
        all.insert(client_id.clone(), reading.clone());
        drop(all);
        pages::read(&reading.copy, &reading.head, fetch, reading.lost_for).unwrap_or_else(|error| {
            tracing::error!(%error, client = &**client_id, "cannot read the replica of a session");
            Fetched::Busy
        })
    }

    fn drop_session(&self, client_id: &str) {
        let read = self.reading.lock().remove(client_id);
        let copies: Vec<Arc<Copy>> = match read {
            Some(Reading { copy, head, .. }) => return copy.held.forget(head.sid),
            None => self.of_silent_nodes().into_iter().map(|(_, copy)| copy).collect(),
        };
        for copy in copies {
            if let Ok(Some(SessionHead { sid, .. })) = copy.held.find(client_id) {
                copy.held.forget(sid);
            }
        }
    }
}
