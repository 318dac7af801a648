//! The recent connects, disconnects and refused logins of each client, for operators. Each worker has its own log.
//! docs/contributing/decisions/0079-each-worker-logs-the-connections-of-its-clients.md

mod table;

use std::cell::{Cell, RefCell};
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::Arc;

use brokerd_access::auth::{split_client_id, tenant_client_id};
use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::time::wall_millis;
use mqtt::Time;
use mqtt::session::Closing;
use platform::hash::QualityState;

use self::table::{Event, Table};
use crate::listener::{Connected, Listener};
use crate::worker::parts::client_log::{ClientInfo, close_reason};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use mqtt::session::EndCause;

/// Longer reasons and user names are cut.
const MAX_TEXT_BYTES: usize = 250;

/// A connect, a disconnect, a refused login, or the end of a session that had messages.
#[derive(Clone, Debug)]
pub struct ConnectionEvent {
    /// Milliseconds since 1970. For repeated refusals, the last time.
    pub at: u64,
    pub count: u32,
    /// `connected`, `disconnected`, `refused` or `session_ended`.
    pub event: &'static str,
    pub address: String,
    pub listener: String,
    pub cause: Option<EndCause>,
    pub reason: String,
}

struct Logged {
    at: u64,
    count: u32,
    ip: IpAddr,
    port: u16,
    kind: Kind,
    /// Finds the events of a deleted tenant, also if client ids do not name it. A name would make each event larger.
    tenant_hash: u32,
    /// `None` for an event without a connection.
    listener: Option<Arc<Listener>>,
    /// Replaces the usual reason.
    reason: Option<Box<str>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Connected { is_resumed: bool },
    Disconnected(EndCause),
    Refused,
    SessionEnded,
}

impl Event for Logged {
    fn at(&self) -> u64 {
        self.at
    }

    fn is_refusal(&self) -> bool {
        self.kind == Kind::Refused
    }

    fn heap_size(&self) -> usize {
        self.reason.as_ref().map_or(0, |reason| reason.len().next_multiple_of(32))
    }

    fn absorb(&mut self, next: &Self) -> bool {
        let is_repeated = self.is_refusal()
            && next.is_refusal()
            && self.ip == next.ip
            && self.tenant_hash == next.tenant_hash
            && self.reason == next.reason;
        if is_repeated {
            (self.at, self.port, self.count) = (next.at, next.port, self.count.saturating_add(1));
        }
        is_repeated
    }
}

impl Logged {
    fn new(connected: &Connected, tenant_hash: u32, at: u64, kind: Kind, reason: Option<Box<str>>) -> Self {
        let (peer, listener) = (connected.peer(), Some(connected.through().clone()));
        Self { at, count: 1, ip: peer.ip(), port: peer.port(), kind, tenant_hash, listener, reason }
    }

    fn describe(&self) -> ConnectionEvent {
        let (event, cause, usual) = match self.kind {
            Kind::Connected { is_resumed: true } => ("connected", None, "it resumed its session"),
            Kind::Connected { is_resumed: false } => ("connected", None, "it began a new session"),
            Kind::Disconnected(cause) => ("disconnected", Some(cause), cause.text()),
            Kind::Refused => ("refused", None, ""),
            Kind::SessionEnded => ("session_ended", None, ""),
        };
        let listener = self.listener.as_ref();
        ConnectionEvent {
            at: self.at,
            count: self.count,
            event,
            address: listener.map(|it| it.peername((self.ip, self.port).into())).unwrap_or_default(),
            listener: listener.map(|it| it.id()).unwrap_or_default(),
            cause,
            reason: self.reason.as_deref().unwrap_or(usual).to_owned(),
        }
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]
}

/// The tasks that refuse clients have only a shared reference, so the state is in cells.
pub(crate) struct ConnectionLog {
    table: RefCell<Table<Logged>>,
    /// Why the node is about to close the connection in this slot.
    next_reason: Cell<Option<(Slot, Box<str>)>>,
    tenant_hasher: QualityState,
    is_on: bool,
    counters: Arc<Counters>,
}

impl ConnectionLog {
    pub(crate) fn new(max_bytes: usize, counters: Arc<Counters>) -> Self {
        let table = RefCell::new(Table::new(max_bytes, wall_millis()));
        Self {
            table,
            next_reason: Cell::new(None),
            tenant_hasher: QualityState::default(),
            is_on: max_bytes > 0,
            counters,
        }
    }

    fn tenant_hash(&self, tenant: &str) -> u32 {
        self.tenant_hasher.hash_one(tenant) as u32
    }

