//! Sends changes to the other nodes, and receives theirs. If a node is up but did not confirm a change, it gets the
//! change again as soon as it answers. A revocation must not wait for a comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::Boxed;
use brokerd_base::retain::Buckets;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::identities::{Answer, Ask, Entries, Entry, Kept, Sums, answer, ask};
use tokio::task::JoinSet;

use super::changes::ROWS_PER_YIELD;
use super::table::PreparedRow;
use super::{Identities, NodeResult, NodeResults};

const TIMEOUT: Duration = Duration::from_secs(2);
/// The bytes of rows in a request or a response.
pub(super) const MAX_MESSAGE_BYTES: usize = 256 << 10;
/// How often one response takes the lock. Other tasks can run in between.
const MAX_SCANS_PER_RESPONSE: usize = 64;
/// The limit for each node. The node finds further missed rows by comparing tables.
const MAX_MISSED_ROWS: usize = 65_536;
pub(super) const VERSION_MISMATCH: &str = "an answer of another version";

pub trait Peers: Send + Sync {
    fn up(&self) -> Vec<String>;
    fn ask<'a>(&'a self, node: &'a str, question: Ask, patience: Duration) -> Boxed<'a, Result<Bytes, String>>;
    /// Completes when another node may be up.
    fn changed(&self) -> Boxed<'_, ()>;
}

pub(super) type MissedRows = Mutex<BTreeMap<String, BTreeSet<String>>>;

pub(super) async fn send_request(peers: &dyn Peers, node: &str, what: ask::What) -> Result<answer::What, String> {
    let question = Ask { what: Some(what) };
    let answered = tokio::time::timeout(TIMEOUT, peers.ask(node, question, TIMEOUT)).await;
    let bytes = answered.map_err(|_| format!("no answer in {} s", TIMEOUT.as_secs()))??;
    let answer = Answer::decode(bytes).ok().and_then(|answer| answer.what);
    answer.ok_or_else(|| VERSION_MISMATCH.to_owned())
}

/// The response to any request on a node without a user database. It reveals nothing.
#[must_use]
pub fn disabled_response() -> Bytes {
    Answer { what: Some(answer::What::Sums(Sums::default())) }.encode_to_vec().into()
}

impl Identities {
    pub(super) async fn push(&self, keys: &[String]) -> NodeResults {
        let Some(peers) = self.0.peers.get().filter(|_| !keys.is_empty()) else { return NodeResults::new() };
        let mut asking = JoinSet::new();
        for node in peers.up() {
            let (table, peers, keys) = (self.clone(), peers.clone(), keys.to_vec());
            asking.spawn(brokerd_base::boxed(async move { table.send(&*peers, node, keys).await }));
        }
        let mut told = NodeResults::new();
        while let Some(heard) = asking.join_next().await {
            told.extend(heard.ok());
        }
        told.sort_unstable_by(|a, b| a.node.cmp(&b.node));
        told
    }

    async fn send(&self, peers: &dyn Peers, node: String, keys: Vec<String>) -> NodeResult {
        let mut heard = NodeResult { node, error: None, closed: 0 };
        let mut keys = keys.as_slice();
        while !keys.is_empty() {
            let (entries, rest) = self.next_batch(keys);
            match send_request(peers, &heard.node, ask::What::Keep(Entries { entries, next: String::new() })).await {
                Ok(answer::What::Kept(kept)) if kept.error.is_empty() => heard.closed += kept.closed,
                Ok(answer::What::Kept(kept)) => heard.error = Some(kept.error),
                Ok(answer::What::Sums(_)) => {
                    heard.error = Some("`auth.identities` is false on that node".to_owned());
                    return heard;
                }
                Ok(answer::What::Entries(_)) => heard.error = Some(VERSION_MISMATCH.to_owned()),
                Err(why) => heard.error = Some(why),
            }
            if heard.error.is_some() {
                let mut missed = self.0.missed.lock();
                let missed = missed.entry(heard.node.clone()).or_default();
                missed.extend(keys.iter().take(MAX_MISSED_ROWS.saturating_sub(missed.len())).cloned());
                return heard;
            }
            keys = rest;
        }
        heard
    }

