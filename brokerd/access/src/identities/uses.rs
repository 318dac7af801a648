//! Records the first uses of credentials, and new password hashes. No CONNECT waits until they are stored. If a record
//! is lost, with its node or because the queue is full, the next login records it again.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Identities, Key, Row, Stamp, orders};

const LIMIT: usize = 65_536;
const TOGETHER: usize = 1000;
/// How long uses are collected before the next write.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Uses {
    waiting: Mutex<HashMap<Box<str>, Use>>,
    news: Notify,
}

struct Use {
    credential: String,
    /// Our own hash of a password from another broker.
    hash: Option<Vec<u8>>,
}

impl Use {
    fn note(&self, row: &mut Row, stamp: Stamp) -> bool {
        let is_hashed = self.hash.as_ref().is_some_and(|hash| orders::rehash(row, &self.credential, hash.clone()));
        orders::adopt(row, stamp, &self.credential) || is_hashed
    }
}

impl Identities {
    pub fn was_used(&self, name: &str, credential: &str) {
        self.will_note(name, Use { credential: credential.to_owned(), hash: None });
    }

    pub fn was_hashed(&self, name: &str, credential: &str, hash: Vec<u8>) {
        self.will_note(name, Use { credential: credential.to_owned(), hash: Some(hash) });
    }

    fn will_note(&self, name: &str, one: Use) {
        let uses = &self.0.uses;
        let mut waiting = uses.waiting.lock();
        if waiting.len() < LIMIT {
            waiting.insert(name.into(), one);
            uses.news.notify_one();
        }
    }

    /// Writes the records, until dropped.
    pub async fn note_uses(&self) {
        loop {
            self.0.uses.news.notified().await;
            let used = std::mem::take(&mut *self.0.uses.waiting.lock());
            let used: HashMap<Key, Use> =
                used.into_iter().filter_map(|(name, one)| Some((Key::of_known(&name).ok()?, one))).collect();
            let keys: Vec<Key> = used.keys().cloned().collect();
            for keys in keys.chunks(TOGETHER) {
                let note = |key: &Key, row: &mut Row, stamp| {
                    let is_news = used.get(key).is_some_and(|one| one.note(row, stamp));
                    if is_news { Ok(()) } else { Err(orders::Refusal::Unknown) }
                };
                self.note_all(keys, note).await;
            }
            // The first use is written at once. During a reconnect storm, many are written together.
            tokio::time::sleep(PAUSE).await;
        }
    }
}
