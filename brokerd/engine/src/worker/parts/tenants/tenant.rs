//! The usage of one tenant. Workers touch only atomics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use brokerd_config::TenantLimits;
use parking_lot::Mutex;

use crate::listener::SharedBucket;

/// What one node knows about a tenant. The counters begin at the start of the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantUsage {
    pub name: String,
    /// For the whole cluster.
    pub limits: TenantLimits,
    /// Whether the tenant has its own label in this node's metrics.
    pub has_label: bool,
    pub connections: u64,
    /// With or without a connection.
    pub sessions: u64,
    /// Of queued and delayed messages.
    pub queued_bytes: u64,
    /// Every node has all retained messages, so the values of nodes must not be added.
    pub retained_bytes: u64,
    /// Published messages per second, in the last second.
    pub messages_rate: u64,
    pub messages_received: u64,
    pub bytes_received: u64,
    /// Due to `max_connections`.
    pub connections_refused: u64,
    /// Due to `max_stored_bytes`.
    pub messages_refused: u64,
    /// How often `messages_rate` has paused a client.
    pub pauses: u64,
}

impl TenantUsage {
    /// Whether it counts against a limit on other nodes.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        self.connections > 0 || self.queued_bytes > 0 || self.messages_rate > 0
    }

    pub(super) const fn add_counters(&mut self, other: &Self) {
        self.messages_received += other.messages_received;
        self.bytes_received += other.bytes_received;
        self.connections_refused += other.connections_refused;
        self.messages_refused += other.messages_refused;
        self.pauses += other.pauses;
    }
}

/// The sessions of a tenant on this node, and the size of their messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holdings {
    pub(crate) sessions: u64,
    pub(crate) bytes: u64,
}

/// The last count of all [`Holdings`].
pub(crate) struct LastCount {
    pub(crate) ended: tokio::time::Instant,
    pub(crate) rest: Duration,
    /// That of each worker before the count.
    pub(crate) activity: Vec<u64>,
}

#[derive(Default)]
pub(crate) struct Tenant {
    has_label: bool,
    connections: AtomicU64,
    bucket: SharedBucket,
    /// This node's share of `messages_rate`; 0 is no limit.
    allowed_rate: AtomicU64,
    is_storage_full: AtomicBool,
    messages_received: AtomicU64,
    bytes_received: AtomicU64,
    connections_refused: AtomicU64,
    messages_refused: AtomicU64,
    pauses: AtomicU64,
    slow: Mutex<SlowState>,
}

/// What changes about once a second.
#[derive(Default)]
struct SlowState {
    limits: TenantLimits,
    holdings: Holdings,
    peer_connections: u64,
    messages_rate: u64,
    /// The time of the last update, and `messages_received` then.
    last_update: Option<(u64, u64)>,
}

impl Tenant {
    pub(super) fn new(limits: TenantLimits, has_label: bool) -> Self {
        let tenant = Self { has_label, ..Self::default() };
        tenant.set_limits(limits);
        tenant
    }

    pub(super) fn set_limits(&self, limits: TenantLimits) {
        let former = std::mem::replace(&mut self.slow.lock().limits, limits);
        if former.messages_rate != limits.messages_rate {
            self.allowed_rate.store(limits.messages_rate, Relaxed);
            self.bucket.refill();
        }
        if former.max_stored_bytes != limits.max_stored_bytes {
            self.is_storage_full.store(false, Relaxed); // until the next update
        }
    }

    pub(super) fn set_holdings(&self, holdings: Holdings) {
        self.slow.lock().holdings = holdings;
    }

    pub(super) fn must_stay(&self) -> bool {
        let slow = self.slow.lock();
        self.has_label || slow.holdings != Holdings::default() || slow.peer_connections > 0 || self.is_storage_full()
    }

    pub(super) fn update(&self, peers: &[&TenantUsage], retained_bytes: u64, now: u64) {
        let sum = |of: fn(&TenantUsage) -> u64| peers.iter().fold(0, |sum: u64, it| sum.saturating_add(of(it)));
        let (mut slow, received) = (self.slow.lock(), self.messages_received.load(Relaxed));
        let (then, before) = slow.last_update.replace((now, received)).unwrap_or((now.saturating_sub(1000), 0));
        slow.messages_rate = ((received - before) * 1000).div_ceil(now.saturating_sub(then).max(1));
        slow.peer_connections = sum(|it| it.connections);
        let TenantLimits { messages_rate, max_stored_bytes, .. } = slow.limits;
        // A node may use what the others have left, and at least an equal share. Otherwise the first would keep it all.
        let senders = 1 + peers.iter().filter(|it| it.messages_rate > 0).count() as u64;
        let allowed = messages_rate.saturating_sub(sum(|it| it.messages_rate)).max(messages_rate.div_ceil(senders));
        self.allowed_rate.store(allowed, Relaxed);
        let stored = sum(|it| it.queued_bytes).saturating_add(slow.holdings.bytes + retained_bytes);
        self.is_storage_full.store(max_stored_bytes != 0 && stored >= max_stored_bytes, Relaxed);
    }

