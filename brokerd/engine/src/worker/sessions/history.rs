//! Data about a session: times, message counts, and the last connection. Also how soon its client answers.

use std::net::SocketAddr;
use std::sync::Arc;

use brokerd_access::auth::Principal;

use crate::listener::{Connected, Listener};
use crate::worker::sessions::ack_latency::AckLatency;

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

#[derive(Debug, Default)]
struct RareFields {
    /// The user name from CONNECT, if it differs from the authenticated one.
    username: Option<Option<Box<str>>>,
    last_connection: Option<LastConnection>,
    /// Publications that its queue has dropped.
    dropped: u64,
    /// The oldest comes first.
    refusals: Box<[RefusedRequest]>,
}

/// How many refusals a session remembers, and how many bytes of each topic.
const MAX_REFUSALS: usize = 5;
const MAX_TOPIC_BYTES: usize = 200;

/// A recent refusal of a client, with its repetitions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
    /// Milliseconds since 1970.
    pub(crate) connected_at: u64,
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

    /// Milliseconds since 1970.
    pub(crate) const fn created_at(&self) -> u64 {
        self.created_at.millis()
    }

    /// Milliseconds since 1970.
    pub(crate) const fn last_change_at(&self) -> u64 {
        self.since.millis()
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.rare.as_ref().map_or(0, |rare| rare.dropped)
    }

    pub(crate) fn add_dropped(&mut self, count: u64) {
        if count > 0 {
            self.rare.get_or_insert_default().dropped += count;
        }
    }

    pub(crate) fn refusals(&self) -> &[RefusedRequest] {
        self.rare.as_ref().map_or(&[], |rare| &rare.refusals)
    }

    pub(crate) fn record_refusal(&mut self, action: &'static str, topic: &str, result: &'static str, cause: &str) {
        let (rare, topic) = (self.rare.get_or_insert_default(), &topic[..topic.floor_char_boundary(MAX_TOPIC_BYTES)]);
        let mut all = std::mem::take(&mut rare.refusals).into_vec();
        let same = all.iter().position(|it| (it.action, &*it.topic, it.result) == (action, topic, result));
        let count = 1 + same.map_or(0, |place| all.remove(place).count);
        all.drain(..all.len().saturating_sub(MAX_REFUSALS - 1));
        let at = brokerd_base::time::wall_millis();
        all.push(RefusedRequest { at, count, action, topic: topic.into(), result, cause: cause.into() });
        rare.refusals = all.into();
    }

    pub(crate) fn record_connect(&mut self, now: u64, username: Option<Box<str>>, principal: &Principal) {
        let known_by = match principal {
            Principal::User(name) => Some(&**name),
            Principal::Anonymous => None,
        };
        let is_another = username.as_deref() != known_by;
        let former = self.rare.take().map(|rare| *rare).unwrap_or_default();
        let rare = RareFields { username: is_another.then_some(username), last_connection: None, ..former };
        self.rare = (is_another || rare.dropped > 0 || !rare.refusals.is_empty()).then(|| Box::new(rare));
        self.since = Timestamp::from_millis(now);
    }

    pub(crate) fn record_disconnect(&mut self, now: u64, connected: &Connected, keep_alive: u16) {
        let listener = connected.through().clone();
        let last = LastConnection { peer: connected.peer(), listener, connected_at: self.last_change_at(), keep_alive };
        self.rare.get_or_insert_default().last_connection = Some(last);
        self.since = Timestamp::from_millis(now);
    }

    pub(crate) fn username<'a>(&'a self, principal: &'a Principal) -> Option<&'a str> {
        match (self.rare.as_ref().and_then(|rare| rare.username.as_ref()), principal) {
            (Some(given), _) => given.as_deref(),
            (None, principal) => principal.name(),
        }
    }

    pub(crate) fn last_connection(&self) -> Option<&LastConnection> {
        self.rare.as_ref()?.last_connection.as_ref()
    }
}