    pub(crate) fn connected(&self, entry: &Entry, is_resumed: bool) {
        self.add_for_session(entry, entry.history.last_change_at(), Kind::Connected { is_resumed }, None);
    }

    /// Gives the next disconnect a better reason.
    pub(crate) fn explain_disconnect(&self, slot: Slot, reason: &str) {
        self.next_reason.set(Some((slot, shortened(reason).into())));
    }

    /// Call this while the client still has its connection.
    pub(crate) fn disconnected(&self, entry: &Entry, slot: Slot, closing: Closing, cause: EndCause, now: u64) {
        let explained = self.next_reason.take().filter(|(whose, _)| *whose == slot).map(|(_, reason)| reason);
        let is_vague = matches!(cause, EndCause::ProtocolError | EndCause::InternalError);
        let reason = explained.or_else(|| is_vague.then(|| close_reason(closing).1.into()));
        self.add_for_session(entry, now, Kind::Disconnected(cause), reason);
    }

    fn add_for_session(&self, entry: &Entry, at: u64, kind: Kind, reason: Option<Box<str>>) {
        let Some(conn) = entry.conn.as_ref().filter(|_| self.is_on && !entry.is_bridge()) else { return };
        let event = Logged::new(&conn.connected, self.tenant_hash(entry.identity.tenant()), at, kind, reason);
        let source = (event.ip, entry.identity.principal.full_name(), entry.session.expiry() > 0);
        self.count_evictions(self.table.borrow_mut().add(entry.session.client_id(), &source, event));
    }

    /// Records the end of a persistent session, if its client has not received all of its messages.
    pub(crate) fn session_ended(&self, entry: &Entry, now: Time) {
        if !self.is_on || entry.session.expiry() == 0 || entry.is_bridge() {
            return;
        }
        let (in_flight, _, queued, _) = entry.session.depths();
        if in_flight + queued == 0 {
            return;
        }
        let how = if entry.session.is_over(now) { "has expired" } else { "was ended" };
        let reason = Some(format!("its session {how}; undelivered messages: {}", in_flight + queued).into());
        let (ip, kind) = (entry.identity.ip(), Kind::SessionEnded);
        let tenant_hash = self.tenant_hash(entry.identity.tenant());
        let event = Logged { at: wall_millis(), count: 1, ip, port: 0, kind, tenant_hash, listener: None, reason };
        let source = (ip, entry.identity.principal.full_name(), true);
        self.count_evictions(self.table.borrow_mut().add(entry.session.client_id(), &source, event));
    }

    /// `tenant` is the one that the client has asked for, or empty.
    pub(crate) fn refused(&self, client_id: &str, tenant: &str, caller: ClientInfo<'_>, reason: &str) {
        if !self.is_on || caller.listener.is_of_bridges() {
            return;
        }
        let mut text = reason.to_owned();
        if let Some(cause) = caller.cause {
            text = format!("{text}: {}", shortened(cause));
        }
        if let Some(user) = caller.user {
            text = format!("{text} (user {})", shortened(user));
        }
        let (ip, port, listener) = (caller.peer.ip(), caller.peer.port(), Some(caller.listener.clone()));
        let event = Logged {
            at: wall_millis(),
            count: 1,
            ip,
            port,
            kind: Kind::Refused,
            tenant_hash: self.tenant_hash(tenant),
            listener,
            reason: Some(text.into()),
        };
        // The user name is not verified, so it must not spread one source over the table.
        self.count_evictions(self.table.borrow_mut().add(&client_id.into(), &ip, event));
    }

    pub(crate) fn forget_tenant(&self, tenant: &str) {
        let hash = self.tenant_hash(tenant);
        self.table.borrow_mut().remove_events(|event| event.tenant_hash == hash);
    }

    fn count_evictions(&self, count: u64) {
        self.counters.add(Counter::ConnectionLogEvicted, count);
    }

    /// The events of a client, and since when they are complete. They include the refusals of its own id whose tenant was
    /// unknown. `None` if the log is off.
    pub(crate) fn events_of(&self, client_id: &str) -> Option<(Vec<ConnectionEvent>, u64)> {
        let table = self.is_on.then(|| self.table.borrow())?;
        let without_tenant = tenant_client_id("", split_client_id(client_id).map_or(client_id, |(_, own)| own));
        let events = table.events_of(client_id).iter().chain(table.events_of(&without_tenant));
        Some((events.map(Logged::describe).collect(), table.complete_since(client_id)))
    }
}
