//! Connects the modules: implements traits of one with types of another.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{Access, Loaded};
use brokerd_admin::drain::{Drain, DrainParts, HandOver};
use brokerd_admin::grpc::{self, LocalParts, NodeInfo, Nodes, Outside, StoredData, ThisNode};
use brokerd_base::limits;
use brokerd_base::registry::Boxed;
use brokerd_cluster::{AskError, Cluster, JoinError, Member};
use brokerd_config::Config;
use brokerd_engine::listener::{Listener, Listeners, State};
use brokerd_engine::worker::{ReviewCounts, Workers};
use brokerd_handoff::{Handoff, View};
use bytes::Bytes;
use proto::peer::Call;

use super::checkup::Checkup;
use super::import::Importer;
use super::reload::ReloadLock;
use super::{NodeParts, ReadSources, VERSION, modes};
use crate::sys::{Figures, Sources, Sys, heap};

impl Nodes for modes::Member {
    fn members(&self) -> Vec<Member> {
        self.cluster.members()
    }

    fn view(&self) -> Option<View> {
        self.handoff()?.view()
    }

    fn ask<'a>(&'a self, node: &'a str, question: Call, timeout: Duration) -> Boxed<'a, Result<Bytes, AskError>> {
        Box::pin(self.cluster.ask(node, question, timeout))
    }

    fn join<'a>(&'a self, seed: &'a str) -> Boxed<'a, Result<(), JoinError>> {
        Box::pin(self.cluster.join(seed))
    }

    fn leave(&self) -> Boxed<'_, Result<(), String>> {
        Box::pin(self.leave())
    }

    fn inventory(&self) -> Boxed<'_, proto::admin::QueryInventory> {
        Box::pin(self.report_inventory())
    }
}

pub(super) fn listeners(config: &Config, base: &NodeParts) -> anyhow::Result<Arc<Listeners>> {
    let listeners = Listeners::bind(&config.listeners, Arc::new(base.workers.clone()), base.tickets.clone())?;
    let listeners = Arc::new(listeners.with_data_dir(base.data.path()));
    let weak = Arc::downgrade(&listeners);
    base.access.check_chains_with(move |chain| {
        let Some(all) = weak.upgrade() else { return false };
        all.revoke(&chain.listener, &chain.certificates)
            || all.has_removed_ca(&chain.listener, &chain.certificates, &chain.trusted_cas)
    });
    Ok(listeners)
}

pub(super) fn node_info(base: &NodeParts) -> NodeInfo {
    NodeInfo {
        name: base.name.clone(),
        version: VERSION.to_owned(),
        generation: base.generation,
        started_at: base.time.started_at(),
    }
}

/// Reloads users and rules, and has the workers end what is no longer allowed. Returns the counts of both steps.
pub(super) async fn reload_access(
    access: Access,
    workers: Workers,
    lock: ReloadLock,
) -> Result<Vec<(&'static str, u64)>, String> {
    let one_at_a_time = lock.lock_owned().await;
    // The thread holds the lock, because it goes on even if the caller stops waiting.
    let reload = brokerd_base::blocking(move || {
        let _one_at_a_time = one_at_a_time;
        access.reload()
    });
    let loaded = reload.await.map_err(|error| error.to_string())?;
    // If a file has an error, the other files still take effect.
    let reviewed = workers.review().await;
    let loaded = loaded.map_err(|error| error.to_string())?;
    log_access(loaded, reviewed);
    Ok(vec![
        ("users", loaded.users as u64),
        ("rules", loaded.rules as u64),
        ("subscriptions.revoked", reviewed.subscriptions),
        ("sessions.ended", reviewed.sessions),
        ("messages.dropped", reviewed.messages),
    ])
}

pub(super) fn log_access(loaded: Loaded, reviewed: ReviewCounts) {
    tracing::info!(?loaded, ?reviewed, "reloaded users and rules");
}

