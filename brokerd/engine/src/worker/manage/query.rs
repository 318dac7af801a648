//! Queries of the management API and the registry. Each one runs on a worker within one turn and returns a limited
//! number of rows.

use std::sync::Arc;

use brokerd_base::registry::OwnedPage;

use crate::listener::Connected;
use crate::worker::manage::view::{ClientView, Count, SubscriptionView};
use crate::worker::parts::takeover::claims::ownership_of;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::history::{LastConnection, SessionHistory};
use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;
use crate::worker::shared::Shared;
use crate::worker::workers::{Cursor, Page, Workers};

pub(crate) const SESSIONS_PER_TURN: usize = 4096;

/// Many equal queues become full together, and each would be an alarm.
const MAX_NAMED_QUEUES: usize = 64;

impl Workers {
    pub async fn clients(&self, from: Option<Cursor>, limit: usize) -> Page<ClientView> {
        self.client_page(from, limit, |entry, shared, rows| rows.push(client_view(entry, shared))).await
    }

    /// The clients of a page that exceed a minimum in `least`: queued, dropped, received or delivered messages. Other
    /// clients are skipped.
    pub async fn clients_above(&self, from: Option<Cursor>, limit: usize, least: [u64; 4]) -> Page<ClientView> {
        let look = move |entry: &Entry, shared: &Shared, rows: &mut Vec<_>| {
            let SessionHistory { received, delivered, .. } = entry.history;
            let has = [entry.session.depths().2 as u64, entry.history.dropped(), received, delivered];
            if has.iter().zip(least).any(|(has, least)| *has > least) {
                rows.push(client_view(entry, shared));
            }
        };
        self.client_page(from, limit, look).await
    }

    /// The subscriptions of up to `limit` clients.
    pub async fn subscriptions(&self, from: Option<Cursor>, limit: usize) -> Page<SubscriptionView> {
        self.client_page(from, limit, |entry, _, rows| rows.extend(subscription_views(entry))).await
    }

    /// Like [`Self::session_page`], without the sessions of bridges.
    pub(crate) async fn client_page<T: Send + 'static>(
        &self,
        from: Option<Cursor>,
        limit: usize,
        rows_of: impl Fn(&Entry, &Shared, &mut Vec<T>) + Send + 'static,
    ) -> Page<T> {
        let rows_of = move |entry: &Entry, shared: &Shared, rows: &mut Vec<T>| {
            if !entry.is_bridge() {
                rows_of(entry, shared, rows);
            }
        };
        self.session_page(from, limit, rows_of).await
    }

    /// Rows for the next `limit` sessions of one worker. An invalid worker number gives no rows, because cursors come
    /// from outside.
    pub(crate) async fn session_page<T: Send + 'static>(
        &self,
        from: Option<Cursor>,
        limit: usize,
        rows_of: impl Fn(&Entry, &Shared, &mut Vec<T>) + Send + 'static,
    ) -> Page<T> {
        let Cursor { worker, place } = from.unwrap_or_default();
        if usize::from(worker) >= self.mailboxes.iter().len() {
            return (Vec::new(), None);
        }
        let question = move |shard: &mut Shard| {
            let mut rows = Vec::new();
            let next = shard.sessions().visit_page(place, limit, |_, entry| rows_of(entry, shard.shared(), &mut rows));
            (rows, next)
        };
        let (rows, next) = self.call_paced(worker, question).await.unwrap_or_default();
        let next_worker = || (usize::from(worker) + 1 < self.mailboxes.iter().len()).then_some(worker + 1);
        let next = match next {
            Some(place) => Some(Cursor { worker, place }),
            None => next_worker().map(|worker| Cursor { worker, place: 0 }),
        };
        (rows, next)
    }

    /// Passes the rows of all sessions to `take`, a page at a time.
    pub(crate) async fn for_each_page<T: Send + 'static>(
        &self,
        rows_of: impl Fn(&Entry, &Shared, &mut Vec<T>) + Copy + Send + 'static,
        mut take: impl FnMut(Vec<T>),
    ) {
        let mut next = Some(Cursor::default());
        while next.is_some() {
            let (rows, rest) = self.session_page(next, SESSIONS_PER_TURN, rows_of).await;
            take(rows);
            next = rest;
        }
    }

    pub async fn client(&self, client_id: &str) -> Option<ClientView> {
        self.with_entry(client_id, client_view).await
    }

    pub async fn subscriptions_of(&self, client_id: &str) -> Option<Vec<SubscriptionView>> {
        self.with_entry(client_id, |entry, _| subscription_views(entry).collect()).await
    }

    /// Whether all workers respond. Never completes if a worker hangs.
    pub async fn answer(&self) -> bool {
        for worker in self.worker_ids() {
            if self.call(worker, |_| ()).await.is_none() {
                return false;
            }
        }
        true
    }

    /// Counts all sessions, also those of bridges.
    pub async fn count(&self) -> Count {
        self.count_sessions(true).await
    }

    pub async fn count_clients(&self) -> Count {
        self.count_sessions(false).await
    }

    pub(crate) async fn count_sessions(&self, with_bridges: bool) -> Count {
        let mut count = Count::default();
        for (total, offline) in self.call_each(move |shard| shard.count_sessions(with_bridges)).await {
            count.total += total;
            count.connected += total.saturating_sub(offline);
        }
        count
    }

    pub(crate) async fn with_session<T: Send + 'static>(
        &self,
        client_id: &str,
        question: impl FnOnce(&mut Shard, Slot) -> T + Send + 'static,
    ) -> Option<T> {
        let worker = self.mailboxes.worker_of(client_id);
        let client_id: Arc<str> = client_id.into();
        let question = move |shard: &mut Shard| {
            let slot = shard.sessions().find(&client_id)?;
            Some(question(shard, slot))
        };
        self.call(worker, question).await?
    }

    /// Like [`Self::with_session`], for a question that only reads the session.
    pub(crate) async fn with_entry<T: Send + 'static>(
        &self,
        client_id: &str,
        question: impl FnOnce(&Entry, &Shared) -> T + Send + 'static,
    ) -> Option<T> {
        self.with_session(client_id, |shard, slot| Some(question(shard.sessions().at(slot)?, shard.shared()))).await?
    }

    /// Whether this node has the session of a client, and no other node has taken it over.
    pub async fn has_session(&self, client_id: &str) -> bool {
        self.with_entry(client_id, |entry, _| !entry.is_departing).await.unwrap_or(false)
    }

    /// The sessions of bridges that the configuration of this node does not have.
    pub async fn unknown_bridges(&self) -> Vec<String> {
        let mut found: Vec<String> = self.queue_problems.unknown.lock().iter().cloned().collect();
        for at in (0..found.len()).rev() {
            if !self.has_session(&found[at]).await {
                self.queue_problems.unknown.lock().remove(&found.remove(at));
            }
        }
        found
    }

    /// The client ids of some full queues that refuse messages, bridges first.
    #[must_use]
    pub fn full_queues(&self) -> Vec<String> {
        self.queue_problems.full.lock().iter().take(MAX_NAMED_QUEUES).cloned().collect()
    }

    /// The client ids and exclusive filters that this node owns. `cursor` is a [`Cursor`] as one number.
    pub(crate) async fn owned_ids_page(&self, cursor: u64, limit: usize) -> OwnedPage {
        let Cursor { worker, place } = Cursor::from_number(cursor);
        let to_cursor = |worker: u64, place: u64| worker << 32 | place;
        let workers = self.mailboxes.iter().len();
        if usize::from(worker) >= workers {
            let (rows, next) = self.exclusives.page(place as usize, limit);
            return (rows, next.map(|next| to_cursor(workers as u64, next as u64)));
        }
        let row = |entry: &Entry, _: &Shared, rows: &mut Vec<_>| rows.push(ownership_of(entry));
        // A registrar must also know the CONNECTs in progress that it has not granted itself. They are read first, because each of
        // them turns into a session.
        let granted = match place {
            0 => self.call(worker, |shard| shard.takeovers().pending_claims().granted()).await,
            _ => None,
        };
        let (mut rows, next) = self.session_page(Some(Cursor { worker, place }), limit, row).await;
        rows.extend(granted.unwrap_or_default());
        // Exclusive subscriptions follow after the sessions of the last worker.
        let next = next.map_or((workers as u64, 0), |next| (next.worker.into(), next.place.into()));
        (rows, Some(to_cursor(next.0, next.1)))
    }
}

