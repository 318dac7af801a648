//! Moves this node's clients to other nodes. Closes the listeners, disconnects clients at a limited rate, and accepts
//! clients again on request. The workers choose the order of the clients, and the request their destination.

mod order;
mod run;
mod sessions;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use brokerd_base::registry::Boxed;
use brokerd_base::time::wall_millis;
use brokerd_engine::listener::{ControlError, Listeners, State as Listening};
use brokerd_engine::worker::Workers;
pub use order::Order;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Notify, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// A shutdown continues past its time limit until no session has moved for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The default of `node.drain_rate`. A lower configured rate also limits the moves of offline sessions.
const DEFAULT_RATE: u32 = 500;

/// Transfers sessions without a connection to other nodes, after the last client has left.
pub trait HandOver: Send + Sync {
    /// The live nodes that take sessions.
    fn others(&self) -> Vec<String>;
    /// Tells the other nodes whether this one takes their sessions.
    fn set_draining(&self, _is_draining: bool) {}
    /// Whether no session can move, because the view is changing.
    fn is_paused(&self) -> bool {
        false
    }
    /// Returns whether the node has taken the session.
    fn hand_over(&self, client_id: Arc<str>, to: String) -> Boxed<'static, bool>;
    fn hand_over_delayed(&self, _successors: Vec<String>) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}

pub struct DrainParts {
    pub workers: Workers,
    pub listeners: Arc<Listeners>,
    pub rate: u32,
    /// How long the node reports that it is not ready before it closes its listeners.
    pub wait: Duration,
    /// Transfers sessions without a connection. `None` if there are no other nodes, or if all nodes share a store. In
    /// the latter case, others take over the sessions once this node is gone.
    pub sessions: Option<Arc<dyn HandOver>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Off,
    /// The node reports that it is not ready, but still accepts clients.
    Waiting,
    /// The node accepts no clients and disconnects the existing ones.
    Moving,
    /// The node has no clients and accepts none.
    Drained,
    /// The node disconnects some clients and accepts others.
    Shedding,
}

impl Phase {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Waiting => "waiting",
            Self::Moving => "moving",
            Self::Drained => "drained",
            Self::Shedding => "shedding",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub phase: Phase,
    /// Clients disconnected by the current or the last drain.
    pub moved: u64,
    /// Clients to disconnect. 0 means all.
    pub wanted: u64,
    /// Sessions without a connection that other nodes have taken.
    pub handed_over: u64,
    pub rate: u32,
    /// When the phase began, in milliseconds since 1970.
    pub since: u64,
}

/// The only drain of a node. Cheap to clone.
#[derive(Clone)]
pub struct Drain(Arc<Inner>);

struct Inner {
    parts: DrainParts,
    /// Takes the histories, if the other sessions stay in a shared store.
    history_peers: Option<Arc<dyn HandOver>>,
    progress: Mutex<Progress>,
    /// Whether a rebalance wants load balancers to avoid this node.
    sheds_clients: AtomicBool,
    phase_changed: Notify,
    /// Limits concurrent moves of single sessions.
    move_permits: Arc<Semaphore>,
    /// Listeners closed by the drain. Only these are opened again.
    closed: Mutex<Vec<String>>,
    /// Locked while a drain is started or stopped.
    task: AsyncMutex<Option<JoinHandle<()>>>,
}

impl Drain {
    #[must_use]
    pub fn new(parts: DrainParts) -> Self {
        Self::with_history_peers(parts, None)
    }

    #[must_use]
    pub fn with_history_peers(parts: DrainParts, history_peers: Option<Arc<dyn HandOver>>) -> Self {
        let (progress, closed, task) = (Mutex::default(), Mutex::default(), AsyncMutex::default());
        let move_permits = Arc::new(Semaphore::new(sessions::MAX_SINGLE_TRANSFERS));
        Self(Arc::new(Inner {
            parts,
            history_peers,
            progress,
            sheds_clients: AtomicBool::new(false),
            phase_changed: Notify::new(),
            move_permits,
            closed,
            task,
        }))
    }

