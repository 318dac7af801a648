//! Data about a session: times, message counts, and the last connection. Also how soon its client answers.

use std::net::SocketAddr;
use std::sync::Arc;

use brokerd_access::auth::Principal;
use brokerd_base::time::wall_millis;
use store::SessionTimes;

use crate::listener::{Connected, Listener};
use crate::worker::sessions::ack_latency::AckLatency;
use mqtt::session::EndCause;
use store::{DropCause, Drops};

/// Milliseconds since 1970, stored in six bytes to save memory. They last until the year 10889.
#[derive(Clone, Copy, Debug, Default)]
struct Timestamp([u8; 6]);

impl Timestamp {
    const fn from_millis(millis: u64) -> Self {
        let [a, b, c, d, e, f, ..] = millis.to_le_bytes();
        Self([a, b, c, d, e, f])
    }

    const fn millis(self) -> u64 {
        let [a, b, c, d, e, f] = self.0;
        u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
    }
}

/// Every session has this data, so it contains only what is not available elsewhere.
#[derive(Debug, Default)]
pub(crate) struct SessionHistory {
    created_at: Timestamp,
    /// The start of the current connection, or the end of the last one.
    since: Timestamp,
    pub(crate) received: u64,
    pub(crate) delivered: u64,
    pub(crate) ack_latency: AckLatency,
    rare: Option<Box<RareFields>>,
}

/// Every offline session has these, so they are small.
#[derive(Debug, Default)]
struct RareFields {
    /// These two describe the last connection while the client is offline.
    connected_at: Timestamp,
    end_cause: Option<EndCause>,
    drops: Option<Box<Drops>>,
    /// Whether the session waits for its record to be written.
    has_unsaved_drops: bool,
    local: Option<Box<LocalFields>>,
}

/// What only a connection to this process can tell.
#[derive(Debug, Default)]
struct LocalFields {
    /// The user name from CONNECT, if it differs from the authenticated one.
    username: Option<Option<Box<str>>>,
    last_connection: Option<LastConnection>,
    /// The oldest comes first.
    refusals: Box<[RefusedRequest]>,
}

/// How many refusals a session remembers, and how many bytes of each topic.
const MAX_REFUSALS: usize = 5;
const MAX_TOPIC_BYTES: usize = 200;

/// A recent refusal of a client, with its repetitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedRequest {
    /// The last time, in milliseconds since 1970.
    pub at: u64,
    pub count: u64,
    /// `publish`, `subscribe` or `receive`.
    pub action: &'static str,
    /// Truncated if it is long.
    pub topic: Box<str>,
    /// `denied`, `unavailable`, `revoked`, `rejected` or `limit`.
    pub result: &'static str,
    pub cause: Box<str>,
}

#[derive(Debug)]
pub(crate) struct LastConnection {
    peer: SocketAddr,
    listener: Arc<Listener>,
    /// Seconds.
    pub(crate) keep_alive: u16,
}

impl LastConnection {
    pub(crate) fn peername(&self) -> String {
        self.listener.peername(self.peer)
    }

    pub(crate) fn listener(&self) -> String {
        self.listener.id()
    }
}

impl SessionHistory {
    pub(crate) fn new(created_at: u64, since: u64) -> Self {
        Self { created_at: Timestamp::from_millis(created_at), since: Timestamp::from_millis(since), ..Self::default() }
    }

    /// `detached_at` is the record's own time of the disconnect.
    pub(crate) fn restore(times: SessionTimes, drops: Option<Box<Drops>>, detached_at: u64) -> Self {
        let SessionTimes { created_at, connected_at, disconnected_at, end_cause } = times;
        let is_known = connected_at > 0 || end_cause.is_some() || drops.is_some();
        let rare = RareFields {
            connected_at: Timestamp::from_millis(connected_at),
            end_cause,
            drops,
            ..RareFields::default()
        };
        let since = if disconnected_at > 0 { disconnected_at } else { detached_at };
        Self { rare: is_known.then(|| Box::new(rare)), ..Self::new(created_at, since) }
    }

    /// For a record with this time of the disconnect. `None` if nothing is known.
    pub(crate) fn times(&self, is_connected: bool, detached_at: Option<u64>) -> Option<SessionTimes> {
        let (created_at, connected_at) = (self.created_at(), self.connected_at(is_connected));
        // The record's own time comes from another clock, and differs by a few milliseconds.
        let exact = |at: u64| Some(self.last_change_at()).filter(|it| !is_connected && it.abs_diff(at) < 1000);
        let disconnected_at = detached_at.map_or(0, |at| exact(at).unwrap_or(at));
        let times = SessionTimes { created_at, connected_at, disconnected_at, end_cause: self.end_cause() };
        (created_at > 0 || connected_at > 0).then_some(times)
    }

