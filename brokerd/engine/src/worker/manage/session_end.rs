//! Disconnects clients and ends sessions for an operator, and counts the messages that would end with them.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::Service;
use mqtt::{Message, ReasonCode};

use crate::worker::manage::query::SESSIONS_PER_TURN;
use crate::worker::manage::view::{Backlog, Disconnected, Doubt};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::settings::custom_queues::DEAD_LETTERS;
use crate::worker::shard::Shard;
use crate::worker::shared::Shared;
use crate::worker::workers::{Cursor, Workers};

impl Workers {
    /// Closes the connection of a client (MQTT 5: DISCONNECT 0x98). `None` if this node has no session of it.
    pub async fn disconnect(&self, client_id: &str) -> Option<Disconnected> {
        let disconnect = |shard: &mut Shard, slot: Slot| {
            let entry = shard.sessions().at(slot).filter(|entry| !entry.session.is_history())?;
            let was_connected = entry.conn.is_some();
            shard.begin_turn();
            shard.disconnect(slot, ReasonCode::AdministrativeAction);
            Some(Disconnected { was_connected, has_session: shard.sessions().at(slot).is_some() })
        };
        self.with_session(client_id, disconnect).await?
    }

    /// Ends a session. A bridge only connects again, and keeps its queue. Returns whether the session existed.
    pub async fn kick(&self, client_id: &str) -> bool {
        if self.is_bridge(client_id).await {
            return self.disconnect(client_id).await.is_some();
        }
        self.end_session(client_id, |_| true).await.is_ok_and(|is_found| is_found)
    }

    /// Like [`Self::kick`].
    ///
    /// # Errors
    /// If messages could be lost. Nothing has changed then.
    pub async fn kick_if_empty(&self, client_id: &str) -> Result<bool, Backlog> {
        if self.is_bridge(client_id).await {
            return Ok(self.disconnect(client_id).await.is_some());
        }
        self.end_session(client_id, Backlog::is_certainly_empty).await
    }

    /// Ends a session, even that of a bridge or a history. The dead-letter queue of a bridge is deleted too.
    pub async fn delete_session(&self, client_id: &str) -> bool {
        self.end_with_dead_letters(client_id, |_| true).await.is_ok_and(|is_found| is_found)
    }

    /// Like [`Self::delete_session`].
    ///
    /// # Errors
    /// If messages could be lost. They all stay then.
    pub async fn delete_session_if_empty(&self, client_id: &str) -> Result<bool, Backlog> {
        match self.backlog(client_id).await {
            Some(backlog) if !backlog.is_certainly_empty() => Err(backlog),
            _ => self.end_with_dead_letters(client_id, Backlog::is_certainly_empty).await,
        }
    }

    /// What [`Self::delete_session`] would delete. `None` if this node has no such session.
    pub async fn backlog(&self, client_id: &str) -> Option<Backlog> {
        let mut backlog = self.with_entry(client_id, backlog_of).await?;
        if let Some(dead_letters) = self.dead_letters(client_id).await {
            backlog.rejected = dead_letters.messages();
            backlog.doubt = backlog.doubt.or(dead_letters.doubt);
        }
        Some(backlog)
    }

    /// The dead-letter queue of the bridge with this session. After a failover, it can be on another node than that session.
    pub async fn dead_letters(&self, session: &str) -> Option<Backlog> {
        let of_bridge = |entry: &Entry, shared: &Shared| entry.is_bridge().then(|| backlog_of(entry, shared));
        self.with_entry(&format!("{session}{DEAD_LETTERS}"), of_bridge).await?
    }

    /// The sum for all sessions of a user on this node. `full_name` includes the tenant.
    pub async fn backlog_of_user(&self, full_name: Arc<str>) -> Backlog {
        let of_user = move |entry: &Entry, shared: &Shared, rows: &mut Vec<Backlog>| {
            if entry.identity.principal.full_name() == Some(&*full_name) {
                rows.push(backlog_of(entry, shared));
            }
        };
        let is_serving = self.call(0, |shard| shard.service().is_serving()).await == Some(true);
        let mut sum = Backlog { doubt: (!is_serving).then_some(Doubt::Failover), ..Backlog::default() };
        let mut next = Some(Cursor::default());
        while next.is_some() {
            let (page, rest) = self.client_page(next, SESSIONS_PER_TURN, of_user.clone()).await;
            for backlog in page {
                sum.queued += backlog.queued;
                sum.in_flight += backlog.in_flight;
                sum.bytes += backlog.bytes;
                sum.may_have_jobs |= backlog.may_have_jobs;
                sum.doubt = sum.doubt.or(backlog.doubt);
            }
            next = rest;
        }
        sum
    }

    /// Also true for a history.
    async fn is_bridge(&self, client_id: &str) -> bool {
        self.with_entry(client_id, |entry, _| entry.is_bridge()).await == Some(true)
    }

    async fn end_with_dead_letters(&self, client_id: &str, may_end: fn(&Backlog) -> bool) -> Result<bool, Backlog> {
        if self.is_bridge(client_id).await {
            self.end_session(&format!("{client_id}{DEAD_LETTERS}"), may_end).await?;
        }
        self.end_session(client_id, may_end).await
    }

    /// Counts and ends in one step, so that no message arrives in between. Returns whether the session existed.
    async fn end_session(&self, client_id: &str, may_end: fn(&Backlog) -> bool) -> Result<bool, Backlog> {
        let end = move |shard: &mut Shard, slot: Slot| {
            shard.begin_turn();
            shard.catch_up(slot);
            let backlog = shard.sessions().at(slot).map(|entry| backlog_of(entry, shard.shared()));
            if let Some(backlog) = backlog.filter(|backlog| !may_end(backlog)) {
                return Err(backlog);
            }
            shard.disconnect(slot, ReasonCode::AdministrativeAction);
            shard.end_session(slot, Counter::SessionDiscarded);
            Ok(true)
        };
        self.with_session(client_id, end).await.unwrap_or(Ok(false))
    }
}

fn backlog_of(entry: &Entry, shared: &Shared) -> Backlog {
    let (messages, bytes) = entry.session.held();
    let queued = entry.session.depths().2;
    Backlog {
        queued: queued as u64,
        in_flight: messages.saturating_sub(queued) as u64,
        bytes: (bytes + messages * Message::OVERHEAD) as u64,
        rejected: 0,
        may_have_jobs: messages > 0 && entry.session.shared_subscriptions().next().is_some(),
        doubt: doubt_about(entry, shared),
    }
}

fn doubt_about(entry: &Entry, shared: &Shared) -> Option<Doubt> {
    if entry.is_moving() {
        return Some(Doubt::Moving);
    }
    // No other node keeps messages for a session that ends with its connection.
    if entry.session.expiry() == 0 {
        return None;
    }
    match shared.forward.service() {
        Service::Paused | Service::Refusing => Some(Doubt::Failover),
        Service::Unreplicated if !shared.forward.unreachable(0).is_empty() => Some(Doubt::Partition),
        Service::Unreplicated | Service::Serving | Service::Degraded => None,
    }
}
