//! The interface of the workers to the rest of the node.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;
use std::time::Duration;

use brokerd_base::router::Mailboxes;
use brokerd_base::rulebook::Rulebook;
use brokerd_base::trace::Traces;
use brokerd_config as config;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::worker::journal::last_deletions::LastDeletions;
use crate::worker::journal::unconfirmed_wills::UnconfirmedWills;
use crate::worker::mailbox::{Mail, WorkerMailboxes};
use crate::worker::parts::delayed::DelayedBudget;
use crate::worker::parts::exclusives::ExclusiveFilters;
use crate::worker::parts::groups::recordings::NodeRecordings;
use crate::worker::parts::queue_space::NodeQueueSpace;
use crate::worker::parts::queued_wills::QueuedWills;
use crate::worker::parts::tenants::Tenants;
use crate::worker::parts::tenants::tenant::LastCount;
use crate::worker::sessions::connected::ConnectedClients;
use crate::worker::sessions::message_history::HistoryRegistry;
use crate::worker::sessions::offline::NodeOfflineCount;
use crate::worker::settings::custom_queues::QueueProblems;
use crate::worker::shard::Shard;

/// How often a task checks whether a worker has finished something.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A page of rows, and the start of the next one. Each worker answers from one of its turns, in no particular order.
pub type Page<T> = (Vec<T>, Option<Cursor>);

/// The position in a listing. A listing contains each remaining session once. Sessions that start or end meanwhile may
/// be missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    pub worker: u16,
    pub place: u32,
}

impl Cursor {
    /// The registry passes a cursor as one number.
    pub(crate) fn from_number(number: u64) -> Self {
        Self { worker: u16::try_from(number >> 32).unwrap_or(u16::MAX), place: number as u32 }
    }
}

/// A handle to all workers. Cheap to clone.
#[derive(Clone)]
pub struct Workers {
    pub(crate) mailboxes: Arc<WorkerMailboxes>,
    pub(crate) threads: Arc<Mutex<Vec<JoinHandle<()>>>>,
    pub(crate) next_worker: Arc<std::sync::atomic::AtomicUsize>,
    pub(crate) delayed: Arc<DelayedBudget>,
    pub(crate) connected: Arc<ConnectedClients>,
    pub(crate) histories: Arc<HistoryRegistry>,
    pub(crate) exclusives: Arc<ExclusiveFilters>,
    pub(crate) sessions_restored: Arc<tokio::sync::OnceCell<()>>,
    pub(crate) is_store_shared: Arc<AtomicBool>,
    pub(crate) is_stopping: Arc<AtomicBool>,
    pub(crate) has_saved_jobs: Arc<AtomicBool>,
    pub(crate) offline: Arc<NodeOfflineCount>,
    pub(crate) queued_wills: Arc<QueuedWills>,
    /// Notified when a worker gets a superseded session.
    pub(crate) superseded: Arc<tokio::sync::Notify>,
    /// Set when a worker gets a segment, so that a node without any wakes no worker to look for them.
    pub(crate) holds_segments: Arc<AtomicBool>,
    pub(crate) last_deletions: Arc<LastDeletions>,
    pub(crate) unconfirmed_wills: Arc<UnconfirmedWills>,
    pub(crate) recordings: Arc<NodeRecordings>,
    pub(crate) traces: Arc<Traces>,
    pub(crate) queue_problems: Arc<QueueProblems>,
    pub(crate) queue_space: Arc<NodeQueueSpace>,
    pub(crate) rulebook: Arc<Rulebook>,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) certificates_since: Arc<std::sync::atomic::AtomicU64>,
    /// Held during a count of the tenants' sessions.
    pub(crate) tenant_count: Arc<tokio::sync::Mutex<Option<LastCount>>>,
}