    pub(crate) fn usage(&self, name: &str, retained_bytes: u64) -> TenantUsage {
        let slow = self.slow.lock();
        TenantUsage {
            name: name.to_owned(),
            limits: slow.limits,
            has_label: self.has_label,
            connections: self.connections.load(Relaxed),
            sessions: slow.holdings.sessions,
            queued_bytes: slow.holdings.bytes,
            retained_bytes,
            messages_rate: slow.messages_rate,
            messages_received: self.messages_received.load(Relaxed),
            bytes_received: self.bytes_received.load(Relaxed),
            connections_refused: self.connections_refused.load(Relaxed),
            messages_refused: self.messages_refused.load(Relaxed),
            pauses: self.pauses.load(Relaxed),
        }
    }

    /// Returns how long the client must wait. A client that only receives is never paused.
    fn charge(&self, messages: u64, now: Duration) -> Duration {
        let pause = if messages == 0 {
            Duration::ZERO
        } else {
            self.bucket.take(messages, self.allowed_rate.load(Relaxed), now)
        };
        if !pause.is_zero() {
            self.pauses.fetch_add(1, Relaxed);
        }
        pause
    }

    pub(super) fn is_filled_by_peers(&self) -> bool {
        let slow = self.slow.lock();
        let (limit, used) = (slow.limits.max_connections, self.connections.load(Relaxed));
        limit != 0 && slow.peer_connections > 0 && used.saturating_add(slow.peer_connections) >= limit
    }

    pub(crate) fn has_rate_limit(&self) -> bool {
        self.allowed_rate.load(Relaxed) != 0
    }

    /// The bytes to read from a client at a time. They count against the rate afterwards.
    pub(crate) fn read_size(&self) -> usize {
        SharedBucket::read_size(self.slow.lock().limits.messages_rate)
    }

    pub(crate) fn is_storage_full(&self) -> bool {
        self.is_storage_full.load(Relaxed)
    }

    pub(crate) fn count_refused_message(&self) {
        self.messages_refused.fetch_add(1, Relaxed);
    }
}

/// A connection, counted for its tenant until dropped.
pub(crate) struct ConnectionPermit {
    tenant: Arc<Tenant>,
    /// Messages that count against the rate already, and wait in the connection's buffer.
    prepaid: u64,
}

impl ConnectionPermit {
    /// An error is the limit.
    pub(super) fn new(tenant: Arc<Tenant>, is_takeover: bool, on_peers: Option<u64>) -> Result<Self, u64> {
        let slow = tenant.slow.lock(); // so that two workers cannot both take the last place
        let (limit, used) = (slow.limits.max_connections, tenant.connections.load(Relaxed));
        if limit != 0 && used.saturating_add(on_peers.unwrap_or(slow.peer_connections)) >= limit && !is_takeover {
            tenant.connections_refused.fetch_add(1, Relaxed);
            return Err(limit);
        }
        tenant.connections.fetch_add(1, Relaxed);
        drop(slow);
        Ok(Self { tenant, prepaid: 0 })
    }

    pub(crate) fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    /// Charges the messages in the connection's buffer before they are handled. Returns how long they must wait. A charge
    /// afterwards would give each new connection one free read.
    pub(crate) fn prepay(&mut self, messages: u64, now: Duration) -> Duration {
        let owed = messages.saturating_sub(self.prepaid);
        self.prepaid += owed;
        self.tenant.charge(owed, now)
    }

    pub(crate) const fn has_waiting_messages(&self) -> bool {
        self.prepaid > 0
    }

    /// Counts handled input. Returns how long not to read from the client.
    pub(crate) fn count_read(&mut self, messages: u64, bytes: u64, now: Duration) -> Duration {
        self.tenant.bytes_received.fetch_add(bytes, Relaxed);
        self.tenant.messages_received.fetch_add(messages, Relaxed);
        let paid = self.prepaid.min(messages);
        self.prepaid -= paid;
        self.tenant.charge(messages - paid, now)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.tenant.connections.fetch_sub(1, Relaxed);
    }
}