/// Reloads the cluster secrets from the configuration. Returns their ids, the current one first.
pub(super) async fn reload_secrets(
    cluster: Option<Cluster>,
    read: ReadSources,
    lock: ReloadLock,
) -> Result<String, String> {
    let _one_at_a_time = lock.lock().await;
    let cluster = cluster.ok_or("the node was started without `cluster.secret`")?;
    let reading = brokerd_base::blocking(move || brokerd_config::load(&read().map_err(|problem| vec![problem])?));
    let config = reading.await.map_err(|error| error.to_string())?.map_err(|problems| {
        let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
        problems.join("; ")
    })?;
    config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    exchange_secrets(&cluster, &config)
}

pub(super) fn exchange_secrets(cluster: &Cluster, config: &Config) -> Result<String, String> {
    let ids = cluster.exchange_secrets(&config.cluster).map_err(|error| error.to_string())?;
    tracing::info!(ids, "reloaded the cluster secrets; the first one is in use");
    Ok(ids)
}

pub(super) fn local_parts(base: &NodeParts, listeners: &Arc<Listeners>) -> LocalParts {
    let (access, workers, lock) = (base.access.clone(), base.workers.clone(), base.reload_lock.clone());
    let (control, retained, delaying) = (listeners.clone(), base.retained.clone(), base.workers.clone());
    let (index, deletions, forgotten) = (base.index.clone(), base.retained.clone(), base.retained.clone());
    let view = |listener: Arc<Listener>| grpc::Listener {
        kind: listener.config.kind.name().to_owned(),
        name: listener.config.name.clone(),
        listen_on: listener.config.bind.to_string(),
        running: listener.state() == State::Running,
        state: listener.state().name().to_owned(),
        current_conn: listener.connections() as u64,
        max_conns: listener.config.max_connections as u64,
        accepted: listener.accepted(),
        delayed: listener.delayed(),
        refused: listener.refused(),
        proxy_protocol: listener.has_proxy_protocol(),
    };
    LocalParts {
        workers: base.workers.clone(),
        index: base.index.clone(),
        metrics: base.metrics.clone(),
        listeners: Box::new(move || control.iter().map(view).collect()),
        control: listeners.clone(),
        tickets: base.tickets.clone(),
        reload_access: Box::new(move || Box::pin(reload_access(access.clone(), workers.clone(), lock.clone()))),
        gauges: vec![
            ("retained.count", Box::new(move || retained.counts().messages as u64)),
            ("retained.deletions.count", Box::new(move || deletions.remembered().0 as u64)),
            ("retained.deletions.unremembered", Box::new(move || forgotten.remembered().1)),
            ("delayed.count", Box::new(move || delaying.delayed() as u64)),
            ("memory.used.bytes", Box::new(|| limits::resident().unwrap_or(0))),
            ("memory.limit.bytes", Box::new(|| limits::memory().unwrap_or(0))),
            ("subscriptions.shared.count", Box::new(move || index.groups().members() as u64)),
        ],
    }
}

pub(super) fn stored_data(base: &NodeParts, import: Arc<Importer>) -> StoredData {
    StoredData {
        workers: base.workers.clone(),
        retained: base.retained.clone(),
        store: base.store.clone(),
        time: base.time,
        node: base.name.clone(),
        rest: grpc::UnsentTails::default(),
        import,
    }
}

/// The other nodes, which take over sessions without a connection.
struct PeerHandOver {
    workers: Workers,
    member: modes::Member,
}

impl HandOver for PeerHandOver {
    fn others(&self) -> Vec<String> {
        self.member.cluster.successors()
    }
    fn is_paused(&self) -> bool {
        // Without a link to another member, the end of the pause would not help.
        self.member.cluster.service() == brokerd_base::registry::Service::Paused && self.member.cluster.reaches_member()
    }
    fn set_draining(&self, is_draining: bool) {
        self.member.cluster.set_draining(is_draining);
    }
    fn hand_over_delayed(&self, successors: Vec<String>) -> Boxed<'_, ()> {
        Box::pin(self.member.drain_delayed(successors))
    }
    fn hand_over(&self, client_id: Arc<str>, to: String) -> Boxed<'static, bool> {
        let workers = self.workers.clone();
        Box::pin(async move { workers.give(&client_id, &to).await })
    }
}