impl Workers {
    /// Creates the mailboxes, so that other components can use them before the threads run.
    #[must_use]
    pub fn new(node: &config::Node) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let count = if node.workers == 0 { cores } else { node.workers };
        Self {
            mailboxes: Arc::new(WorkerMailboxes::new(count, node.worker_queue)),
            threads: Arc::default(),
            next_worker: Arc::default(),
            delayed: Arc::default(),
            connected: Arc::default(),
            histories: Arc::default(),
            exclusives: Arc::default(),
            sessions_restored: Arc::default(),
            is_store_shared: Arc::default(),
            is_stopping: Arc::default(),
            has_saved_jobs: Arc::default(),
            offline: Arc::default(),
            queued_wills: Arc::default(),
            superseded: Arc::default(),
            holds_segments: Arc::default(),
            last_deletions: Arc::default(),
            unconfirmed_wills: Arc::default(),
            recordings: Arc::default(),
            traces: Arc::default(),
            queue_problems: Arc::default(),
            queue_space: Arc::default(),
            rulebook: Arc::new(Rulebook::new(count)),
            tenants: Arc::default(),
            certificates_since: Arc::default(),
            tenant_count: Arc::default(),
        }
    }

    #[must_use]
    pub const fn traces(&self) -> &Arc<Traces> {
        &self.traces
    }

    /// The workers apply a change of the rulebook after [`Self::follow_rules`].
    #[must_use]
    pub const fn rulebook(&self) -> &Arc<Rulebook> {
        &self.rulebook
    }

    /// Completes when all workers run the current rules. The bridges of these rules must have their sessions.
    pub async fn follow_rules(&self) {
        self.call_each(Shard::reload_rules).await;
    }

    #[must_use]
    pub fn workers(&self) -> usize {
        self.mailboxes.iter().len()
    }

    #[must_use]
    pub fn worker_of(&self, client_id: &str) -> u16 {
        self.mailboxes.worker_of(client_id)
    }

    #[must_use]
    pub fn delayed(&self) -> usize {
        self.delayed.messages()
    }

    /// The maximum of simultaneously connected clients since the start.
    #[must_use]
    pub fn most_connected(&self) -> u64 {
        self.connected.peak()
    }

    #[must_use]
    pub fn mailboxes(&self) -> Arc<dyn Mailboxes> {
        self.mailboxes.clone()
    }

    pub(crate) fn worker_ids(&self) -> impl Iterator<Item = u16> + use<> {
        (0..=u16::MAX).take(self.workers())
    }

    /// Runs a function on a worker and returns its result, or `None` if the worker has ended.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        worker: u16,
        question: impl FnOnce(&mut Shard) -> T + Send + 'static,
    ) -> Option<T> {
        let (answer_tx, answer) = oneshot::channel();
        let ask = move |shard: &mut Shard| drop(answer_tx.send(question(shard)));
        self.mailboxes.get(worker).post(Mail::Call(Box::new(ask)));
        answer.await.ok()
    }

    /// Like [`Self::call`], for one part of a long task. Posts at once, but the result comes at the end of the turn.
    /// Otherwise the caller's next call could arrive immediately, and clients would wait for all parts.
    pub(crate) fn call_paced<T: Send + 'static>(
        &self,
        worker: u16,
        question: impl FnOnce(&mut Shard) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (answer_tx, answer) = oneshot::channel();
        let ask = move |shard: &mut Shard| {
            let found = question(shard);
            shard.at_end_of_turn(Box::new(move || drop(answer_tx.send(found))));
        };
        self.mailboxes.get(worker).post(Mail::Call(Box::new(ask)));
        answer
    }

    /// Runs a step on one worker after the other. Those that have ended give no result.
    pub(crate) async fn call_each<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Shard) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let mut results = Vec::new();
        for worker in self.worker_ids() {
            results.extend(self.call(worker, step.clone()).await);
        }
        results
    }

    /// Runs a step on all workers at once. Those that have ended give no result.
    pub(crate) async fn call_all<T: Send + 'static>(
        &self,
        step: impl Fn(&mut Shard) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let ask = |worker| {
            let step = step.clone();
            self.call_paced(worker, move |shard| {
                shard.begin_turn();
                step(shard)
            })
        };
        let mut results = Vec::new();
        for answer in self.worker_ids().map(ask).collect::<Vec<_>>() {
            results.extend(answer.await);
        }
        results
    }

    /// Like [`Self::call_all`], with a part of `items` for each worker, chosen by client id.
    pub(crate) async fn call_sharded<I: Send + 'static, T: Send + 'static>(
        &self,
        items: Vec<I>,
        client_id: fn(&I) -> &str,
        step: impl Fn(&mut Shard, Vec<I>) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let share = items.len() / self.mailboxes.iter().len().max(1);
        let mut parts: Vec<Vec<I>> = self.worker_ids().map(|_| Vec::with_capacity(share + share / 4)).collect();
        items.into_iter().for_each(|item| parts[usize::from(self.worker_of(client_id(&item)))].push(item));
        let parts = Arc::new(parking_lot::Mutex::new(parts));
        let take = move |shard: &mut Shard| {
            let part = std::mem::take(&mut parts.lock()[usize::from(shard.worker())]);
            step(shard, part)
        };
        self.call_all(take).await
    }
}
