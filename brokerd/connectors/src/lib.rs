//! Bridges to other MQTT brokers, webhooks, databases and Kafka. The crate `bridge` has their logic, and this module their
//! I/O. In this broker, a bridge is an MQTT client with a persistent session, which is its queue. All bridges share one
//! thread, and no worker waits for it.

mod commands;
mod driver;
mod echo;
mod link;
mod queue;
mod remote;
mod runner;
mod status;
mod target;
mod watch;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aws_lc_rs::digest::SHA256;
use bridge::{Marks, Settings};
use brokerd_base::BackgroundThread;
use brokerd_base::alarms::Board;
use brokerd_base::registry::Boxed;
use brokerd_base::retain::Retained;
use brokerd_base::time::NodeClock;
use brokerd_config::{Bridge, Config, Target};
use brokerd_engine::listener::Listener;
use brokerd_engine::worker::Workers;
use parking_lot::Mutex;
use queue::Limits;
use runner::{Command, Runner};
use status::Status;
pub use status::{Phase, STARTING, State};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a start or a reload waits for the sessions of its bridges.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stop waits for the last messages.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a listing waits for the store to report the age of a message.
const MESSAGE_AGE_TIMEOUT: Duration = Duration::from_millis(300);
/// Further commands for one bridge fail.
const MAX_COMMANDS: usize = 64;

/// Decides whether this node runs the bridge with this session. Only one node of a cluster runs it at a time.
pub type IsHere = Arc<dyn Fn(Arc<str>) -> Boxed<'static, bool> + Send + Sync>;

/// The parts of this node that all bridges use.
struct Shared {
    node: String,
    workers: Workers,
    retained: Arc<Retained>,
    time: NodeClock,
    listener: Arc<Listener>,
    is_here: IsHere,
    limits: Mutex<Limits>,
}

impl Shared {
    async fn runs_on_this_node(&self, bridge: &Bridge) -> bool {
        (self.is_here)(bridge.session().into()).await
    }
}

struct RunningBridge {
    bridge: Arc<Bridge>,
    settings: Settings,
    status: Arc<Status>,
    commands: mpsc::Sender<Command>,
    stop: CancellationToken,
    task: TaskTracker,
}

/// The bridges of this node. Dropping it ends them.
pub struct Bridges {
    shared: Arc<Shared>,
    /// Starts with the first bridge.
    thread: OnceLock<BackgroundThread>,
    running: Mutex<Vec<Arc<RunningBridge>>>,
    /// Held while bridges start or stop.
    configured: tokio::sync::Mutex<ConfiguredBridges>,
    /// Runs while there are event rules.
    event_bridge: Bridge,
}

enum ConfiguredBridges {
    Pending,
    Active(Vec<Bridge>),
    Stopped,
}

impl Bridges {
    /// Runs no bridge before [`Self::reconfigure`].
    #[must_use]
    pub fn new(
        config: &Config,
        workers: &Workers,
        retained: Arc<Retained>,
        time: NodeClock,
        is_here: IsHere,
    ) -> Arc<Self> {
        let (workers, listener, limits) =
            (workers.clone(), Listener::of_bridges(), Mutex::new(Limits::new(&config.mqtt)));
        let shared =
            Arc::new(Shared { node: config.node.name.clone(), workers, retained, time, listener, is_here, limits });
        let event_bridge = Bridge::of_events(config.mqtt.presence);
        let configured = ConfiguredBridges::Pending.into();
        Arc::new(Self { shared, thread: OnceLock::new(), running: Mutex::default(), configured, event_bridge })
    }

    /// The files that a bridge could not use, for `--check-config`. A running bridge reads them again for each
    /// connection, so they do not prevent the start.
    #[must_use]
    pub fn problems(config: &Config) -> Vec<String> {
        config.bridges.iter().flat_map(target::problems).collect()
    }

