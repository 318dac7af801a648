//! Membership by gossip: the nodes, their addresses and states, and the heads of their route tables. Owns chitchat and
//! the encrypted UDP socket. Reports what it receives, but does not decide which members are up.

mod codec;
mod datagrams;
mod driver;
pub(super) mod fuzz;
mod greeting;
mod member;
mod probes;
mod seal;
mod simulated;
mod suppression;
#[cfg(test)]
mod tests;
mod transport;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use brokerd_base::metrics::{Counters, Metrics};
use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, ProtocolVersion, spawn_chitchat};
use platform::watch;
use tokio::sync::Notify;
use tokio::task::JoinSet;

pub use self::member::{GossipMember, Members, PublishedState, RouteHead};
use self::member::{KEY_PROTOCOL, KEY_ROUTES, KEY_SECRETS, KEY_SOFTWARE, KEY_STATE};
pub(super) use self::probes::Probes;
use super::discovery::{Discovery, DiscoveryTasks, SearchOptions, SearchStatus, Seeds};
use super::secret::Ring;

/// A node is dead after this multiple of the usual interval between its heartbeats. With chitchat's default of 8, a
/// stall of 350 ms at an interval of 100 ms counted as a death.
const PHI: f64 = 20.0;
/// Longer intervals have a smaller factor, so that gossip detects a death within this time, or within eight intervals.
const MAX_DETECTION_TIME: Duration = Duration::from_secs(12);
const SAMPLE_WINDOW: usize = 1_000;
/// Longer silences do not count towards the usual interval.
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// Dead nodes are forgotten soon: every restart has a new id, and the digest must fit into a datagram.
const DEAD_NODE_GRACE: Duration = Duration::from_secs(15 * 60);

