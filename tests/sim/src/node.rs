//! The process of a node. It has its own paused runtime, so a pause or a kill reaches all of its tasks, whoever spawned
//! them.
//!
//! A runtime does not tell when its next timer is due. So an idle process runs in steps of up to [`MAX_STEP`]. Its
//! timers fire on time by its own clock, and what it sends then may take up to one step longer to arrive.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use brokerd_config::{self as config, Config, Running, Sources};
use brokerd_node::broker::{Broker, Origin, StartOptions};
use parking_lot::Mutex;
use platform::simulation;
use store::Store;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;
use tokio::task::LocalSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::clock::{self, Millis};
use crate::machine::Machine;
use crate::story::{Storage, Story, StoryFamily, has_deep_queues};
use crate::{history, log, network};

const MAX_STEP: Millis = 48;

/// Mostly the defaults, with two workers.
pub(crate) fn configure(node: usize, story: &Story, directory: &Path) -> Sources {
    let at = directory.display();
    let seeds: Vec<String> = (0..story.nodes).map(|seed| format!("\"{}\"", network::address(seed))).collect();
    let mut set = vec![
        format!("node.data_dir={at}/data"),
        "node.workers=2".into(),
        "node.max_memory=1GiB".into(),
        format!("admin.listen=unix:{at}/admin.sock"),
        format!("listeners.unix.default.socket={at}/mqtt.sock"),
        "listeners.unix.default.allow_anonymous=true".into(),
        format!("persistence.backend={}", if story.storage.is_on_disk() { "disk" } else { "memory" }),
        format!("persistence.replicas={}", u8::from(story.storage == Storage::Replicas)),
        format!("persistence.commit_delay={}ms", story.commit_delay),
        "persistence.disk.reserve=0".into(),
        "sys.interval=0s".into(),
        format!("mqtt.session_expiry={}", crate::client::SESSION_EXPIRY_SECONDS),
        // Every other output has QoS 1, as those for bridges have.
        "rules.copy.sql=SELECT CASE int(payload) mod 2 WHEN 0 THEN qos ELSE 1 END AS qos FROM \"m/#\"".into(),
        "rules.copy.actions=[{function='republish',args={topic='copy/${topic}',qos='${qos}'}}]".into(),
        format!("cluster.bind={}", network::address(node)),
        format!("cluster.seeds=[{}]", seeds.join(",")),
        "cluster.secret=only-for-simulated-nodes".into(),
    ];
    if !has_deep_queues(story.nodes, story.storage) {
        set.push("persistence.queue_depth=100000".into());
    }
    set.extend(story.has_history.then(|| format!("history.{}.topic=['m/#']", history::NAME)));
    set.extend(story.backlog.iter().flat_map(crate::backlog::Plan::settings));
    if story.theme == StoryFamily::Exclusive {
        set.push("mqtt.exclusive_subscription=true".into());
    }
    if story.nodes == 1 {
        set.retain(|setting| !setting.starts_with("cluster."));
    }
    Sources { set, node_name: Some(format!("n{}", node + 1)), machine: config::Machine::here(), ..Sources::default() }
}

/// What a process starts with.
pub(crate) struct Setup {
    pub(crate) running: Running,
    pub(crate) file: Arc<Mutex<Sources>>,
    pub(crate) database: Option<Arc<dyn store::Backend>>,
    pub(crate) checks_stop: Rc<Cell<bool>>,
}

pub(crate) struct Process {
    tasks: LocalSet,
    runtime: Runtime,
    machine: Rc<Machine>,
    control: Rc<ProcessControl>,
    time: Millis,
    /// When it runs next. `None` during a pause.
    due: Option<Millis>,
    step: Millis,
}

type Segments = (Vec<u64>, Vec<(Arc<str>, u64)>);

#[derive(Default)]
struct ProcessControl {
    terminate: CancellationToken,
    check: Notify,
    needs_replica: Cell<bool>,
    /// The answer to the last check: the node's number of sessions if it has recovered, or why it has not.
    health: RefCell<Option<Result<u64, String>>>,
    /// `store.skipped` at the last check.
    unwritten: Cell<u64>,
    /// The history at the last check, if it was on this node.
    history: RefCell<Option<history::Recorded>>,
    /// At the last check: the segments that the node holds, and the clients that refer to any.
    segments: RefCell<Segments>,
    exit: RefCell<Option<Result<(), String>>>,
}

impl Process {
    pub(crate) fn start(setup: Setup, machine: impl FnOnce((Instant, Millis)) -> Machine) -> Self {
        // Only the management API needs I/O.
        let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().expect("a runtime");
        let time = clock::now();
        let machine = Rc::new(machine((runtime.block_on(async { Instant::now() }), time)));
        let (tasks, control) = (LocalSet::new(), Rc::new(ProcessControl::default()));
        let own = control.clone();
        tasks.spawn_local(async move { own.exit.replace(Some(Box::pin(serve(setup, &own)).await)) });
        Self { tasks, runtime, machine, control, time, due: Some(time + 1), step: 1 }
    }

    pub(crate) const fn next_run_at(&self) -> Option<Millis> {
        self.due
    }

    /// Runs the process up to the time of the world. Returns whether it ran.
    pub(crate) fn catch_up(&mut self) -> bool {
        let now = clock::now();
        if self.due.is_none() || self.time >= now {
            return false;
        }
        let until = self.machine.instant(now);
        self.enter(|| self.tasks.block_on(&self.runtime, async { tokio::time::sleep_until(until).await }));
        let synced_at = self.machine.disk.borrow().synced_at();
        self.step = if synced_at >= now { synced_at - now + 1 } else { self.step * 4 }.min(MAX_STEP);
        (self.time, self.due) = (now, Some(now + self.step));
        true
    }