    /// Raises the alarms of the bridges until `stop`.
    pub fn watch(self: &Arc<Self>, tasks: &TaskTracker, alarms: Arc<Board>, stop: CancellationToken) {
        tasks.spawn(brokerd_base::boxed(watch::run(self.clone(), alarms, stop)));
    }

    /// Starts the new bridges, stops the removed ones, and restarts the changed ones. Their queues stay. On return, all
    /// sessions exist and miss no message, and the rules of `config` apply.
    pub async fn reconfigure(&self, config: &Config) {
        let mut configured = self.configured.lock().await;
        if !matches!(*configured, ConfiguredBridges::Stopped) {
            *self.shared.limits.lock() = Limits::new(&config.mqtt);
            self.shared.workers.rulebook().configure(config);
            *configured = ConfiguredBridges::Active(config.bridges.clone());
            self.apply(&config.bridges).await;
        }
    }

    /// Applies a change of the rulebook. Does nothing before the first [`Self::reconfigure`], which applies it.
    pub async fn follow_rules(&self) {
        if let ConfiguredBridges::Active(bridges) = &*self.configured.lock().await {
            self.apply(bridges).await;
        }
    }

    /// Rules change last, so that no rule produces output before its queue exists.
    async fn apply(&self, bridges: &[Bridge]) {
        let workers = &self.shared.workers;
        let has_events = workers.rulebook().active().is_some_and(|active| active.has_events());
        self.reconcile(bridges.iter().chain(has_events.then_some(&self.event_bridge)), bridges).await;
        workers.follow_rules().await;
        if !has_events {
            workers.delete_session(&self.event_bridge.session()).await;
        }
    }

    async fn reconcile(&self, wanted: impl Iterator<Item = &Bridge>, configured: &[Bridge]) {
        let wanted: Vec<_> = wanted.map(|bridge| (bridge, loop_markers(bridge, configured))).collect();
        let is_same = |it: &Arc<RunningBridge>| wanted.contains(&(&it.bridge, it.settings.marks.clone()));
        let (same, ended): (Vec<_>, Vec<_>) = self.all().into_iter().partition(is_same);
        stop_all(&ended).await;
        let (mut all, mut preparing) = (Vec::new(), Vec::new());
        for (bridge, marks) in wanted {
            let named =
                |of: &[Arc<RunningBridge>]| of.iter().find(|running| running.bridge.name == bridge.name).cloned();
            all.push(named(&same).unwrap_or_else(|| {
                let (prepared, is_prepared) = oneshot::channel();
                preparing.push(is_prepared);
                self.spawn(bridge, marks, named(&ended).map(|old| old.status.clone()).unwrap_or_default(), prepared)
            }));
        }
        *self.running.lock() = all;
        self.shared.workers.drop_echoes(echo::check(&self.shared, self.all())).await;
        let preparing = async {
            for is_prepared in preparing {
                let _ = is_prepared.await; // the runner drops the sender
            }
        };
        let _ = timeout(PREPARE_TIMEOUT, preparing).await; // the remaining sessions follow soon
    }

    fn spawn(
        &self,
        bridge: &Bridge,
        marks: Marks,
        status: Arc<Status>,
        prepared: oneshot::Sender<()>,
    ) -> Arc<RunningBridge> {
        let settings = Settings {
            lines: bridge.lines(),
            takes_batches: bridge.target != Target::Mqtt,
            // Kafka's client uses all its addresses by itself.
            addresses: if matches!(bridge.target, Target::Kafka { .. }) { 1 } else { bridge.addresses.len() },
            timeout: bridge.timeout.as_millis() as u64,
            rejected_bytes: bridge.dead_letter_bytes(self.shared.workers.max_memory()),
            refuses: bridge.refuses,
            has_clean_session: bridge.clean_session,
            marks,
            target: target_id(bridge),
        };
        let (bridge, stop, task) = (Arc::new(bridge.clone()), CancellationToken::new(), TaskTracker::new());
        let (sender, commands) = mpsc::channel(MAX_COMMANDS);
        let shared = self.shared.clone();
        let runner = Runner {
            bridge: bridge.clone(),
            settings: settings.clone(),
            shared,
            status: status.clone(),
            commands,
            stop: stop.clone(),
        };
        match self.thread() {
            Ok(thread) => drop(task.spawn_on(brokerd_base::boxed(runner.run(prepared)), thread.runtime())),
            Err(error) => status.set_start_failed(&bridge.name, &format!("the system refuses another thread: {error}")),
        }
        task.close();
        Arc::new(RunningBridge { bridge, settings, status, commands: sender, stop, task })
    }

