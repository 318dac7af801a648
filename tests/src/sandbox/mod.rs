//! Real nodes in this process, each with its own threads, and links into which tests can inject faults. Observes nodes
//! only through their clients.

mod clients;
mod links;
mod relay;
mod scenario;
mod store_link;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use brokerd_config::{Machine, Sources};
use brokerd_engine::worker::Workers;
use brokerd_node::broker::{Broker, Origin, StartOptions};
use tempfile::TempDir;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

pub use scenario::{Step, play};

use crate::ctl::Ctl;
use crate::node::{SECRET, default_store};
use crate::wait::within_max_wait;
use links::{LinkState, Links, NodePair};
use relay::Relay;
use store_link::StoreLink;

#[derive(Debug)]
pub struct Sandbox {
    /// By number, from 0. The first is the seed of all others.
    pub nodes: Vec<SandboxNode>,
    links: Arc<Links>,
    /// `None` if each node has a store of its own.
    store: Option<Arc<dyn store::Backend>>,
    settings: Vec<String>,
}

pub struct SandboxNode {
    pub mqtt: SocketAddr,
    /// The node's workers, through the interface that session handoff uses.
    pub workers: Workers,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
    /// `None` once a restart has taken the directory.
    directory: Option<TempDir>,
    relay: Option<Relay>,
    store_link: Option<Arc<StoreLink>>,
}

impl Sandbox {
    /// Starts nodes whose links go through relays, and waits until all are ready.
    pub async fn start(size: usize) -> Self {
        Self::start_with(size, &[]).await
    }

    /// Like [`Self::start`], with further settings, each as `key=value`.
    pub async fn start_with(size: usize, settings: &[&str]) -> Self {
        Self::start_with_store(size, settings, None).await
    }

    /// Starts nodes that share a store in memory.
    pub async fn start_shared(size: usize, settings: &[&str]) -> Self {
        Self::start_with_store(size, settings, Some(store::shared_memory())).await
    }

    async fn start_with_store(size: usize, settings: &[&str], store: Option<Arc<dyn store::Backend>>) -> Self {
        if let Ok(filter) = std::env::var("BROKERD_TEST_LOG") {
            let _ = brokerd_base::telemetry::init(&filter, 0); // another test of this process may have done so
        }
        let settings = settings.iter().map(ToString::to_string).collect();
        let mut sandbox = Self { nodes: Vec::new(), links: Arc::default(), store, settings };
        for _ in 0..size {
            sandbox.add_node().await;
        }
        sandbox
    }

    pub async fn add_node(&mut self) {
        let number = self.nodes.len();
        let relay = Relay::open(number, self.links.clone()).await;
        let node = self.start_node(number, relay, new_directory()).await;
        self.nodes.push(node);
    }

    /// Restarts a killed node at the same address. It keeps nothing but its name.
    pub async fn restart(&mut self, number: usize) {
        self.restart_from_dir(number, None, true).await;
    }

    /// Restarts a killed node with its data directory. Parts of the old node may still run in this process and hold the
    /// directory, so the new node gets a copy.
    pub async fn restart_with_disk(&mut self, number: usize) {
        let directory = self.nodes[number].directory.take();
        self.restart_from_dir(number, directory, true).await;
    }

    /// Like [`Self::restart_with_disk`], but the node stays isolated.
    pub async fn restart_isolated(&mut self, number: usize) {
        let directory = self.nodes[number].directory.take();
        self.restart_from_dir(number, directory, false).await;
    }

    async fn restart_from_dir(&mut self, number: usize, old: Option<TempDir>, opens_links: bool) {
        let relay = self.nodes.remove(number).into_relay().await;
        if opens_links {
            self.links.set(&self.links_of(number), LinkState::Open);
        }
        let directory = new_directory();
        if let Some(old) = old {
            copy_dir(&old.path().join("data"), &directory.path().join("data"));
        }
        let node = self.start_node(number, relay, directory).await;
        self.nodes.insert(number, node);
    }

    /// New nodes use the first one as their seed. A returning node knows all others.
    async fn start_node(&self, number: usize, relay: Relay, directory: TempDir) -> SandboxNode {
        let line = self.store.clone().map(StoreLink::new);
        let known = if number < self.nodes.len() { self.nodes.len() } else { self.nodes.len().min(1) };
        let seeds: Vec<_> = self.nodes[..known].iter().filter_map(SandboxNode::relay_address).collect();
        SandboxNode::start(number, relay, &seeds, &self.settings, line, directory).await
    }

    /// For the other nodes, this is like a kill: the links close, and the node sends nothing more. Unlike a killed
    /// process, the node still disconnects its clients properly.
    pub fn kill(&mut self, number: usize) {
        self.isolate(number);
        self.nodes[number].kill();
    }

    pub fn isolate(&self, number: usize) {
        self.links.set(&self.links_of(number), LinkState::Cut);
    }

    pub fn partition_all(&self) {
        let ways: Vec<NodePair> = (0..=self.nodes.len()).flat_map(|number| self.links_of(number)).collect();
        self.links.set(&ways, LinkState::Cut);
    }

    pub fn partition_between(&self, one: usize, other: usize) {
        self.links.set(&[(one, other), (other, one)], LinkState::Cut);
    }

    /// Stops messages from the first node to the second, but not in the other direction. Connections stay open.
    pub fn block_one_way(&self, from: usize, to: usize) {
        self.links.set(&[(from, to)], LinkState::Silent);
    }

