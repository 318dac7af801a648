//! Sessions whose previous node still has messages for them. `transfer::retry_late` fetches these messages.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::Unfetched;
use platform::hash::HashMap;
use tokio::time::Instant;

/// The maximum number of such sessions per worker. Further sessions miss their late messages.
pub(crate) const MAX_SESSIONS: usize = 100_000;
/// How long a session waits for its late messages before it may resume or move again.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct LateMessages(HashMap<Arc<str>, LateSource>);

struct LateSource {
    node: Arc<str>,
    /// The sequence number of the last message from that node.
    after: u64,
    /// Whether a task is fetching the rest.
    is_fetching: bool,
    since: Instant,
}

impl LateMessages {
    /// Returns false if the table is full.
    pub(crate) fn insert(&mut self, client_id: &Arc<str>, node: Arc<str>, after: u64) -> bool {
        let fits = self.0.len() < MAX_SESSIONS || self.0.contains_key(client_id);
        if fits {
            self.0.insert(client_id.clone(), LateSource { node, after, is_fetching: false, since: Instant::now() });
        }
        fits
    }

    /// Returns the sessions to fetch from `node`, except those that a task is already fetching.
    pub(crate) fn begin_requests(&mut self, node: &str) -> Vec<(Arc<str>, u64)> {
        let ask = |(client_id, one): (&Arc<str>, &mut LateSource)| {
            one.is_fetching = true;
            (client_id.clone(), one.after)
        };
        self.0.iter_mut().filter(|(_, one)| *one.node == *node && !one.is_fetching).map(ask).collect()
    }

    pub(crate) fn end_request(&mut self, node: &str, client_id: &str, after: u64, is_over: bool) {
        // The session may have come from another node meanwhile.
        let Some(one) = self.0.get_mut(client_id).filter(|one| *one.node == *node) else { return };
        (one.after, one.is_fetching) = (one.after.max(after), false);
        if is_over {
            self.0.remove(client_id);
        }
    }

    pub(crate) fn forget(&mut self, node: &str) {
        self.0.retain(|_, one| *one.node != *node);
    }

    /// The node that a session still waits for.
    pub(crate) fn awaited_node(&self, client_id: &str) -> Option<&str> {
        self.0.get(client_id).filter(|one| one.since.elapsed() < TIMEOUT).map(|one| &*one.node)
    }

    /// What this node, or the next node of the session, has to fetch.
    pub(crate) fn fetch_position(&self, client_id: &str) -> Option<Unfetched> {
        self.0.get(client_id).map(|one| Unfetched { node: one.node.to_string(), after: one.after })
    }
}
