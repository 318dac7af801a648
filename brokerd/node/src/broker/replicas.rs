//! Connects the crate `handoff` to the workers, the cluster and the data directory.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_base::datadir::{self, DataDir, Entry};
use brokerd_base::registry::{Boxed, Candidate, LocalSessions, Replayed, Service};
use brokerd_base::router::{Outbound, Outcome, Ticket};
use brokerd_base::{ClusterMode, limits};
use brokerd_cluster::{self as cluster, Cluster, Process, RequestHandler};
use brokerd_config::{Backend, Commit, Config, Discovery};
use brokerd_engine::worker::Workers;
use brokerd_handoff::{
    Contact, Departure, Former, Handoff, Host, Member, Network, Opened, Parts, Timeouts, nodes_with_stores,
    set_replicas_aside,
};
use bytes::Bytes;
use mqtt::message::SharedMessage;
use platform::watch;
use proto::peer::Call;
use store::{Delayed, DiskReplicas, DiskSettings, Op, Receipts, SessionHead};

use super::NodeParts;
use super::undelivered::UndeliveredRows;

/// A node without any peer address waits this long for former peers, which dial it once a second.
const REDIAL_TIME: Duration = Duration::from_millis(1500);
/// A search for peers may take this long.
const SEARCH_TIME: Duration = Duration::from_secs(5);
/// Replicas leave this much more disk space free than the node's own store, so that they reach their limit first.
const DISK_MARGIN: u64 = 64 << 20;

/// Whether the configuration asks for replicas, and the store can have one.
pub(super) fn are_enabled(config: &Config, base: &NodeParts) -> bool {
    ClusterMode::new(config, base.store.as_deref()).has_replicas()
}

/// Deletes what an earlier configuration or version has left. Without replicas, the store changes unseen by any view, so it
/// must later join like a new one.
pub(super) async fn remove_stale(config: &Config, base: &NodeParts) -> anyhow::Result<()> {
    let directory = base.data.path();
    if are_enabled(config, base) {
        return Ok(());
    }
    if let Some(store) = &base.store {
        let mut notes = store.notes().await?;
        notes.retain(|note| *note != store::REPEATS_NOTE);
        if !notes.is_empty() {
            let rows = UndeliveredRows::new(base).of_notes(&notes);
            tracing::warn!(
                undelivered = rows.len(),
                "this node had replicas and has none now: it uses its sessions as they are, even if other nodes have later ones"
            );
            let rows = rows.into_iter().map(|row| Op::PutDelayed(Box::new(row)));
            store.write(rows.chain(notes.iter().map(|note| Op::DropNote(note.key()))).collect()).await?;
        }
    }
    remember_members_of_view(&base.data)?;
    base.data.delete_view();
    if config.persistence.backend == Backend::Memory {
        datadir::delete_replicas(directory);
    }
    let settings = DiskSettings::new(Entry::Replicas.path(directory));
    set_replicas_aside(&DiskReplicas { settings, is_durable: true });
    Ok(())
}

/// Without replicas, the file `members` names the nodes to wait for. It has not been updated since the first view.
fn remember_members_of_view(data: &DataDir) -> anyhow::Result<()> {
    let Some(nodes) = data.view().ok().flatten().and_then(|text| nodes_with_stores(&text)) else { return Ok(()) };
    let known = BTreeMap::from_iter(data.members());
    let address = |node: &String| known.get(node).copied().unwrap_or_else(|| (Ipv4Addr::UNSPECIFIED, 0).into());
    let members: BTreeMap<String, SocketAddr> = nodes.iter().map(|node| (node.clone(), address(node))).collect();
    Ok(data.remember_members(&Vec::from_iter(members))?)
}

/// The text of the file `view`. A damaged one is set aside, and the node fetches the view from its peers.
pub(super) fn saved_view(data: &DataDir) -> anyhow::Result<Option<String>> {
    let failed = |error| anyhow::anyhow!("cannot read `view` in `{}`: {error}", data.path().display());
    match data.view().map_err(failed)? {
        Some(text) if !Handoff::can_read(&text) => {
            tracing::error!(
                "the file `view` in node.data_dir is damaged: renaming it to `view.damaged`, and joining without a vote"
            );
            data.set_view_aside().map_err(failed).map(|()| None)
        }
        text => Ok(text),
    }
}

/// Call this before the node has links. From then on, every publisher of the cluster waits until its workers have started.
pub(super) async fn open(config: &Config) -> (Arc<DiskReplicas>, Opened) {
    let replicas = Arc::new(on_disk(config));
    (replicas.clone(), Opened::open(replicas).await)
}

