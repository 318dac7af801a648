//! Logs the attributes that break a limit. A whole fleet can have the same one, so each name is logged once a minute.

use std::time::Duration;

use brokerd_base::escape_for_log;
use brokerd_config::MAX_CLIENT_ATTRIBUTES;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::scope::MAX_VALUE_LEN;

const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Further names within one interval are only counted.
const MAX_NAMES: usize = 32;

#[derive(Debug, Default)]
pub(super) struct DroppedAttributes(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    logged: Vec<(Box<str>, Instant)>,
    /// Since the last line.
    unlogged: u64,
}

impl DroppedAttributes {
    pub(super) fn report(&self, attribute: &str, client_id: &str) {
        let mut state = self.0.lock();
        state.logged.retain(|(_, at)| at.elapsed() < LOG_INTERVAL);
        if state.logged.len() >= MAX_NAMES || state.logged.iter().any(|(name, _)| **name == *attribute) {
            state.unlogged += 1;
            return;
        }
        state.logged.push((attribute.into(), Instant::now()));
        let unlogged = std::mem::take(&mut state.unlogged);
        drop(state);
        tracing::warn!(
            attribute,
            client_id = %escape_for_log(client_id),
            max_bytes = MAX_VALUE_LEN,
            max_attributes = MAX_CLIENT_ATTRIBUTES,
            unlogged,
            "dropped a client attribute, so access that depends on it is denied: shorten it, or give the client fewer"
        );
    }
}