    /// The current content of the first rows, as many as fit into one message, and the keys of the rest.
    fn next_batch<'k>(&self, keys: &'k [String]) -> (Vec<Entry>, &'k [String]) {
        let (table, mut entries, mut size) = (self.0.table.read(), Vec::new(), 0);
        for (at, key) in keys.iter().enumerate() {
            if size >= MAX_MESSAGE_BYTES {
                return (entries, &keys[at..]);
            }
            if let Some(row) = table.bytes(key) {
                size += key.len() + row.len();
                entries.push(Entry { key: key.clone(), row: row.to_vec() });
            }
        }
        (entries, &[])
    }

    pub(super) async fn resend_missed(&self, peers: &Arc<dyn Peers>) {
        let up = peers.up();
        let missed: Vec<(String, BTreeSet<String>)> = {
            let mut missed = self.0.missed.lock();
            up.into_iter().filter_map(|node| missed.remove_entry(&node)).collect()
        };
        for (node, keys) in missed {
            self.send(&**peers, node, keys.into_iter().collect()).await;
        }
    }

    /// Merges rows of another node. Returns when they are on disk, and the affected connections are closed.
    pub(super) async fn receive_rows(&self, entries: Vec<Entry>) -> Kept {
        let now = self.now();
        let mut news = Vec::new();
        for some in entries.chunks(ROWS_PER_YIELD) {
            news.extend(self.merge_rows(some, now));
            tokio::task::yield_now().await;
        }
        let (kept, closed) = tokio::join!(self.persist(&news), self.close_revoked_connections());
        Kept { error: kept.err().map(|error| error.to_string()).unwrap_or_default(), closed }
    }

    /// Returns the keys of the rows that changed.
    fn merge_rows(&self, entries: &[Entry], now: u64) -> Vec<String> {
        let named = entries.iter().filter(|entry| super::Key::from_text(&entry.key).is_some());
        let ready: Vec<_> = named.map(|entry| (&entry.key, PreparedRow::new(&entry.key, &*entry.row))).collect();
        let mut table = self.0.table.write();
        ready.into_iter().filter_map(|(key, ready)| table.merge_row(key, ready, now).then(|| key.clone())).collect()
    }

    pub async fn answer(&self, question: Ask) -> Bytes {
        // Runs to completion even if the response is too late, because affected connections are looked up only once.
        let table = self.clone();
        let answered = self.spawn(async move { table.handle_request(question).await });
        answered.await.unwrap_or_default() // a panic there is already in the log
    }

    async fn handle_request(&self, question: Ask) -> Bytes {
        let what = match question.what {
            Some(ask::What::Keep(entries)) => Some(answer::What::Kept(self.receive_rows(entries.entries).await)),
            Some(ask::What::Compare(total)) => {
                let sums = self.0.table.read().digests.clone();
                if sums.total != total {
                    self.0.used.notify_one();
                }
                let buckets = if sums.total == total { Vec::new() } else { sums.buckets };
                Some(answer::What::Sums(Sums { buckets }))
            }
            Some(ask::What::List(list)) => match Buckets::from_bytes(&list.buckets) {
                Some(buckets) => Some(answer::What::Entries(self.list_bucket_rows(&buckets, list.after).await)),
                None => None,
            },
            None => None,
        };
        Answer { what }.encode_to_vec().into()
    }

    async fn list_bucket_rows(&self, buckets: &Buckets, mut after: String) -> Entries {
        let (mut entries, mut size) = (Vec::new(), 0);
        for _ in 0..MAX_SCANS_PER_RESPONSE {
            let (found, next) = self.0.table.read().scan_buckets(buckets, &after, MAX_MESSAGE_BYTES - size);
            size += found.iter().map(|entry| entry.key.len() + entry.row.len()).sum::<usize>();
            entries.extend(found);
            let Some(next) = next else { return Entries { entries, next: String::new() } };
            after = next.into();
            if size >= MAX_MESSAGE_BYTES {
                break;
            }
            tokio::task::yield_now().await;
        }
        Entries { entries, next: after }
    }
}
