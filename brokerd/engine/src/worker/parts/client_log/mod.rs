//! Logs and traces clients from CONNECT to disconnection. Problems appear at the usual level, within a rate limit.
//! Normal connections use `debug` and a target of their own, because there may be millions.

pub(crate) mod alarms;
pub(crate) mod limit_texts;
pub(crate) mod rate_limit;
pub(crate) mod refusal;

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use brokerd_access::auth::{Access, Identity, Policy, split_client_id};
use brokerd_base::alarms::Repeats;
use brokerd_base::time::{NodeClock, wall_millis};
use brokerd_base::trace;
use mqtt::packet::Connect;
use mqtt::session::{Closing, SessionLimits};
use tracing::Level;

use crate::listener::{Connected, Listener};
use crate::worker::parts::client_log::rate_limit::LogLimits;
use crate::worker::parts::connection_log::ConnectionLog;
use crate::worker::parts::session_eviction::Shortage;
use crate::worker::parts::tracer::Tracer;
use crate::worker::sessions::table::{Sessions, Slot};
use crate::worker::settings::Settings;

/// The log target for normal connections and disconnections: `log.filter = "info,brokerd::clients=debug"`.
const CLIENTS_TARGET: &str = "brokerd::clients";
/// Milliseconds. An earlier takeover suggests two clients with the same id, or one that does not wait for its CONNACK.
const QUICK_TAKEOVER: u64 = 10_000;
pub(crate) const REFUSED: &str = "a client is refused";
pub(crate) const SESSION_UNREACHABLE: &str = "its session may be on a node that this one does not reach";
pub(crate) const SESSION_OF_OTHER_USER: &str = "another user has a session of this client id";
pub(crate) const REVOKED: &str = "its certificate or its CA was revoked, or its CA was removed from client_ca";
pub(crate) const WILL_DENIED: &str = "not authorized to publish the will";

/// Everything that the log lines and alarms about clients need.
pub(crate) struct ClientLog<'a> {
    pub(crate) sessions: &'a Sessions,
    pub(crate) settings: &'a Settings,
    pub(crate) log_limits: &'a LogLimits,
    pub(crate) repeats: &'a Repeats,
    pub(crate) access: &'a Access,
    pub(crate) time: &'a NodeClock,
    pub(crate) limits: &'a SessionLimits,
    pub(crate) policy: &'a Policy,
    pub(crate) tracer: &'a Tracer,
    pub(crate) connection_log: &'a ConnectionLog,
}

impl<'a> ClientLog<'a> {
    pub(crate) fn connecting(&self, connected: &Connected, connect: &Connect<'_>) {
        if self.tracer.is_on() {
            let listener = &connected.through().config;
            let session_id = self.policy.claimed_session_id(listener, connect.client_id, connect.username);
            self.tracer.connect_received(connected, connect, session_id.as_deref());
        }
    }

    pub(crate) fn connected(&self, slot: Slot, session_present: bool) {
        let Some(entry) = self.sessions.at(slot) else { return };
        self.connection_log.connected(entry, session_present);
        let is_logged = tracing::enabled!(target: CLIENTS_TARGET, Level::DEBUG);
        if !is_logged && !self.tracer.is_on() {
            return;
        }
        let Some(conn) = &entry.conn else { return };
        let (client, user, waiting) = (&**entry.session.client_id(), entry.username(), entry.session.depths().2);
        let (peer, listener) = (conn.connected.peername(), conn.connected.listener());
        if is_logged {
            tracing::debug!(target: CLIENTS_TARGET, client, user, peer, listener, session_present, waiting, "client connected");
        }
        self.tracer.event(self.sessions, slot, "connected", None, |fields| {
            fields.text_if("user", user);
            fields.text("peer", &*peer);
            fields.text("listener", &*listener);
            fields.flag("session_present", session_present);
            fields.number_if("waiting", Some(waiting as u64).filter(|waiting| *waiting > 0));
        });
    }

    pub(crate) fn disconnected(&self, slot: Slot, closing: Closing) {
        let is_logged = tracing::enabled!(target: CLIENTS_TARGET, Level::DEBUG);
        if !is_logged && !self.tracer.is_on() {
            return;
        }
        let Some(entry) = self.sessions.at(slot) else { return };
        let Some(conn) = &entry.conn else { return };
        let (by, reason) = close_reason(closing);
        let (client, user) = (&**entry.session.client_id(), entry.username());
        let (peer, listener) = (conn.connected.peername(), conn.connected.listener());
        let seconds = wall_millis().saturating_sub(entry.history.last_change_at()) / 1000;
        if is_logged {
            tracing::debug!(target: CLIENTS_TARGET, client, user, peer, listener, by, reason, seconds, "client disconnected");
        }
        self.tracer.event(self.sessions, slot, "closed", None, |fields| {
            fields.text("by", by);
            fields.text("reason", &*reason);
            fields.number("seconds", seconds);
            fields.text("peer", &*peer);
        });
    }