pub(super) async fn start(
    config: &Config,
    base: &NodeParts,
    cluster: &Cluster,
    saved: Option<String>,
    (replicas, opened): (Arc<DiskReplicas>, Opened),
) -> anyhow::Result<Option<Arc<Handoff>>> {
    let Some(store) = base.store.clone() else { return Ok(None) };
    let settings = &config.cluster;
    let has_addresses = !settings.seeds.is_empty() || !base.data.seeds().is_empty() || !base.data.peers().is_empty();
    let searches = has_addresses || !matches!(settings.discovery, Discovery::Static);
    let node = || Box::new(Node { workers: base.workers.clone(), cluster: cluster.clone(), data: base.data.clone() });
    let parts = Parts {
        node: base.name.clone(),
        zone: config.node.zone.clone(),
        ip: settings.advertise.as_ref().map_or(cluster.local_addr().ip(), SocketAddr::ip),
        origin: super::glue::message_origin(&base.name, base.generation),
        timeouts: Timeouts {
            join: settings.join_timeout,
            first_contact: if searches { SEARCH_TIME.max(settings.join_timeout) } else { REDIAL_TIME },
            links: settings.peer_timeout,
            pair: settings.pair_timeout,
            pause: settings.route_grace,
        },
        time: base.time,
        host: node(),
        network: node(),
        store,
        replicas,
        alarms: base.alarms.clone(),
        counters: base.metrics.block(),
    };
    let handoff = Handoff::with_replicas(parts, saved, opened).await?;
    cluster.answer_handoff_with(Arc::new(HandoffResponder(Arc::downgrade(&handoff))));
    Ok(Some(handoff))
}

fn on_disk(config: &Config) -> DiskReplicas {
    let (persistence, directory) = (&config.persistence, Entry::Replicas.path(&config.node.data_dir));
    let is_durable = persistence.backend == Backend::Disk && persistence.commit != Commit::None;
    if !is_durable {
        datadir::delete_replicas(&config.node.data_dir); // they were not synced, and may be incomplete
    }
    let reserve = persistence.disk.reserve.unwrap_or_else(|| limits::default_disk_reserve(&config.node.data_dir));
    let reserve = reserve.saturating_add(reserve.min(DISK_MARGIN));
    DiskReplicas { settings: DiskSettings { reserve, ..DiskSettings::new(directory) }, is_durable }
}

/// Weak, because `Handoff` holds the cluster.
struct HandoffResponder(Weak<Handoff>);

impl RequestHandler for HandoffResponder {
    fn answer(&self, call: Call) -> Boxed<'_, Option<Bytes>> {
        match self.0.upgrade() {
            Some(handoff) => Box::pin(handoff.answer(call)),
            None => Box::pin(std::future::ready(None)),
        }
    }
}

struct Node {
    workers: Workers,
    cluster: Cluster,
    data: Arc<DataDir>,
}

impl Host for Node {
    fn save(&self, text: &str) -> Result<(), String> {
        self.data.save_view(text).map_err(|error| error.to_string())
    }

    fn is_stopping(&self) -> bool {
        LocalSessions::is_stopping(&self.workers)
    }

    fn quiesce(&self) -> Boxed<'_, ()> {
        Box::pin(self.workers.quiesce())
    }

    fn outbox_rows(&self) -> Boxed<'_, Vec<mqtt::MessageId>> {
        Box::pin(self.workers.outbox_rows())
    }

    fn take_missed(&self) -> Boxed<'_, Vec<(Replayed, Vec<Arc<str>>)>> {
        Box::pin(self.workers.take_missed())
    }

    fn commit(&self) -> Boxed<'_, bool> {
        Box::pin(self.workers.commit())
    }

    fn begin_tenure(&self, tenure: u64) -> Boxed<'_, ()> {
        Box::pin(self.workers.begin_tenure(tenure))
    }

    fn load_sessions(&self, heads: Vec<SessionHead>, receipts: Arc<Receipts>) -> Boxed<'_, ()> {
        Box::pin(async {
            let _batch = self.cluster.batch_routes();
            self.workers.load_sessions(heads, receipts).await;
        })
    }

    fn load_delayed(&self, delayed: Vec<Delayed>) -> Boxed<'_, ()> {
        Box::pin(self.workers.load_delayed(delayed))
    }

    fn await_routes(&self) -> Boxed<'_, bool> {
        Box::pin(self.workers.await_routes(self.cluster.route_version()))
    }

    fn renew_bridge_epochs(&self) -> Boxed<'_, ()> {
        Box::pin(self.workers.renew_bridge_epochs())
    }
    fn candidates(&self, all: bool) -> Boxed<'_, Vec<Candidate>> {
        Box::pin(self.workers.candidates(all))
    }

    fn client_hashes(&self, hash: fn(&str) -> u64) -> Boxed<'_, Option<Vec<u64>>> {
        Box::pin(async move { Some(self.workers.client_hashes(hash).await) })
    }

    fn contest(&self, theirs: Vec<Candidate>, wins_ties: bool, counts_loss: bool) -> Boxed<'_, Vec<Candidate>> {
        Box::pin(self.workers.contest(theirs, wins_ties, counts_loss))
    }

    fn concede(&self, losers: Vec<Candidate>, counts_loss: bool) -> Boxed<'_, ()> {
        Box::pin(self.workers.concede(losers, counts_loss))
    }

    fn replay(&self, messages: Arc<[Replayed]>) -> Boxed<'_, Vec<(usize, u64)>> {
        Box::pin(self.workers.replay(messages))
    }

    fn groups(&self, messages: Vec<SharedMessage>) -> Boxed<'_, Vec<Vec<Arc<str>>>> {
        Box::pin(self.workers.groups(messages))
    }

    fn pass_to_groups(&self, messages: Vec<(SharedMessage, Arc<str>, u64)>) -> Boxed<'_, ()> {
        Box::pin(self.workers.pass_to_groups(messages))
    }

    fn settle_tickets(&self, tickets: Vec<(Ticket, Outcome)>) {
        self.workers.settle_tickets(tickets);
    }

    fn resume(&self, origins: Option<Vec<u64>>) -> Boxed<'_, ()> {
        Box::pin(self.workers.resume(origins))
    }

    fn evict(&self) -> Boxed<'_, ()> {
        Box::pin(async {
            // TCP may still deliver messages that the majority has routed again. A group would get them a second time.
            self.cluster.stop_receiving().await;
            self.workers.evict().await;
        })
    }
}