    /// Lets the process handle new input at once.
    pub(crate) fn wake(&mut self) {
        (self.due, self.step) = (self.due.map(|_| clock::now() + 1), 1);
    }

    /// The same for input that starts no short timer.
    pub(crate) fn wake_briefly(&mut self) {
        self.due = self.due.map(|_| clock::now() + 1);
    }

    pub(crate) fn wake_workers(&mut self) {
        self.machine.workers.borrow().iter().for_each(|worker| worker.notify_one());
        self.wake();
    }

    pub(crate) const fn pause(&mut self) {
        self.due = None;
    }

    pub(crate) fn resume(&mut self) {
        let now = clock::now();
        self.enter(|| self.runtime.block_on(tokio::time::advance(Duration::from_millis(now - self.time))));
        (self.time, self.due, self.step) = (now, Some(now + 1), 1);
    }

    /// Like SIGTERM.
    pub(crate) fn terminate(&mut self) {
        self.control.terminate.cancel();
        self.wake();
    }

    /// Asks for [`Self::health`], which is `None` until the node has answered.
    pub(crate) fn request_health(&mut self) {
        self.request_health_with(true);
    }

    /// Without `needs_replica`, it is enough that the node is ready.
    pub(crate) fn request_health_with(&mut self, needs_replica: bool) {
        self.control.needs_replica.set(needs_replica);
        self.control.health.take();
        self.control.history.take();
        self.control.check.notify_one();
        self.wake();
    }

    pub(crate) fn health(&self) -> Option<Result<u64, String>> {
        self.control.health.borrow().clone()
    }

    pub(crate) fn history(&self) -> Option<history::Recorded> {
        self.control.history.borrow().clone()
    }

    pub(crate) fn segments(&self) -> Segments {
        self.control.segments.borrow().clone()
    }

    /// Runs a task on the machine of this process, until the process ends.
    pub(crate) fn spawn(&mut self, task: impl Future<Output = ()> + 'static) {
        self.tasks.spawn_local(task);
        self.wake();
    }

    pub(crate) fn skipped_writes(&self) -> u64 {
        self.control.unwritten.get()
    }

    /// The result of `main`, once it has returned.
    pub(crate) fn exit(&self) -> Option<Result<(), String>> {
        self.control.exit.borrow().clone()
    }

    /// Drops all tasks. The caller must undo what their destructors do to the disk.
    pub(crate) fn end(self) {
        let handle = self.runtime.handle().clone();
        let _clock = handle.enter();
        log::set_node(self.machine.node);
        simulation::enter(self.machine, || drop((self.tasks, self.runtime)));
    }

    fn enter(&self, work: impl FnOnce()) {
        log::set_node(self.machine.node);
        simulation::enter(self.machine.clone(), work);
    }
}

/// What `brokerd_node::program` does.
async fn serve(setup: Setup, control: &ProcessControl) -> Result<(), String> {
    let Setup { running, file, database, checks_stop } = setup;
    let config = &running.config().clone();
    let origin = Origin { running, read: Arc::new(move || Ok(file.lock().clone())) };
    let store = database.map(|backend| Arc::new(Store::remote(backend, <_>::default(), &Handle::current())));
    let given = StartOptions { store, memory: Some(Box::new(|| None)), ..StartOptions::default() };
    let broker = tokio::select! {
        biased;
        broker = Broker::start(origin, given, |_| {}) => broker.map_err(|error| format!("{error:#}"))?,
        () = control.terminate.cancelled() => return Ok(()),
    };
    let answer_checks = async {
        loop {
            control.check.notified().await;
            control.segments.replace(broker.workers().segments().await);
            control.health.replace(Some(health(&broker, config, control).await));
            control.history.replace(history::read(&broker).await);
        }
    };
    let mut failure = tokio::select! {
        biased;
        () = control.terminate.cancelled() => None,
        why = broker.failed() => Some(why),
        never = answer_checks => never,
    };
    if failure.is_none() {
        broker.drain_before_stop(config.node.drain_on_stop).await;
        if checks_stop.get() {
            failure = broker.check_stop().await.err();
        }
    }
    let lost = broker.stop_checked().await.err().filter(|_| checks_stop.get());
    failure.or(lost).map_or(Ok(()), Err)
}

/// The manual's condition for a node that has recovered.
async fn health(broker: &Broker, config: &Config, control: &ProcessControl) -> Result<u64, String> {
    broker.status().why_not_ready().map_or(Ok(()), Err)?;
    let metrics = broker.status().figures().await;
    let value = |name| metrics.iter().find(|metric| metric.name == name).map(|metric| metric.value);
    control.unwritten.set(value("store.skipped").unwrap_or(0));
    let replica = (config.persistence.replicas > 0 && control.needs_replica.get()).then_some(("store.copies", 1));
    let queues = broker.cluster_address().map(|_| ("cluster.away.messages", 0));
    for (name, wanted) in replica.into_iter().chain(queues) {
        if value(name) != Some(wanted) {
            return Err(format!("{name} is {:?}", value(name)));
        }
    }
    value("sessions.count").ok_or_else(|| "it does not count its sessions".to_owned())
}