    #[cold]
    pub(crate) fn denied(&self, slot: Slot, action: &str, topic: &str, result: &str, cause: &str) {
        let reason = mqtt::ReasonCode::NotAuthorized.text();
        if self.tracer.is_on() {
            self.tracer.event(self.sessions, slot, "denied", Some(topic), |fields| {
                fields.text("action", action);
                fields.text("reason", reason);
                fields.text("result", result);
                fields.text("cause", cause);
            });
        }
        let Some(unsaid) = self.log_limits.denied.try_log(self.time.now()) else { return };
        let Some(ClientInfo { client, user, peer, listener, .. }) = self.client_info(slot) else { return };
        let (peer, listener) = (listener.peername(peer), listener.id());
        tracing::info!(
            client,
            user,
            peer,
            listener,
            action,
            topic,
            reason,
            result,
            cause,
            unsaid,
            "a client is denied a topic"
        );
    }

    /// A request of a connected client exceeded a limit. `limit_texts` supplies the text.
    #[cold]
    pub(crate) fn limit_exceeded(&self, slot: Slot, what: &str, limit: &str) {
        if self.tracer.is_on() {
            self.tracer.event(self.sessions, slot, "limit", None, |fields| fields.text("reason", limit));
        }
        let Some(caller) = self.client_info(slot) else { return };
        self.report_limit(caller, limit);
        let Some(unsaid) = self.log_limits.denied.try_log(self.time.now()) else { return };
        let ClientInfo { client, user, peer, listener, .. } = caller;
        let (peer, listener) = (listener.peername(peer), listener.id());
        tracing::info!(client, user, peer, listener, reason = limit, unsaid, "{what}");
    }

    /// The node has reached a limit. `limit_texts` supplies the text.
    #[cold]
    pub(crate) fn node_limit(&self, subject: &str, limit: &str) {
        self.report_node_limit(subject, limit);
        let Some(unsaid) = self.log_limits.losses.try_log(self.time.now()) else { return };
        tracing::info!(reason = limit, unsaid, "refusing more {subject}");
    }

    /// For a will, a delayed message or the output of a rule.
    #[cold]
    pub(crate) fn not_retained(&self, topic: &str, limit: &str) {
        let Some(unsaid) = self.log_limits.losses.try_log(self.time.now()) else { return };
        tracing::info!(topic, reason = limit, unsaid, "a message is too large to be retained");
    }

    /// Logs a takeover soon after the client connected. Two clients with the same id disconnect each other again and
    /// again.
    pub(crate) fn takeover(&self, slot: Slot) {
        let since = self.sessions.at(slot).map_or(0, |entry| entry.history.last_change_at());
        let lasted = wall_millis().saturating_sub(since);
        if lasted >= QUICK_TAKEOVER {
            return;
        }
        let Some(unsaid) = self.log_limits.losses.try_log(self.time.now()) else { return };
        let Some(ClientInfo { client, user, peer, listener, .. }) = self.client_info(slot) else { return };
        let (peer, listener, seconds) = (listener.peername(peer), listener.id(), lasted / 1000);
        let reason = "another connection uses its client id: perhaps two clients have the same one";
        tracing::info!(client, user, peer, listener, seconds, reason, unsaid, "a client is taken over soon");
    }