pub struct GossipSettings {
    /// The cluster's name. Other clusters are ignored.
    pub cluster: String,
    pub node: String,
    pub generation: u64,
    pub advertise: SocketAddr,
    /// `host:port` of any nodes, perhaps including this one.
    pub seeds: Vec<String>,
    pub discovery: Option<Box<dyn Discovery>>,
    pub interval: Duration,
    pub ring: watch::Receiver<Ring>,
    pub protocol: u32,
    /// `None` on a simulated machine.
    pub socket: Option<tokio::net::UdpSocket>,
    pub version: String,
    /// A block of counters that nothing else uses.
    pub counters: Arc<Counters>,
    /// The search for peers creates its own blocks here.
    pub metrics: Metrics,
    pub keys: Arc<AtomicU64>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot start gossip: {0:#}")]
pub struct GossipError(anyhow::Error);

/// This node's gossip. Dropping it ends gossip without notifying peers, like a crash.
pub struct Gossip {
    /// `None` on a simulated machine, which supplies the lists of members.
    chitchat: Option<Arc<ChitchatHandle>>,
    members: watch::Receiver<Members>,
    unusable: watch::Receiver<member::InvalidMembers>,
    head: watch::Sender<RouteHead>,
    seeds: watch::Sender<Vec<String>>,
    push: Arc<Notify>,
    probes: Arc<Probes>,
    search: DiscoveryTasks,
    tasks: JoinSet<()>,
    _on_change: Option<chitchat::ListenerHandle>,
}

impl Gossip {
    /// Starts as `joining`, with an empty route table.
    ///
    /// # Errors
    /// If the loopback sockets of the codec cannot be opened.
    pub async fn start(mut settings: GossipSettings) -> Result<Self, GossipError> {
        let config = chitchat_config(&settings);
        let head = RouteHead { generation: settings.generation, ..RouteHead::default() };
        let keys = [
            (KEY_PROTOCOL, settings.protocol.to_string()),
            (KEY_STATE, PublishedState::Joining.as_str().to_owned()),
            (KEY_ROUTES, head.to_string()),
            (KEY_SOFTWARE, settings.version.clone()),
            (KEY_SECRETS, settings.ring.borrow().to_string()),
        ];
        let keys = keys.map(|(key, value)| (key.to_owned(), value)).to_vec();
        let Some(socket) = settings.socket.take() else { return Self::simulate(settings, head, keys) };
        let GossipSettings { interval, ring, counters, metrics, keys: known, .. } = settings;
        let sealed = transport::SealedTransport::new(socket, ring.clone(), counters, interval).await;
        let (transport, probes) = sealed.map_err(GossipError)?;
        let chitchat = Arc::new(spawn_chitchat(config, keys, &transport).await.map_err(GossipError)?);

        let (seeds, seeds_rx) = watch::channel(settings.seeds);
        let mut sources: Vec<Box<dyn Discovery>> = vec![Box::new(Seeds::new(seeds_rx))];
        sources.extend(settings.discovery);
        let (joined_tx, is_joined) = watch::channel(false);
        let contacted = chitchat.clone();
        let search = DiscoveryTasks::start(SearchOptions {
            sources,
            own: chitchat.chitchat_id().gossip_advertise_addr,
            // Fails only if chitchat's task has ended, which `failed` reports.
            contact: Arc::new(move |address| drop(contacted.gossip(address))),
            is_joined,
            interval,
            metrics,
        });

        let (changed, push) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let notify = changed.clone();
        // Use the empty prefix. For others, chitchat slices every key after its first byte.
        let on_change = move |_: chitchat::KeyChangeEvent<'_>| notify.notify_one();
        let on_change = chitchat.with_chitchat(|state| state.subscribe_event("", on_change.clone())).await;

        let (head, head_rx) = watch::channel(head);
        let (members_tx, members) = watch::channel(Members::default());
        let (unusable_tx, unusable) = watch::channel(member::InvalidMembers::new());
        let mut driver = driver::Driver {
            chitchat: chitchat.clone(),
            probes: probes.clone(),
            changed,
            push: push.clone(),
            head: head_rx,
            members: members_tx,
            unusable: unusable_tx,
            interval,
            keys: known,
            greetings: greeting::Greetings::default(),
            last_checksum: None,
        };
        driver.refresh_members().await;
        let mut tasks = JoinSet::new();
        let own_name = chitchat.chitchat_id().node_id.to_string();
        tasks.spawn(watch_for_others(members.clone(), own_name, joined_tx));
        tasks.spawn(driver.run());
        tasks.spawn(publish_secret_ids(chitchat.clone(), ring, push.clone()));
        Ok(Self {
            chitchat: Some(chitchat),
            members,
            unusable,
            head,
            seeds,
            push,
            probes,
            search,
            tasks,
            _on_change: Some(on_change),
        })
    }

    /// The current members, including this node, and all changes.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<Members> {
        self.members.clone()
    }

    /// Nodes that publish invalid data, with the reason. They are not members.
    #[must_use]
    pub fn unusable(&self) -> Vec<(String, String)> {
        self.unusable.borrow().iter().map(|(name, why)| (name.clone(), why.clone())).collect()
    }

    pub async fn set_state(&self, state: PublishedState) {
        let Some(chitchat) = &self.chitchat else { return simulated::publish(KEY_STATE, state.as_str(), true) };
        chitchat.with_chitchat(|chitchat| chitchat.self_node_state().set(KEY_STATE, state.as_str())).await;
        self.push.notify_one();
    }

    /// Publishes the head of this node's route table, if it has changed, at most once a second.
    pub(crate) async fn set_head(&self, head: RouteHead) {
        self.head.send_if_modified(|published| std::mem::replace(published, head) != head);
    }

    /// Gossips with an address now, whether it belongs to a member or not.
    pub async fn contact(&self, address: SocketAddr) {
        let Some(chitchat) = &self.chitchat else { return simulated::contact(address) };
        self.probes.suppressor.lock().record_push(tokio::time::Instant::now());
        // Fails only if chitchat's task has ended, which `failed` reports.
        let _ = chitchat.gossip(address);
    }

    /// Replaces the seeds and contacts the new ones at once.
    pub fn set_seeds(&self, seeds: Vec<String>) {
        self.seeds.send_replace(seeds);
    }

    pub(super) const fn probes(&self) -> &Arc<Probes> {
        &self.probes
    }

    pub(super) fn search_status(&self) -> SearchStatus {
        self.search.status()
    }

    /// Ends the search for peers and removes this node's address from directories. For a node that leaves.
    pub async fn withdraw(&self) {
        self.search.withdraw().await;
    }

    /// Completes with the reason if gossip ends unexpectedly. Without gossip this node must stop.
    pub async fn failed(&self) -> String {
        let Some(chitchat) = &self.chitchat else { return std::future::pending().await };
        let mut members = self.members.clone();
        let view_ended = async { while members.changed().await.is_ok() {} };
        tokio::select! {
            ended = chitchat.termination_watcher() => match ended {
                Ok(()) => "the chitchat task has ended".to_owned(),
                Err(error) => format!("{error:#}"),
            },
            () = view_ended => "the task that reads the membership has ended".to_owned(),
        }
    }

    /// Stops gossip and waits for its end. Does not notify other nodes: call `set_state(Leaving)` before.
    pub async fn shutdown(mut self) {
        self.tasks.shutdown().await;
        if let Some(chitchat) = &self.chitchat {
            let _ = chitchat.initiate_shutdown();
            let _ = chitchat.termination_watcher().await;
        }
    }
}

/// Publishes the ids of this node's secrets whenever they change.
async fn publish_secret_ids(chitchat: Arc<ChitchatHandle>, mut ring: watch::Receiver<Ring>, push: Arc<Notify>) {
    while ring.changed().await.is_ok() {
        let ids = ring.borrow_and_update().to_string();
        chitchat.with_chitchat(|chitchat| chitchat.self_node_state().set(KEY_SECRETS, &ids)).await;
        push.notify_one();
    }
}

async fn watch_for_others(mut members: watch::Receiver<Members>, own: String, joined_tx: watch::Sender<bool>) {
    loop {
        let knows_others = members.borrow_and_update().values().any(|member| member.alive && member.name != own);
        joined_tx.send_if_modified(|known| std::mem::replace(known, knows_others) != knows_others);
        if members.changed().await.is_err() {
            return;
        }
    }
}

fn phi(interval: Duration) -> f64 {
    MAX_DETECTION_TIME.div_duration_f64(interval).clamp(8.0, PHI)
}

/// Gossip detects a death within this time. In a larger cluster, heartbeats pass through more nodes. They arrive later and
/// less often, and the last one keeps spreading after the death.
pub(super) fn detection_time(interval: Duration, nodes: usize) -> Duration {
    interval.mul_f64(phi(interval)) * nodes.max(4).ilog2() / 2
}

fn chitchat_config(settings: &GossipSettings) -> ChitchatConfig {
    ChitchatConfig {
        chitchat_id: ChitchatId::new(settings.node.as_str(), settings.generation, settings.advertise),
        cluster_id: settings.cluster.clone(),
        gossip_interval: settings.interval,
        listen_addr: settings.advertise,
        seed_nodes: Vec::new(), // `discovery` finds peers, because its seeds can change
        failure_detector_config: FailureDetectorConfig::new(
            phi(settings.interval),
            SAMPLE_WINDOW,
            MAX_INTERVAL,
            settings.interval,
            DEAD_NODE_GRACE,
        ),
        marked_for_deletion_grace_period: DEAD_NODE_GRACE,
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V1,
    }
}