    #[must_use]
    pub fn progress(&self) -> Progress {
        *self.0.progress.lock()
    }

    #[must_use]
    pub fn why_not_ready(&self) -> Option<&'static str> {
        match self.progress().phase {
            Phase::Off => None,
            Phase::Waiting | Phase::Moving => Some("draining"),
            Phase::Drained => Some("drained"),
            Phase::Shedding => self.0.sheds_clients.load(Relaxed).then_some("rebalancing"),
        }
    }

    /// The sessions and the delayed messages that a finished drain has left on this node. Those in a shared store need
    /// not move.
    pub(crate) async fn left_behind(&self) -> (u64, usize) {
        let DrainParts { workers, sessions, .. } = &self.0.parts;
        let was_to_move = sessions.is_some() && self.progress().phase == Phase::Drained;
        if was_to_move { (workers.count().await.total, workers.delayed()) } else { (0, 0) }
    }

    /// Starts a drain, or continues a running one with a new rate or destination.
    ///
    /// # Errors
    /// If only some clients are to move while all are moving.
    pub async fn start(&self, order: Order) -> Result<(), &'static str> {
        let lowered = Some(self.0.parts.rate).filter(|rate| *rate < DEFAULT_RATE);
        let session_rate = Some(order.rate).filter(|rate| *rate > 0).or(lowered);
        self.start_after(self.0.parts.wait, order.limit_sessions(session_rate)).await
    }

    /// Drains the node before its process ends. Exceeds the configured rate if `limit` requires that. Exceeds `limit` as long
    /// as sessions leave. Returns false if sessions remain.
    pub async fn complete_within(&self, limit: Duration) -> bool {
        // One quarter each for load balancers, clients, offline sessions, and as a reserve.
        let quarter = limit / 4;
        let count = self.0.parts.workers.count().await;
        let in_time = count.total * 1000 / u64::try_from(quarter.as_millis()).unwrap_or(u64::MAX).max(1);
        let rate = self.0.parts.rate.max(u32::try_from(in_time).unwrap_or(u32::MAX));
        let drain = async {
            // This can only fail for a rebalance.
            let _ = self.start_after(self.0.parts.wait.min(quarter), Order::new(rate, 0, &[], false)).await;
            self.wait_until_drained().await;
        };
        tokio::select! { biased; () = drain => self.left_behind().await.0 == 0, () = self.wait_until_stalled(limit) => false }
    }

    async fn wait_until_stalled(&self, limit: Duration) {
        let DrainParts { workers, sessions, .. } = &self.0.parts;
        let count = async || workers.count().await.total + workers.delayed() as u64;
        let mut deadline = Instant::now() + limit;
        let mut before = count().await;
        let mut pages = workers.pages_sent().await;
        while Instant::now() < deadline {
            tokio::time::sleep_until(deadline.min(Instant::now() + STALL_TIMEOUT / 5)).await;
            let left = count().await;
            let pages_before = std::mem::replace(&mut pages, workers.pages_sent().await);
            let has_progress = std::mem::replace(&mut before, left) > left || pages > pages_before;
            if has_progress {
                let messages = workers.count_unmoved_messages().await;
                tracing::info!(left, messages, "moving sessions to other nodes before the stop");
            }
            // The drain has its own limit for departures.
            let is_waiting = sessions.as_ref().is_some_and(|peers| peers.is_paused())
                || sessions.is_some() && workers.has_unreplicated_departures().await;
            if has_progress || is_waiting {
                deadline = deadline.max(Instant::now() + STALL_TIMEOUT);
            }
        }
    }

    async fn start_after(&self, wait: Duration, order: Order) -> Result<(), &'static str> {
        let mut task = self.0.task.lock().await;
        let before = self.progress();
        let is_draining = matches!(before.phase, Phase::Waiting | Phase::Moving | Phase::Drained);
        if is_draining && order.is_rebalance() {
            return Err("this node is draining: all of its clients are being moved");
        }
        if let Some(task) = task.take() {
            task.abort();
            let _ = task.await;
        }
        let rate = if order.rate == 0 { self.0.parts.rate } else { order.rate };
        let (moved, handed_over) = if is_draining { (before.moved, before.handed_over) } else { (0, 0) };
        *self.0.progress.lock() =
            Progress { phase: before.phase, moved, wanted: order.clients, handed_over, rate, since: before.since };
        self.0.sheds_clients.store(order.clients > 0, Relaxed);
        self.enter_phase(match order.is_rebalance() {
            false if is_draining && before.phase != Phase::Waiting => Phase::Moving,
            false => Phase::Waiting,
            true => Phase::Shedding,
        });
        tracing::info!(rate, clients = order.clients, references = ?order.redirect.references, "moving clients to other nodes");
        let wait = match before.phase {
            Phase::Waiting => wait.saturating_sub(Duration::from_millis(wall_millis().saturating_sub(before.since))),
            _ if is_draining => Duration::ZERO,
            _ => wait,
        };
        *task = Some(tokio::spawn(brokerd_base::boxed(self.clone().run(order, wait))));
        Ok(())
    }

    /// Stops moving clients and accepts new ones again.
    ///
    /// # Errors
    /// The listeners that could not be opened, with the reasons.
    pub async fn stop(&self) -> Result<(), String> {
        let mut task = self.0.task.lock().await;
        if let Some(task) = task.take() {
            task.abort();
            let _ = task.await;
        }
        let closed = std::mem::take(&mut *self.0.closed.lock());
        let mut wrong = Vec::new();
        for id in closed {
            match self.0.parts.listeners.start(&id).await {
                // A reload may have removed the listener.
                Ok(()) | Err(ControlError::AlreadyStarted | ControlError::NotFound) => {}
                Err(error) => {
                    wrong.push(format!("{id}: {error}"));
                    self.0.closed.lock().push(id);
                }
            }
        }
        if !wrong.is_empty() {
            return Err(wrong.join("; "));
        }
        if self.progress().phase != Phase::Off {
            tracing::info!("this node accepts clients again");
            self.enter_phase(Phase::Off);
        }
        Ok(())
    }

    /// Completes when this node has neither clients nor sessions to transfer.
    async fn wait_until_drained(&self) {
        loop {
            let changed = self.0.phase_changed.notified();
            if self.progress().phase == Phase::Drained {
                return;
            }
            changed.await;
        }
    }

    /// Ends the drain with the node. No listener opens again.
    pub async fn end(&self) {
        if let Some(task) = self.0.task.lock().await.take() {
            task.abort();
        }
    }

    /// Closes listeners that a reload has added during a drain. They open when the drain is stopped.
    pub async fn close_new_listeners(&self) {
        let _no_start_or_stop = self.0.task.lock().await;
        if matches!(self.progress().phase, Phase::Moving | Phase::Drained) {
            self.close_listeners().await;
        }
    }

    async fn close_listeners(&self) {
        for listener in self.0.parts.listeners.iter() {
            if listener.state() != Listening::Running {
                continue;
            }
            let id = listener.id();
            self.0.closed.lock().push(id.clone());
            let _ = self.0.parts.listeners.drain(&id).await; // fails if it was stopped meanwhile, and is thus closed
        }
    }

    fn enter_phase(&self, phase: Phase) {
        let mut progress = self.0.progress.lock();
        if progress.phase != phase {
            progress.phase = phase;
            progress.since = wall_millis();
            self.0.phase_changed.notify_waiters();
            if let Some(sessions) = self.0.parts.sessions.as_ref().or(self.0.history_peers.as_ref()) {
                sessions.set_draining(matches!(phase, Phase::Waiting | Phase::Moving | Phase::Drained));
            }
        }
    }
}
