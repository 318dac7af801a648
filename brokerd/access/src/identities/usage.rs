//! Records the first uses of credentials, and new password hashes. No CONNECT waits until they are stored. If a record
//! is lost, with its node or because the queue is full, the next login records it again.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Identities, Key, Row, Stamp, orders};

const MAX_QUEUED: usize = 65_536;
const WRITE_BATCH_SIZE: usize = 1000;
/// How long uses are collected before the next write.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct UsageQueue {
    waiting: Mutex<HashMap<Box<str>, UsageRecord>>,
    added: Notify,
}

struct UsageRecord {
    credential: String,
    /// Our own hash of a password from another broker.
    hash: Option<Vec<u8>>,
}

impl UsageRecord {
    fn apply(&self, row: &mut Row, stamp: Stamp) -> bool {
        let is_hashed = self.hash.as_ref().is_some_and(|hash| orders::rehash(row, &self.credential, hash.clone()));
        orders::record_first_use(row, stamp, &self.credential) || is_hashed
    }
}

impl Identities {
    pub(crate) fn was_used(&self, name: &str, credential: &str) {
        self.enqueue_usage(name, UsageRecord { credential: credential.to_owned(), hash: None });
    }

    pub(crate) fn was_hashed(&self, name: &str, credential: &str, hash: Vec<u8>) {
        self.enqueue_usage(name, UsageRecord { credential: credential.to_owned(), hash: Some(hash) });
    }

    fn enqueue_usage(&self, name: &str, one: UsageRecord) {
        let usage = &self.0.usage;
        let mut waiting = usage.waiting.lock();
        if waiting.len() < MAX_QUEUED {
            waiting.insert(name.into(), one);
            usage.added.notify_one();
        }
    }

    /// Writes the records, until dropped.
    pub async fn note_uses(&self) {
        loop {
            self.0.usage.added.notified().await;
            let used = std::mem::take(&mut *self.0.usage.waiting.lock());
            let used: HashMap<Key, UsageRecord> =
                used.into_iter().filter_map(|(name, one)| Some((Key::from_full_name(&name).ok()?, one))).collect();
            let keys: Vec<Key> = used.keys().cloned().collect();
            for keys in keys.chunks(WRITE_BATCH_SIZE) {
                let note = |key: &Key, row: &mut Row, stamp| {
                    let is_news = used.get(key).is_some_and(|one| one.apply(row, stamp));
                    if is_news { Ok(()) } else { Err(orders::Refusal::Unknown) }
                };
                self.change_in_background(keys, note).await;
            }
            // The first use is written at once. During a reconnect storm, many are written together.
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
    }
}
