//! Counts clients that reconnect too often, such as two with the same client id, or one that crashes on a message. The
//! bans are stored in the built-in user database.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use brokerd_config::FlappingDetect;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Access;
use super::lru::LruMap;
use crate::identities::{Banned, Identities};

pub(super) struct Flapping {
    limits: FlappingDetect,
    identities: Identities,
    hasher: RandomState,
    connects: Mutex<LruMap<ConnectCounter>>,
}

#[derive(Debug, Default)]
struct ConnectCounter {
    since: Option<Instant>,
    count: u32,
}

impl ConnectCounter {
    /// Counts a connection. Returns whether it exceeds `most` connections in `window`, and then restarts the count.
    fn record(&mut self, now: Instant, window: Duration, most: u32) -> bool {
        if self.since.is_none_or(|since| now.duration_since(since) >= window) {
            *self = Self { since: Some(now), count: 0 };
        }
        self.count += 1;
        let is_flapping = self.count > most;
        if is_flapping {
            *self = Self::default();
        }
        is_flapping
    }
}

impl Flapping {
    pub(super) fn new(limits: &FlappingDetect, rows: Option<&Identities>) -> Option<Self> {
        let identities = rows.filter(|_| limits.enable)?.clone();
        Some(Self { limits: limits.clone(), identities, hasher: RandomState::new(), connects: Mutex::default() })
    }
}

impl Access {
    /// Counts an authenticated connection. Returns whether the client id was banned for it.
    pub fn note_connect(&self, tenant: &str, client_id: &str) -> bool {
        let Some(flapping) = &self.0.flapping else { return false };
        let FlappingDetect { window_time, max_count, ban_time, .. } = flapping.limits;
        let number = flapping.hasher.hash_one((tenant, client_id));
        if !flapping.connects.lock().entry(number).record(Instant::now(), window_time, max_count) {
            return false;
        }
        let why = format!("flapping: connected more than {max_count} times in {window_time:?}");
        // A ban of the plain id would also hit the clients of tenants.
        let is_apart = tenant.is_empty() && self.rules().has_separate_ids();
        let id = if is_apart { super::tenant_client_id("", client_id) } else { client_id.to_owned() };
        flapping.identities.ban_soon(tenant, &Banned::Client(id.into()), ban_time, why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceeding_max_count_in_window_is_flapping() {
        let (begun, window) = (Instant::now(), Duration::from_secs(60));
        let mut connects = ConnectCounter::default();
        let mut note = |seconds| connects.record(begun + Duration::from_secs(seconds), window, 3);
        assert_eq!([0, 1, 59, 60, 61, 62].map(&mut note), [false; 6], "three, and three in the next minute");
        assert!(note(63));
        assert!(!note(64), "it is counted anew");
    }
}
