//! What all workers of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use brokerd_access::auth::Access;
use brokerd_base::alarms::Repeats;
use brokerd_base::overload::Overload;
use brokerd_base::registry::{Clock, ClusterRegistry, Epoch};
use brokerd_base::retain::Retained;
use brokerd_base::router::{Forward, Index};
use brokerd_base::time::{NodeClock, Reading};
use brokerd_base::trace::Traces;
use brokerd_base::{BackgroundThread, ClusterMode};
use mqtt::Time;
use store::Store;
use tokio_util::sync::CancellationToken;

use crate::worker::journal::last_deletions::LastDeletions;
use crate::worker::journal::transactions::Transactions;
use crate::worker::journal::unconfirmed_wills::UnconfirmedWills;
use crate::worker::mailbox::WorkerMailboxes;
use crate::worker::parts::backpressure::NodeBacklogs;
use crate::worker::parts::client_log::rate_limit::LogLimits;
use crate::worker::parts::delayed::DelayedBudget;
use crate::worker::parts::exclusives::ExclusiveFilters;
use crate::worker::parts::history_filters::HistoryFilters;
use crate::worker::parts::queue_space::NodeQueueSpace;
use crate::worker::parts::queued_wills::QueuedWills;
use crate::worker::parts::tenants::Tenants;
use crate::worker::sessions::connected::ConnectedClients;
use crate::worker::sessions::message_history::HistoryRegistry;
use crate::worker::sessions::offline::NodeOfflineCount;
use crate::worker::settings::Settings;
use crate::worker::settings::rewrite::{AutoSubscription, Rewrite};

/// A reload gives each worker a copy with new settings, so that no message takes a lock for them.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) mailboxes: Arc<WorkerMailboxes>,
    pub(crate) index: Arc<Index>,
    pub(crate) retained: Arc<Retained>,
    /// This node's own values under `$SYS`.
    pub(crate) system_retained: Arc<Retained>,
    pub(crate) forward: Arc<dyn Forward>,
    pub(crate) cluster: Arc<dyn ClusterRegistry>,
    pub(crate) exclusives: Arc<ExclusiveFilters>,
    pub(crate) access: Access,
    /// Which work to skip under memory pressure.
    pub(crate) overload: Arc<Overload>,
    /// Repeated client errors, for alarms.
    pub(crate) repeats: Arc<Repeats>,
    /// `None` if sessions live in memory only.
    pub(crate) store: Option<Arc<Store>>,
    pub(crate) mode: ClusterMode,
    /// Commits of several workers together. `None` without a store, or with a single worker.
    pub(crate) transactions: Option<Arc<Transactions>>,
    pub(crate) delayed: Arc<DelayedBudget>,
    pub(crate) backlogs: Arc<NodeBacklogs>,
    pub(crate) queue_space: Arc<NodeQueueSpace>,
    /// The number of sessions without a connection, for all workers.
    pub(crate) offline: Arc<NodeOfflineCount>,
    /// See [`crate::worker::parts::outbox::uncommitted`].
    pub(crate) uncommitted_row_bytes: Arc<AtomicUsize>,
    /// See [`super::Workers::has_saved_jobs`].
    pub(crate) has_saved_jobs: Arc<AtomicBool>,
    pub(crate) queued_wills: Arc<QueuedWills>,
    /// Notified when a worker gets a superseded session.
    pub(crate) superseded: Arc<tokio::sync::Notify>,
    pub(crate) holds_segments: Arc<AtomicBool>,
    pub(crate) last_deletions: Arc<LastDeletions>,
    pub(crate) unconfirmed_wills: Arc<UnconfirmedWills>,
    pub(crate) connected: Arc<ConnectedClients>,
    pub(crate) histories: Arc<HistoryRegistry>,
    pub(crate) history_filters: Arc<HistoryFilters>,
    pub(crate) tenants: Arc<Tenants>,
    /// A time of the hybrid clock. Older Sparkplug certificates may have missed a rebirth.
    pub(crate) certificates_since: Arc<std::sync::atomic::AtomicU64>,
    pub(crate) log_limits: Arc<LogLimits>,
    pub(crate) traces: Arc<Traces>,
    pub(crate) rulebook: Arc<brokerd_base::rulebook::Rulebook>,
    pub(crate) settings: Settings,
    pub(crate) rewrite: Rewrite,
    pub(crate) auto_subscribe: Vec<AutoSubscription>,
    pub(crate) time: NodeClock,
    /// Cancelled when timers may run.
    pub(crate) timers_start: CancellationToken,
    /// A runtime for timers and for work that must not block a worker.
    pub(crate) background: Arc<BackgroundThread>,
    /// The hybrid clock for stamps of retained messages.
    pub(crate) hybrid_clock: Arc<Clock>,
    pub(crate) node: Arc<str>,
    /// Identifies this node and its generation in message ids.
    pub(crate) origin: u64,
}

impl Shared {
    pub(crate) fn now(&self) -> Time {
        self.time.now()
    }

    pub(crate) fn clock(&self) -> Reading {
        self.time.read()
    }

    /// The claim with which this node becomes the owner of a session in the store.
    pub(crate) fn store_claim(&self, client_id: &str, epoch: Epoch, is_clean: bool) -> store::Claim {
        store::Claim { client_id: client_id.into(), epoch: epoch.0, node: (*self.node).into(), is_clean, held: None }
    }

    /// The retained messages that a filter can match. Other filters never match `$SYS` topics [MQTT-4.7.2-1].
    pub(crate) fn retained_for(&self, filter: &str) -> &Retained {
        if filter.starts_with("$SYS/") { &self.system_retained } else { &self.retained }
    }
}