    fn thread(&self) -> std::io::Result<&BackgroundThread> {
        match self.thread.get() {
            Some(thread) => Ok(thread),
            None => BackgroundThread::start("bridges").map(|thread| self.thread.get_or_init(|| thread)),
        }
    }

    /// Ends the bridges. Those that are up first pass on the wills and the last presence events of the clients.
    pub async fn stop(&self) {
        *self.configured.lock().await = ConfiguredBridges::Stopped;
        let all = self.all();
        let is_up = |running: &RunningBridge| running.status.state().phase == Phase::Up;
        let flushing = async {
            self.shared.workers.disconnect_clients().await;
            for running in &all {
                let session = running.bridge.session();
                while is_up(running)
                    && self.shared.workers.bridge_queue(&session).await.is_some_and(|it| it.waiting > 0)
                {
                    sleep(Duration::from_millis(5)).await;
                }
            }
        };
        if all.iter().any(|running| is_up(running)) && timeout(FLUSH_TIMEOUT, flushing).await.is_err() {
            tracing::warn!("the bridges have not sent all messages: only a store keeps the rest");
        }
        stop_all(&all).await;
    }

    fn all(&self) -> Vec<Arc<RunningBridge>> {
        self.running.lock().clone()
    }

    /// Refreshes the number of queued messages in each bridge's session.
    pub async fn count_waiting(&self) {
        let (workers, late) = (&self.shared.workers, tokio::time::Instant::now() + MESSAGE_AGE_TIMEOUT);
        for running in self.all().into_iter().filter(|running| running.status.state().phase != Phase::Elsewhere) {
            let session = running.bridge.session();
            if let Some(queue) = workers.bridge_queue(&session).await {
                let oldest = tokio::time::timeout_at(late, workers.oldest_waiting(&session)).await;
                running.status.record_queue(queue, oldest.ok().flatten());
            }
        }
    }

    /// The name, the address in use and the state of each bridge.
    pub fn states(&self) -> impl Iterator<Item = (String, String, State)> {
        self.all().into_iter().map(|running| {
            let (bridge, state) = (&running.bridge, running.status.state());
            let address =
                bridge.addresses.get(state.address).map_or_else(|| bridge.address(), |address| address.shown());
            (bridge.name.clone(), address, state)
        })
    }
}

async fn stop_all(bridges: &[Arc<RunningBridge>]) {
    bridges.iter().for_each(|running| running.stop.cancel());
    for running in bridges {
        running.task.wait().await;
    }
}

fn digest(text: &str) -> u64 {
    let hash = aws_lc_rs::digest::digest(&SHA256, text.as_bytes());
    hash.as_ref().iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte))
}

/// Address and client id together identify a bridge at the other broker. The digest hides them from subscribers.
fn target_id(bridge: &Bridge) -> u64 {
    digest(&format!("{}\n{}\n{}", bridge.host, bridge.port, bridge.client_id))
}

fn loop_markers(bridge: &Bridge, all: &[Bridge]) -> Marks {
    let mark = |bridge: &Bridge| format!("{:016x}", target_id(bridge));
    // Another user may reach another tenant at the same address.
    let is_sibling = |other: &&Bridge| {
        let is_same = (&other.addresses, &other.username) == (&bridge.addresses, &bridge.username);
        is_same && other.name != bridge.name && bridge.target == Target::Mqtt
    };
    Marks { own: mark(bridge), siblings: all.iter().filter(is_sibling).map(mark).collect() }
}
