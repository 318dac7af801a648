//! Logs refused clients, and clients that were disconnected for protocol errors. Rate limits keep them from filling the
//! disk.

use std::fmt::Display;
use std::net::SocketAddr;

use super::Shard;
use crate::listener::{Connected, Listener};

pub(crate) const REFUSED: &str = "a client is refused";

pub(crate) const OUT_OF_REACH: &str = "its session may be on a node that this one does not reach";
pub(crate) const ANOTHERS: &str = "another user has a session of this client id";
pub(crate) const REVOKED: &str = "its certificate or its CA was revoked";
pub(crate) const WILL_DENIED: &str = "not authorized to publish the will";

#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) listener: &'a Listener,
    pub(crate) peer: SocketAddr,
    pub(crate) client: Option<&'a str>,
    pub(crate) user: Option<&'a str>,
    /// Details for the log that the client must not learn.
    pub(crate) cause: Option<&'a str>,
}

impl<'a> Caller<'a> {
    /// A client that has not sent a CONNECT yet.
    pub(crate) const fn at(listener: &'a Listener, peer: SocketAddr) -> Self {
        Self { listener, peer, client: None, user: None, cause: None }
    }

    pub(crate) fn of(connected: &'a Connected, client: &'a str, user: Option<&'a str>) -> Self {
        Self { client: Some(client), user, ..Self::at(connected.through(), connected.peer()) }
    }
}

impl Shard {
    pub(crate) fn caller(&self, slot: u32) -> Option<Caller<'_>> {
        let entry = self.sessions.at(slot)?;
        Some(Caller::of(&entry.conn.as_ref()?.connected, entry.session.client_id(), entry.username()))
    }

    pub(crate) fn log_closed_client(&self, slot: u32, reason: &dyn Display) {
        if let Some(caller) = self.caller(slot) {
            self.tell("a client is closed", caller, reason);
        }
    }

    /// Logs a client's refusal or disconnection, within the rate limit. Text from clients goes into quoted fields. So
    /// it cannot forge log lines or send control characters to a terminal.
    pub(crate) fn tell(&self, what: &str, caller: Caller<'_>, reason: &dyn Display) {
        if what == REFUSED && self.watching.traces.are_on() {
            self.trace_refused(caller, reason);
        }
        let Some(unsaid) = self.shared.refusals.refused.allows(self.shared.now()) else { return };
        let Caller { listener, peer, client, user, cause } = caller;
        let (peer, listener, reason) = (listener.peername(peer), listener.id(), reason.to_string());
        tracing::info!(client, user, peer, listener, reason, cause, unsaid, "{what}");
    }
}
