//! The state that the clients of a load test share: node addresses, phase and history.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::load_checker::{Connection, Fault, History, NetworkPartition, TimeSinceStart};
use crate::node::Node;
use crate::seed::Rng;
use crate::wait::within;

const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time between two messages of a throttled publisher, see [`LoadContext::throttle`].
const PUBLISH_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Clients publish, and faults happen.
    Load,
    /// Nobody publishes, and all clients are connected.
    Drain,
    /// All messages have arrived. Any further one is an error.
    Done,
}

#[derive(Clone, Debug)]
pub struct LoadContext(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    started_at: Instant,
    addresses: Vec<SocketAddr>,
    /// Whether each client is pinned to one node, selected by the client's number.
    is_pinned: bool,
    is_throttled: AtomicBool,
    state: watch::Sender<RunState>,
    acknowledged: watch::Sender<u64>,
    history: Mutex<History>,
    refusals: Mutex<BTreeMap<(&'static str, u8), u64>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunState {
    pub(super) alive: Vec<bool>,
    pub(super) kills: u64,
    pub(super) phase: Phase,
}

impl LoadContext {
    #[must_use]
    pub fn new(places: &[SocketAddr]) -> Self {
        Self::create(places, false)
    }

    /// Like [`Self::new`], but each client is pinned to one node, and each publisher sends about 50 messages per
    /// second. For faults that clients cannot avoid by moving to another node.
    #[must_use]
    pub fn pinned(places: &[SocketAddr]) -> Self {
        let world = Self::create(places, true);
        world.with_history(|history| history.homes = places.len());
        world
    }

    fn create(places: &[SocketAddr], is_pinned: bool) -> Self {
        let now = RunState { alive: vec![true; places.len()], kills: 0, phase: Phase::Load };
        Self(Arc::new(Shared {
            started_at: Instant::now(),
            addresses: places.to_vec(),
            is_pinned,
            is_throttled: is_pinned.into(),
            state: watch::Sender::new(now),
            acknowledged: watch::Sender::new(0),
            history: Mutex::default(),
            refusals: Mutex::default(),
        }))
    }

    #[must_use]
    pub fn elapsed(&self) -> TimeSinceStart {
        self.0.started_at.elapsed()
    }

    pub fn set_phase(&self, phase: Phase) {
        self.0.state.send_modify(|now| now.phase = phase);
    }

    pub(super) fn watch(&self) -> watch::Receiver<RunState> {
        self.0.state.subscribe()
    }

    /// Kills a node with SIGKILL. Clients then use another one, or wait until it returns.
    pub fn kill(&self, index: usize, node: &mut Node) {
        self.0.state.send_modify(|now| now.alive[index] = false);
        let before = self.elapsed();
        node.kill9();
        self.record_fault(before);
        self.0.state.send_modify(|now| now.kills += 1);
    }

    /// Records a fault that was caused between `before` and now.
    pub fn record_fault(&self, before: TimeSinceStart) {
        let fault = Fault { struck: (before, self.elapsed()), mended: None };
        self.with_history(|history| history.faults.push(fault));
    }

    pub fn mark_alive(&self, index: usize) {
        self.0.state.send_modify(|now| now.alive[index] = true);
    }

    /// Records the end of all open faults.
    pub fn end_faults(&self) {
        let now = self.elapsed();
        self.with_history(|history| {
            history.faults.iter_mut().for_each(|fault| {
                fault.mended.get_or_insert(now);
            })
        });
    }

    /// The address of an available node for this client. Waits for one if necessary. `None` after the end of the run.
    pub(super) async fn pick_node(&self, number: usize, chance: &mut Rng) -> Option<SocketAddr> {
        let home = number % self.0.addresses.len();
        let is_fit = |(at, is_alive): &(usize, &bool)| **is_alive && (!self.0.is_pinned || *at == home);
        let mut now = self.watch();
        let is_time = |now: &RunState| now.phase == Phase::Done || now.alive.iter().enumerate().any(|one| is_fit(&one));
        let now = now.wait_for(is_time).await.expect("a run");
        let there: Vec<_> = now.alive.iter().enumerate().filter(is_fit).map(|(at, _)| self.0.addresses[at]).collect();
        if there.is_empty() { None } else { Some(there[chance.below(there.len())]) }
    }

    /// Slows publishers to about 50 messages per second, or lets them send at full speed again.
    pub fn throttle(&self, is_slow: bool) {
        self.0.is_throttled.store(is_slow, Ordering::Relaxed);
    }

    pub(super) async fn sleep_if_throttled(&self) {
        if self.0.is_throttled.load(Ordering::Relaxed) {
            tokio::time::sleep(PUBLISH_INTERVAL).await;
        }
    }

    /// Records that these nodes cannot reach each other until [`LoadContext::record_heal`].
    pub fn record_partition(&self, pairs: &[(usize, usize)]) {
        let begun = self.elapsed();
        let pairs = pairs.iter().flat_map(|(one, other)| [(*one, *other), (*other, *one)]).collect();
        self.with_history(|history| history.severances.push(NetworkPartition { begun, ended: None, pairs }));
    }

    pub fn record_heal(&self) {
        let now = self.elapsed();
        self.with_history(|history| {
            history.severances.iter_mut().for_each(|one| {
                one.ended.get_or_insert(now);
            })
        });
    }

    /// Waits until the run state changes, but at most [`RETRY_DELAY`].
    pub(super) async fn back_off(&self) {
        let mut now = self.watch();
        now.mark_unchanged();
        let _ = tokio::time::timeout(RETRY_DELAY, now.changed()).await;
    }

    pub(super) fn record_ack(&self) {
        self.0.acknowledged.send_modify(|count| *count += 1);
    }

    #[must_use]
    pub fn ack_count(&self) -> u64 {
        *self.0.acknowledged.borrow()
    }

    pub async fn wait_for_acks(&self, more: u64) {
        let mut count = self.0.acknowledged.subscribe();
        let goal = *count.borrow() + more;
        let what = format!("{more} more acknowledgements");
        within(super::LOAD_TIMEOUT, &what, count.wait_for(|count| *count >= goal)).await.expect("a run");
    }

    /// Counts an error code in CONNACK, PUBACK, PUBREC or DISCONNECT, or a closed MQTT 3 connection.
    pub(super) fn record_refusal(&self, by: &'static str, code: u8) {
        *self.0.refusals.lock().unwrap().entry((by, code)).or_default() += 1;
    }

    #[must_use]
    pub fn refusals(&self) -> BTreeMap<(&'static str, u8), u64> {
        self.0.refusals.lock().unwrap().clone()
    }

    pub(super) fn record_connect(&self, client: &str, to: SocketAddr, is_present: bool, expected: Option<bool>) {
        let node = 1 + self.0.addresses.iter().position(|place| *place == to).expect("one of these nodes");
        let connection = Connection { client: client.to_owned(), node, at: self.elapsed(), is_present, expected };
        self.with_history(|history| history.connections.push(connection));
    }

    pub fn with_history<T>(&self, read: impl FnOnce(&mut History) -> T) -> T {
        read(&mut self.0.history.lock().unwrap())
    }

    /// Panics if messages are missing and none arrives within the timeout.
    pub async fn wait_for_all_messages(&self, patience: Duration) {
        let (mut fewest, mut since) = (usize::MAX, Instant::now());
        loop {
            let begun = Instant::now();
            let (some, count) = self.with_history(|history| {
                let mut missing = history.missing();
                let some: Vec<String> = missing.by_ref().take(5).collect();
                let count = some.len() + missing.count();
                (some, count)
            });
            if count == 0 {
                return;
            }
            if count < fewest {
                (fewest, since) = (count, Instant::now());
            }
            let path = |history: &mut History| format!("{}{}", history.gaps(), history.connections_by_client());
            assert!(
                since.elapsed() < patience,
                "{count} acknowledged messages never came:\n{}\nfaults {:?}\n{}",
                some.join("\n"),
                self.faults(),
                self.with_history(path)
            );
            tokio::time::sleep(begun.elapsed().max(RETRY_DELAY)).await; // leaves the nodes half of the CPU
        }
    }

    fn faults(&self) -> Vec<Fault> {
        self.with_history(|history| history.faults.clone())
    }
}