    pub fn slow_down(&self, one: usize, other: usize, by: Duration) {
        self.links.set(&[(one, other), (other, one)], LinkState::Slow(by));
    }

    /// Silently blocks all traffic between this node and its peers, as if it were paused. It still serves its clients.
    pub fn stall(&self, number: usize) {
        self.links.set(&self.links_of(number), LinkState::Silent);
    }

    pub fn resume(&self, number: usize) {
        self.links.set(&self.links_of(number), LinkState::Open);
    }

    pub fn heal_between(&self, one: usize, other: usize) {
        self.links.set(&[(one, other), (other, one)], LinkState::Open);
    }

    pub fn heal(&self) {
        self.links.heal();
    }

    fn links_of(&self, number: usize) -> Vec<NodePair> {
        let others = (0..=self.nodes.len()).filter(|other| *other != number);
        others.flat_map(|other| [(number, other), (other, number)]).collect()
    }
}

impl SandboxNode {
    /// Cuts the node off from a shared store, and stops it. Unlike a killed process, the node still disconnects its
    /// clients properly.
    pub fn kill(&mut self) {
        self.cut_off_from_store();
        self.stop.cancel();
    }

    pub fn cut_off_from_store(&self) {
        if let Some(line) = &self.store_link {
            line.cut();
        }
    }

    #[must_use]
    pub fn ctl(&self) -> Ctl {
        Ctl::new(&format!("unix:{}", self.admin().display()))
    }

    #[must_use]
    pub fn admin(&self) -> std::path::PathBuf {
        self.directory.as_ref().expect("the node runs").path().join("admin.sock")
    }

    fn relay_address(&self) -> Option<SocketAddr> {
        self.relay.as_ref().map(Relay::address)
    }

    /// Waits until the node has stopped, and returns its relay.
    async fn into_relay(mut self) -> Relay {
        let relay = self.relay.take().expect("only the end takes it");
        let ending = tokio::task::spawn_blocking(move || drop(self));
        ending.await.expect("the end of a node");
        relay
    }

    async fn start(
        number: usize,
        relay: Relay,
        seeds: &[SocketAddr],
        settings: &[String],
        store_link: Option<Arc<StoreLink>>,
        directory: TempDir,
    ) -> Self {
        let origin = configuration(number, directory.path(), relay.address(), seeds, settings);
        let (addresses_tx, addresses) = oneshot::channel();
        let (stop, stopped) = (CancellationToken::new(), CancellationToken::new());
        let stopping = stop.clone();
        let upstream = relay.upstream();
        let backend = store_link.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async move {
                let here = Handle::current();
                let store = backend.map(|line| Arc::new(store::Store::remote(line, store::Settings::default(), &here)));
                let given = StartOptions { store, ..StartOptions::default() };
                let started = Broker::start(origin, given, |broker| upstream.set(broker.cluster_address()));
                let broker = started.await.unwrap_or_else(|error| panic!("node {number}: {error:#}"));
                let address = broker.listeners().iter().find_map(|listener| listener.address()).unwrap();
                let _ = addresses_tx.send((address, broker.workers().clone()));
                stopping.cancelled().await;
                broker.stop().await;
            });
            stopped.cancel();
        });
        let (mqtt, workers) = within_max_wait("the node is ready", addresses).await.expect("the node started");
        Self { mqtt, workers, stop, thread: Some(thread), directory: Some(directory), relay: Some(relay), store_link }
    }
}

impl std::fmt::Debug for SandboxNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SandboxNode").field("mqtt", &self.mqtt).finish_non_exhaustive()
    }
}

impl Drop for SandboxNode {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = run_blocking(|| thread.join()); // the thread has already printed its panic
        }
    }
}

/// Runs blocking work. A blocked thread of the test's runtime can stall the relays of all its clusters, whose nodes
/// would then lose their quorum.
fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

fn new_directory() -> TempDir {
    tempfile::Builder::new().prefix("brokerd-sandbox").tempdir().expect("a directory")
}

/// Preserves sparse files. A journal consists mostly of holes, which the next start would otherwise read and sync.
fn copy_dir(from: &Path, to: &Path) {
    let copied = run_blocking(|| Command::new("cp").arg("-a").args([from, to]).status()).expect("cp runs");
    assert!(copied.success(), "a copy of the node's data");
}

fn configuration(
    number: usize,
    directory: &Path,
    advertise: SocketAddr,
    seeds: &[SocketAddr],
    settings: &[String],
) -> Origin {
    let own = [
        format!("node.data_dir={}", directory.join("data").display()),
        "node.workers=2".into(),
        "listeners.tcp.default.bind=127.0.0.1:0".into(),
        format!("admin.listen=unix:{}", directory.join("admin.sock").display()),
        format!("cluster.bind={}:0", relay::address_of(number)),
        format!("cluster.advertise={advertise}"),
        format!("cluster.secret={SECRET}"),
        "cluster.gossip_interval=50ms".into(),
    ];
    let store = default_store(settings).map(|(key, value)| format!("{key}={value}"));
    let sources = Sources {
        set: own.into_iter().chain(store).chain(settings.iter().cloned()).collect(),
        node_name: Some(format!("s{number}")),
        seeds: seeds.iter().map(ToString::to_string).collect(),
        machine: Machine::here(),
        // `tests/run` selects the store through this variable, as for nodes in processes of their own.
        environment: std::env::vars_os().filter(|(name, _)| name == "BROKERD_PERSISTENCE__BACKEND").collect(),
        ..Sources::default()
    };
    Origin::fixed(sources).unwrap_or_else(|problems| panic!("{problems:?}"))
}