    /// Logs messages lost to a full queue: a client's first, tenth, hundredth, and so on.
    #[cold]
    pub(crate) fn lost_messages(&self, slot: Slot, count: u64) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let (dropped, before) = (entry.history.dropped(), entry.history.dropped().saturating_sub(count));
        if dropped.checked_ilog10() == before.checked_ilog10() {
            return;
        }
        let Some(unsaid) = self.log_limits.losses.try_log(self.time.now()) else { return };
        let (client, user) = (&**entry.session.client_id(), entry.username());
        let (connected, waiting, reason) = (entry.conn.is_some(), entry.session.depths().2, "queue_full");
        let limit = self.queue_limit(slot);
        tracing::info!(client, user, connected, dropped, waiting, reason, limit, unsaid, "a client loses messages");
    }

    #[cold]
    pub(crate) fn evicted(&self, slot: Slot, shortage: Shortage) {
        let limit = match shortage {
            Shortage::Sessions => "persistence.max_offline_sessions",
            Shortage::Memory => "node.max_memory",
        };
        self.report_eviction(limit);
        let Some(unsaid) = self.log_limits.evictions.try_log(self.time.now()) else { return };
        let client = &*self.sessions.client_id(slot);
        tracing::info!(client, limit, unsaid, "ending an offline session to make room");
    }

    #[cold]
    pub(crate) fn ended_with_messages(&self, slot: Slot, dropped: u64, reason: &str) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let Some(unsaid) = self.log_limits.ended_sessions.try_log(self.time.now()) else { return };
        let (client, user) = (&**entry.session.client_id(), entry.username());
        tracing::warn!(client, user, dropped, reason, unsaid, "a session has ended with undelivered messages");
    }

    pub(crate) fn client_info(&self, slot: Slot) -> Option<ClientInfo<'a>> {
        let entry = self.sessions.at(slot)?;
        Some(ClientInfo::new(&entry.conn.as_ref()?.connected, entry.session.client_id(), entry.username()))
    }

    pub(crate) fn closed(&self, slot: Slot, reason: &dyn Display) {
        if let Some(caller) = self.client_info(slot) {
            self.connection_log.explain_disconnect(slot, &reason.to_string());
            self.log_refusal("a client is closed", caller, reason);
        }
    }

    /// Logs a client's refusal or disconnection, within the rate limit. Text from clients goes into quoted fields. So
    /// it cannot forge log lines or send control characters to a terminal.
    pub(crate) fn log_refusal(&self, what: &str, caller: ClientInfo<'_>, reason: &dyn Display) {
        if what == REFUSED {
            self.record_refused_login(caller, &reason.to_string());
        }
        let Some(unsaid) = self.log_limits.refused.try_log(self.time.now()) else { return };
        let ClientInfo { listener, peer, client, user, cause } = caller;
        let (peer, listener, reason) = (listener.peername(peer), listener.id(), reason.to_string());
        tracing::info!(client, user, peer, listener, reason, cause, unsaid, "{what}");
    }

    fn record_refused_login(&self, caller: ClientInfo<'_>, reason: &str) {
        let client_id = caller.client.filter(|id| !id.is_empty());
        let session_id =
            client_id.and_then(|id| self.policy.claimed_session_id(&caller.listener.config, id, caller.user));
        if let Some(id) = session_id.as_deref().or(client_id) {
            let tenant = match split_client_id(id) {
                Some((tenant, _)) => tenant.into(),
                None => self.policy.claimed_tenant(&caller.listener.config, id, caller.user).unwrap_or_default(),
            };
            self.connection_log.refused(id, &tenant, caller, reason);
        }
        if self.tracer.is_on() {
            self.tracer.refused(caller, reason, session_id.as_deref());
        }
    }

    /// Logs the epoch and queue sizes of a session, which helps to find a missing message.
    pub(crate) fn session_state(&self, slot: Slot, what: &'static str) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let (in_flight, _, queued, _) = entry.session.depths();
        tracing::debug!(client = &**entry.session.client_id(), epoch = entry.epoch.0, in_flight, queued, "{what}");
    }

    #[cold]
    pub(crate) fn mountpoint_changed(&self, client: &str, new: &Identity) {
        if let Some(entry) = self.sessions.by_id(client)
            && let Some(unsaid) = self.log_limits.losses.try_log(self.time.now())
        {
            let [old, new] = [&entry.identity, new].map(|it| it.mountpoint().map(|prefix| &**prefix));
            let dropped = entry.session.held().0;
            tracing::warn!(
                client,
                old,
                new,
                dropped,
                unsaid,
                "a client returns with another mountpoint: its session ends"
            );
        }
    }

    #[cold]
    pub(crate) fn queue_full(&self, client: &str, waiting: usize) {
        if let Some(unsaid) = self.log_limits.losses.try_log(self.time.now()) {
            tracing::warn!(client, waiting, unsaid, "a queue is full, and its publishers are refused");
        }
    }
}

/// Which side has ended a connection, and why.
pub(crate) fn close_reason(closing: Closing) -> (&'static str, String) {
    match closing {
        Closing::Normal => ("client", trace::disconnect_reason(mqtt::ReasonCode::Success).to_owned()),
        Closing::WithWill => ("client", trace::disconnect_reason(mqtt::ReasonCode::DisconnectWithWill).to_owned()),
        Closing::Violation(violation) => ("node", violation.to_string()),
        Closing::Server(reason) => ("node", reason.text().to_owned()),
        Closing::Redirected => ("node", "the client must connect to another node".to_owned()),
        Closing::Lost => ("network", "the connection was lost without a DISCONNECT".to_owned()),
    }
}

#[derive(Clone, Copy)]
pub(crate) struct ClientInfo<'a> {
    pub(crate) listener: &'a Arc<Listener>,
    pub(crate) peer: SocketAddr,
    pub(crate) client: Option<&'a str>,
    pub(crate) user: Option<&'a str>,
    /// Details for the log that the client must not learn.
    pub(crate) cause: Option<&'a str>,
}

impl<'a> ClientInfo<'a> {
    /// A client that has not sent a CONNECT yet.
    pub(crate) const fn from_address(listener: &'a Arc<Listener>, peer: SocketAddr) -> Self {
        Self { listener, peer, client: None, user: None, cause: None }
    }

    pub(crate) fn new(connected: &'a Connected, client: &'a str, user: Option<&'a str>) -> Self {
        Self { client: Some(client), user, ..Self::from_address(connected.through(), connected.peer()) }
    }
}
