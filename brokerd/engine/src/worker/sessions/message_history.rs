//! The session of a message history, and the state that it stores in its subscriptions. That state is thus as durable as
//! the messages, and moves with them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use brokerd_access::auth::Identity;
use brokerd_config::History;
use mqtt::Time;
use mqtt::session::{Granted, Session};
use parking_lot::Mutex;
use store::UnixMillis;

/// The client id of a history is this, followed by its name.
pub(crate) const SESSION_PREFIX: &str = store::HISTORY_PREFIX;
/// The route of this subscription tells all nodes where the history is. No client may use `$rule`.
pub(crate) const MARKER_PREFIX: &str = "$rule/$history/";
/// Like the notes of a bridge, this subscription has no route.
const STATE_PREFIX: &str = "$bridge/notes/history/";
/// The identifier of a filter that the history has always had. A later filter has its start in seconds since 1970.
pub(crate) const SINCE_CREATION: u32 = 1;

/// What all workers of a node know about histories.
#[derive(Debug, Default)]
pub(crate) struct HistoryRegistry {
    pub(crate) configured: Mutex<Vec<History>>,
    /// The names of those with a session on this node. Some may have left.
    pub(crate) present: Mutex<BTreeSet<String>>,
    /// Whether a history has missed a message, and does not show that gap yet.
    pub(crate) has_dropped: AtomicBool,
    /// The names of those whose last check found a partition. Their gap ends at the next check.
    pub(crate) partitioned: Mutex<BTreeSet<String>>,
    /// Whether this node has accepted a message that a history in an offline store has missed.
    pub(crate) has_skipped_offline: AtomicBool,
    /// Set when the workers start.
    pub(crate) index: std::sync::OnceLock<std::sync::Arc<brokerd_base::router::Index>>,
    /// Whether this node has ever had a history.
    pub(crate) has_begun: AtomicBool,
    /// The workers whose database has not stored the changes of a history in time.
    pub(crate) stalled_workers: AtomicUsize,
    /// By client id, the sizes that are below `max_bytes` because memory or the store is short.
    pub(crate) reduced_sizes: Mutex<BTreeMap<String, u64>>,
}

impl HistoryRegistry {
    /// Prepares a session that begins on this node, if it is a history.
    pub(crate) fn register(&self, session: &mut Session, identity: &Identity, now: Time) {
        if recognize(session, identity) {
            self.has_begun.store(true, Relaxed);
            session.history().repair_times(now);
            self.present.lock().extend(history_name(session.client_id(), identity).map(str::to_owned));
        }
    }

    pub(crate) fn reserves(&self, client_id: &str) -> bool {
        let name = client_id.strip_prefix(SESSION_PREFIX);
        name.is_some_and(|name| self.configured.lock().iter().any(|history| history.name == name))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HistoryState {
    pub(crate) keep_millis: u64,
    pub(crate) max_bytes: u64,
    /// The history lacks no message since this time, as long as it has the message `first_seq`.
    pub(crate) complete_since: UnixMillis,
    pub(crate) first_seq: u64,
    /// When the history was last loaded from a store, or 0.
    pub(crate) resumed_at: UnixMillis,
}

impl HistoryState {
    /// A history without a readable state deletes nothing, until it is configured.
    pub(crate) fn of(session: &Session) -> Self {
        let unknown =
            Self { keep_millis: u64::MAX, max_bytes: u64::MAX, complete_since: 0, first_seq: 0, resumed_at: 0 };
        session.subscriptions().find_map(|granted| Self::parse(&granted.filter)).unwrap_or(unknown)
    }

    /// A later version may append further numbers.
    fn parse(filter: &str) -> Option<Self> {
        let mut numbers = filter.strip_prefix(STATE_PREFIX)?.split('/');
        let mut next = || numbers.next()?.parse().ok();
        Some(Self {
            keep_millis: next()?,
            max_bytes: next()?,
            complete_since: next()?,
            first_seq: next()?,
            resumed_at: next()?,
        })
    }

    pub(crate) fn write(self, session: &mut Session) {
        let Self { keep_millis, max_bytes, complete_since, first_seq, resumed_at } = self;
        let former = session.subscriptions().find(|granted| granted.filter.starts_with(STATE_PREFIX)).cloned();
        former.into_iter().for_each(|former| session.forget_subscription(&former.filter));
        let filter = format!("{STATE_PREFIX}{keep_millis}/{max_bytes}/{complete_since}/{first_seq}/{resumed_at}");
        session.make_history(max_bytes);
        session.history().subscribe(&filter, SINCE_CREATION);
    }
}

/// The name of the history that a session belongs to.
fn history_name<'a>(client_id: &'a str, identity: &Identity) -> Option<&'a str> {
    client_id.strip_prefix(SESSION_PREFIX).filter(|_| identity.principal.is_bridge())
}

/// Makes a restored session a history again, if it was one.
pub(crate) fn recognize(session: &mut Session, identity: &Identity) -> bool {
    if history_name(session.client_id(), identity).is_some() {
        session.make_history(HistoryState::of(session).max_bytes);
    }
    session.is_history()
}

/// The subscriptions that bring messages.
pub(crate) fn recorded_filters(session: &Session) -> impl Iterator<Item = &Granted> {
    session.subscriptions().filter(|it| !it.filter.starts_with(STATE_PREFIX) && !it.filter.starts_with(MARKER_PREFIX))
}

#[cfg(test)]
mod tests {
    use mqtt::Version;

    use super::*;

    #[test]
    fn stored_state_does_not_change() {
        let mut session = Session::new("$history/air".into(), Version::V5, 1, Time(0));
        let state = HistoryState { keep_millis: 1, max_bytes: 2, complete_since: 3, first_seq: 4, resumed_at: 5 };
        HistoryState { first_seq: 9, ..state }.write(&mut session);
        state.write(&mut session);
        let filters: Vec<&str> = session.subscriptions().map(|it| &*it.filter).collect();
        assert_eq!(filters, ["$bridge/notes/history/1/2/3/4/5"]);
        assert_eq!(HistoryState::parse("$bridge/notes/history/1/2/3/4/5/6"), Some(state));
        assert_eq!(HistoryState::parse("$bridge/notes/history/1/2"), None);
    }
}