pub(crate) fn client_view(entry: &Entry, shared: &Shared) -> ClientView {
    let Entry { session, history, conn, .. } = entry;
    let (in_flight, awaiting_release, queued, queued_bytes) = session.depths();
    let (connected, last) = (conn.as_ref().map(|conn| &conn.connected), history.last_connection());
    let connected_at = history.connected_at(connected.is_some());
    let disconnected_at = if connected.is_some() { 0 } else { history.last_change_at() };
    let keepalive = session.connection().map(|connection| connection.keep_alive);
    ClientView {
        client_id: session.client_id().clone(),
        username: entry.username().map(Into::into),
        peername: connected.map(Connected::peername).or_else(|| last.map(LastConnection::peername)).unwrap_or_default(),
        listener: connected.map(Connected::listener).or_else(|| last.map(LastConnection::listener)).unwrap_or_default(),
        protocol_level: entry.protocol_level(),
        tenant: entry.identity.tenant().to_owned(),
        end_cause: history.end_cause(),
        clean_start: entry.clean_start,
        keepalive: keepalive.or_else(|| last.map(|last| last.keep_alive)).unwrap_or_default(),
        session_expiry_interval: session.expiry(),
        subscriptions: session.subscribed() as u64,
        inflight: in_flight as u64,
        awaiting_rel: awaiting_release as u64,
        delivered_msgs: history.delivered,
        enqueued_msgs: queued as u64,
        enqueued_bytes: queued_bytes as u64,
        dropped_msgs: history.dropped(),
        received_msgs: history.received,
        connected: connected.is_some(),
        created_at: history.created_at(),
        connected_at,
        disconnected_at,
        epoch: entry.epoch.0,
        kept: entry.sid().and(shared.store.as_ref()).map_or("memory", |store| store.caps().name),
        expires_in: session.expires_at().map(|at| at.since(shared.now()).div_ceil(1000)),
    }
}

pub(crate) fn subscription_views(entry: &Entry) -> impl Iterator<Item = SubscriptionView> + '_ {
    entry.session.subscriptions().map(|granted| SubscriptionView {
        client_id: entry.session.client_id().clone(),
        filter: mqtt::topic::abbreviated(&granted.filter),
        qos: granted.options.qos as u8,
        no_local: granted.options.no_local,
        retain_handling: granted.options.retain_handling as u8,
        retain_as_published: granted.options.retain_as_published,
        subscription_id: granted.id,
    })
}