    /// Milliseconds since 1970, or 0 if it is unknown.
    pub(crate) const fn created_at(&self) -> u64 {
        self.created_at.millis()
    }

    /// Milliseconds since 1970.
    pub(crate) const fn last_change_at(&self) -> u64 {
        self.since.millis()
    }

    /// The start of the current or last connection, in milliseconds since 1970. 0 if it is unknown.
    pub(crate) fn connected_at(&self, is_connected: bool) -> u64 {
        if is_connected { self.last_change_at() } else { self.rare.as_ref().map_or(0, |it| it.connected_at.millis()) }
    }

    /// `None` while the client is connected, and if the cause is unknown.
    pub(crate) fn end_cause(&self) -> Option<EndCause> {
        self.rare.as_ref()?.end_cause
    }

    pub(crate) fn drops(&self) -> Option<&Drops> {
        self.rare.as_ref()?.drops.as_deref()
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.drops().map_or(0, Drops::total)
    }

    pub(crate) fn add_dropped(&mut self, cause: DropCause, count: u64, topic: Option<&str>) {
        if count > 0 {
            self.rare.get_or_insert_default().drops.get_or_insert_default().add(cause, count, topic, wall_millis());
        }
    }

    /// For messages that only the store had. Reading their topics would slow every message for a full queue.
    pub(crate) fn add_displaced(&mut self, count: u64, newer_topic: &str) {
        let drops = self.rare.get_or_insert_default().drops.get_or_insert_default();
        drops.add(DropCause::QueueFull, count, Some(newer_topic), wall_millis());
        drops.is_topic_of_newer = true;
    }

    /// Returns whether that is a change.
    pub(crate) fn set_unsaved_drops(&mut self, is_unsaved: bool) -> bool {
        let rare = self.rare.as_mut().filter(|rare| rare.drops.is_some());
        rare.is_some_and(|rare| std::mem::replace(&mut rare.has_unsaved_drops, is_unsaved) != is_unsaved)
    }

    fn local(&self) -> Option<&LocalFields> {
        self.rare.as_ref()?.local.as_deref()
    }

    fn local_mut(&mut self) -> &mut LocalFields {
        self.rare.get_or_insert_default().local.get_or_insert_default()
    }

    pub(crate) fn refusals(&self) -> &[RefusedRequest] {
        self.local().map_or(&[], |local| &local.refusals)
    }

    pub(crate) fn record_refusal(&mut self, action: &'static str, topic: &str, result: &'static str, cause: &str) {
        let (local, topic) = (self.local_mut(), &topic[..topic.floor_char_boundary(MAX_TOPIC_BYTES)]);
        let mut all = std::mem::take(&mut local.refusals).into_vec();
        let same = all.iter().position(|it| (it.action, &*it.topic, it.result) == (action, topic, result));
        let count = 1 + same.map_or(0, |place| all.remove(place).count);
        all.drain(..all.len().saturating_sub(MAX_REFUSALS - 1));
        all.push(RefusedRequest { at: wall_millis(), count, action, topic: topic.into(), result, cause: cause.into() });
        local.refusals = all.into();
    }

    pub(crate) fn record_connect(&mut self, now: u64, username: Option<Box<str>>, principal: &Principal) {
        let known_by = match principal {
            Principal::User(name) => Some(&**name),
            Principal::Anonymous => None,
        };
        let RareFields { drops, has_unsaved_drops, local, .. } = self.rare.take().map(|rare| *rare).unwrap_or_default();
        if drops.is_some() {
            self.rare = Some(Box::new(RareFields { drops, has_unsaved_drops, ..RareFields::default() }));
        }
        if let Some(local) = local.filter(|local| !local.refusals.is_empty()) {
            self.local_mut().refusals = local.refusals;
        }
        if username.as_deref() != known_by {
            self.local_mut().username = Some(username);
        }
        self.since = Timestamp::from_millis(now);
    }

    pub(crate) fn record_disconnect(&mut self, now: u64, connected: &Connected, keep_alive: u16, cause: EndCause) {
        let listener = connected.through().clone();
        self.local_mut().last_connection = Some(LastConnection { peer: connected.peer(), listener, keep_alive });
        let rare = self.rare.get_or_insert_default();
        (rare.connected_at, rare.end_cause) = (self.since, Some(cause));
        self.since = Timestamp::from_millis(now);
    }

    pub(crate) fn username<'a>(&'a self, principal: &'a Principal) -> Option<&'a str> {
        match (self.local().and_then(|local| local.username.as_ref()), principal) {
            (Some(given), _) => given.as_deref(),
            (None, principal) => principal.name(),
        }
    }

    /// `None` unless the client's last connection was to this process, and has ended.
    pub(crate) fn last_connection(&self) -> Option<&LastConnection> {
        self.local()?.last_connection.as_ref()
    }
}