pub(super) fn drain(
    config: &Config,
    base: &NodeParts,
    member: Option<&modes::Member>,
    listeners: &Arc<Listeners>,
) -> Drain {
    let peers = member.map(|member| {
        Arc::new(PeerHandOver { workers: base.workers.clone(), member: member.clone() }) as Arc<dyn HandOver>
    });
    let moves_sessions = member.is_some_and(modes::Member::drain_moves_sessions);
    let (sessions, history_peers) = if moves_sessions { (peers, None) } else { (None, peers) };
    let parts = DrainParts {
        workers: base.workers.clone(),
        listeners: listeners.clone(),
        rate: config.node.drain_rate,
        // Without `health.listen`, no load balancer can see that the node is not ready.
        wait: config.health.listen.map_or(Duration::ZERO, |_| config.node.drain_wait),
        sessions,
    };
    Drain::with_history_peers(parts, history_peers)
}

pub(super) fn outside(
    config: &Config,
    base: &NodeParts,
    cluster: Option<&Cluster>,
    handoff: Option<Arc<Handoff>>,
    drain: &Drain,
    checkup: Arc<Checkup>,
) -> Outside {
    let (ours, read, lock) = (cluster.cloned(), base.read.clone(), base.reload_lock.clone());
    let look = checkup.clone();
    drop(brokerd_base::blocking(move || checkup.warn()));
    Outside {
        drain: drain.clone(),
        alarms: base.alarms.clone(),
        alarm_history: base.alarm_history.clone(),
        cluster: cluster.cloned(),
        handoff,
        index: base.index.clone(),
        workers: base.workers.clone(),
        server_reference: config.node.server_reference.clone().unwrap_or_default(),
        node: base.name.clone(),
        reload_secrets: Box::new(move || Box::pin(reload_secrets(ours.clone(), read.clone(), lock.clone()))),
        listing: grpc::Listing::default(),
        doctor: Box::new(move || Box::pin(look.clone().run())),
    }
}

pub(super) fn sys_publisher(base: &NodeParts, this_node: Arc<ThisNode>, listeners: &Arc<Listeners>) -> Sys {
    let (workers, retained, listeners) = (base.workers.clone(), base.retained.clone(), listeners.clone());
    let gather = move || -> Boxed<'static, Figures> {
        let (this_node, workers) = (this_node.clone(), workers.clone());
        let (retained, listeners) = (retained.clone(), listeners.clone());
        Box::pin(async move {
            let (stats, held, retained) = (this_node.stats().await, workers.held().await, retained.counts());
            let retained_bytes = retained.bytes.saturating_sub(retained.messages * mqtt::Message::OVERHEAD);
            Figures {
                brokers: this_node.running(),
                stats,
                sockets: listeners.opened(),
                most_clients: workers.most_connected(),
                in_flight: held.in_flight,
                stored: retained.messages as u64 + held.messages,
                stored_bytes: retained_bytes as u64 + held.bytes,
                heap: heap(),
            }
        })
    };
    let sources = Sources {
        node: base.name.clone(),
        version: VERSION,
        time: base.time,
        metrics: base.metrics.clone(),
        gather: Box::new(gather),
    };
    Sys::new(sources, base.system.clone(), base.index.clone(), base.workers.mailboxes())
}

pub(super) fn message_origin(name: &str, generation: u64) -> u64 {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, format!("{name}\0{generation}").as_bytes());
    let process = digest.as_ref().iter().take(4).fold(0, |process, byte| process << 8 | u32::from(*byte));
    brokerd_base::router::NodeTag::of_name(name).origin(process)
}
