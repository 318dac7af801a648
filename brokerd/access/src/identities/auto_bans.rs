//! Automatic bans. They are written a moment later, so that no connection waits for a disk or another node.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Banned, Identities, Key, bans};

const MAX_QUEUED: usize = 1024;
/// The number of bans at which automatic bans stop. Operators can always add more.
const MAX_AUTO_BANS: usize = 100_000;

#[derive(Default)]
pub(super) struct QueuedBans {
    waiting: Mutex<Vec<(Key, Duration, String)>>,
    added: Notify,
}

impl Identities {
    /// Bans a client or address on all nodes, within `tenant` unless that is empty. Returns whether the ban was queued.
    pub(crate) fn ban_soon(&self, tenant: &str, banned: &Banned, lasts: Duration, why: String) -> bool {
        let Ok(key) = banned.key_of(tenant) else { return false }; // no row can have this client id in its name
        let mut waiting = self.0.queued_bans.waiting.lock();
        if waiting.len() >= MAX_QUEUED || self.bans() >= MAX_AUTO_BANS {
            return false;
        }
        waiting.push((key, lasts, why));
        self.0.queued_bans.added.notify_one();
        true
    }

    /// Writes the automatic bans, until dropped.
    pub async fn write_bans(&self) {
        loop {
            self.0.queued_bans.added.notified().await;
            let waiting = std::mem::take(&mut *self.0.queued_bans.waiting.lock());
            for (key, lasts, why) in waiting {
                let micros = u64::try_from(lasts.as_micros()).unwrap_or(u64::MAX);
                let until = self.now().saturating_add(micros);
                // An operator may have set a longer ban meanwhile.
                let is_longer = self.get(&key).and_then(|row| bans::until(&row)).is_some_and(|end| end >= until);
                if !is_longer {
                    tracing::warn!(ban = &*key.name, tenant = &*key.tenant, why, "banned a client");
                    let _ = self.change(&key, |row, stamp| bans::ban(row, stamp, until, why)).await;
                }
            }
        }
    }
}