impl Network for Node {
    fn generation(&self) -> u64 {
        self.cluster.own_generation()
    }

    fn contacts(&self) -> Vec<Contact> {
        let convert = |contact| {
            let cluster::Contact { process, ip, is_linked, is_down, has_ended, replicates, form } = contact;
            let Process { name, generation } = process;
            Contact { name, generation, is_linked, is_down, has_ended, ip, replicates, form }
        };
        self.cluster.contacts().into_iter().map(convert).collect()
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.cluster.looks()
    }

    fn is_ready(&self) -> bool {
        self.cluster.is_ready()
    }

    fn misses_member(&self) -> bool {
        self.cluster.misses_member()
    }

    fn ask<'a>(&'a self, node: &'a str, request: Call, deadline: Duration) -> Boxed<'a, Option<Bytes>> {
        Box::pin(async move { self.cluster.ask(node, request, deadline).await.ok() })
    }

    fn set_service(&self, service: Service) {
        self.cluster.set_service(service);
        self.workers.follow_service();
    }

    fn set_members(&self, members: &[Member], former: &[Former]) {
        let process = |name: &str, generation| Process { name: name.to_owned(), generation };
        let departure = |departure| match departure {
            Departure::Fenced => cluster::Departure::Fenced,
            Departure::Stopped { is_empty } => cluster::Departure::Stopped { is_empty },
            Departure::Left => cluster::Departure::Left,
        };
        let former: Vec<_> =
            former.iter().map(|one| (process(&one.name, one.generation), departure(one.departure))).collect();
        self.cluster
            .set_members(members.iter().map(|member| process(&member.name, member.generation)).collect(), &former);
    }

    fn set_offline(&self, nodes: Vec<String>) {
        self.cluster.set_offline(nodes);
    }

    fn seal_routes(&self, node: &str, filters: Vec<String>, is_last: bool) {
        self.cluster.seal_routes(node, filters, is_last);
    }

    fn refuses_connections(&self, node: &str) -> bool {
        self.cluster.refuses_connections(node)
    }

    fn expect_routes(&self, filters: &[Arc<str>], is_expected: bool) {
        self.cluster.expect_routes(filters, is_expected);
    }

    fn set_importing(&self, is_importing: bool) {
        self.cluster.set_importing(is_importing);
        self.workers.follow_service();
    }

    fn take_in_doubt(&self) -> Vec<(Arc<str>, Outbound)> {
        self.cluster.take_in_doubt()
    }

    fn keep_until_stored(&self, member: &str, messages: Vec<Outbound>) {
        self.cluster.keep_until_stored(member, messages);
    }

    fn flush_members(&self) -> Boxed<'_, ()> {
        Box::pin(self.cluster.flush_members())
    }

    fn flush_members_reporting<'a>(&'a self, report: &'a (dyn Fn(Vec<String>) + Sync)) -> Boxed<'a, ()> {
        Box::pin(self.cluster.flush_members_reporting(report))
    }

    fn retain(&self, message: &SharedMessage, stamp: u64) {
        self.cluster.retain(message, stamp);
    }

    fn forget_owners(&self, removed: &[String]) {
        self.cluster.claims().forget_owners(removed);
    }

    fn pin(&self, members: Vec<String>, round: u64, announces_all: bool) {
        self.cluster.claims().pin(members, round, announces_all);
    }

    fn unpin(&self) {
        self.cluster.claims().unpin();
    }

    fn is_outlived(&self) -> bool {
        self.cluster.is_outlived()
    }

    fn renew(&self) -> Boxed<'_, Vec<Outbound>> {
        self.cluster.claims().forget_sessions();
        Box::pin(self.cluster.renew())
    }
}
