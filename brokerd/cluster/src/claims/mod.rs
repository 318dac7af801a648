//! The registry of client ids: which node owns a session, and with which epoch. Implements `registry::ClusterRegistry`.
//! Never touches a session or a socket. There are no cluster-wide locks: the higher epoch wins.
//!
//! The registrar of an id is the live node with the highest rendezvous hash. It grants epochs from the hybrid logical
//! clock, above every known epoch of the id, and informs the previous owner. When the view changes, owners announce
//! their ids to the new registrars. Until all have done so, a registrar without a row asks every node before it reports
//! that there is no owner (cluster-traps 5).

mod announcer;
mod barriers;
mod batch;
mod claimant;
mod ended;
mod engine;
mod fetching;
pub(crate) mod last_withdrawals;
mod lookups;
mod moving;
mod outdated;
mod pinned;
mod registrar;
mod rows;
mod scan;
mod send_wills;
mod shared_barrier;
mod storm;
mod subscribers;
#[cfg(test)]
mod tests;
mod view;
pub(crate) mod will_handover;
mod wills;
mod windows;
pub(super) mod wire;

use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use brokerd_base::LogLimit;
use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::registry::{
    Boxed, Claim, Clock, ClusterRegistry, Deletion, Epoch, Fetch, Fetched, Grant, Holder, LastWill, LocalSessions,
    Loss, Owned, Recent, Refusal, RelayResult, Relayed, event_order, exclusive_filter,
};
use brokerd_base::router::PeerSet;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::claims::{self as pb, Done, Refused, reply, request};
use proto::peer::Call;
use proto::peer::{QueueAnswer, QueueRequest};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use self::announcer::ClaimEvent;
use self::engine::{Engine, OwnerInfo};
use self::view::View;
pub(super) use self::view::fnv1a;
use self::wire::owned_from_wire;
use super::AskError;

const MAX_BACKGROUND_TASKS: usize = 1_024;
/// Limit for concurrent claims that are broadcast because a live registrar was slow. More would delay further claims.
const MAX_BROADCASTS: usize = 8;
/// Limit for events of sessions and wills that wait to be reported to other nodes.
const MAX_EVENTS: usize = 65_536;
/// The backoff after an unanswered request. It starts short, because a new or lost link opens quickly, and a node is not
/// ready before its first announcements.
const RETRY_DELAYS: std::ops::RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(1);

pub trait Peers: Send + Sync {
    /// Sends a request, which [`Claims::handle`] answers on the other node. Gives up after `deadline`.
    fn request(&self, node: &str, call: Call, deadline: Duration) -> Boxed<'_, Result<Bytes, AskError>>;
    /// Whether the node has a link, and knows segments.
    fn has_segments(&self, _node: &str) -> bool {
        false
    }
    /// The time that is added to timeouts while this node is overloaded.
    fn strain(&self) -> Duration {
        Duration::ZERO
    }
    fn is_linked(&self, _node: &str) -> bool {
        true
    }
    /// The peers with a subscription to exactly this filter, including failed ones whose sessions await a new node. Also
    /// the peers whose routes are not known, because they are down only for this node or have just connected.
    fn possible_subscribers(&self, _filter: &str) -> Vec<String> {
        Vec::new()
    }
    /// Reports that many sessions are moving from or to this node.
    fn note_storm(&self) {}
    /// Whether a node has given no sign of life lately. Any other node is at most slow, and worth waiting for.
    fn is_silent(&self, _node: &str) -> bool {
        true
    }
    /// Whether a node has a link, or has lost it so recently that it is worth waiting for.
    fn may_answer(&self, node: &str) -> bool {
        self.is_linked(node)
    }
    /// Whether a node without a link may still run, and hold messages for this one.
    fn is_partitioned(&self) -> bool {
        false
    }
    /// Whether this node moves its sessions to others.
    fn is_draining(&self) -> bool {
        false
    }
    /// Whether a node's process has ended: its links are closed, and its address refuses connections.
    fn has_ended(&self, _node: &str) -> bool {
        false
    }
    fn is_down(&self, _node: &str) -> bool {
        true
    }
    /// Whether a node is down, and may return with its sessions.
    fn may_return(&self) -> bool {
        false
    }
    /// Completes when a node has acknowledged everything that is in its queue now.
    fn drained(&self, _: &str) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}

#[derive(Debug)]
pub struct ClaimSettings {
    pub node: String,
    pub claim_timeout: Duration,
    pub clock: Arc<Clock>,
    /// A block of counters that nothing else uses.
    pub counters: Arc<Counters>,
    pub max_wills_bytes: usize,
}

pub struct Claims {
    node: String,
    timeout: Duration,
    clock: Arc<Clock>,
    /// Every worker claims ids, but a block of counters is for one thread at a time.
    counters: Mutex<Arc<Counters>>,
    peers: Arc<dyn Peers>,
    owners: OnceLock<Arc<dyn LocalSessions>>,

    engine: Mutex<Engine>,
    windows: windows::RequestWindows,
    barriers: Mutex<barriers::Barriers>,
    /// `None` while no shared barrier runs.
    shared_barrier: Mutex<Option<shared_barrier::WaitingMoves>>,
    lagging_nodes: Mutex<shared_barrier::LaggingNodes>,
    move_requests: AtomicUsize,
    /// More `move_requests` are a storm.
    storm_requests: usize,
    /// A dropped sender means failure.
    gathered_drains: Mutex<Vec<oneshot::Sender<()>>>,
    /// Held by the one claim that polls for announcements. The other claims wait behind it.
    sync_poll_lock: tokio::sync::Mutex<()>,
    events: mpsc::Sender<ClaimEvent>,
    scans: mpsc::Sender<scan::ScanRequest>,
    /// Wills that this node has seen, to detect duplicates.
    seen_wills: Mutex<Recent<mqtt::MessageId, ()>>,
    /// The last connection of each client that had an event, and whether it has ended.
    seen_events: Mutex<Recent<u64, (Epoch, bool)>>,
    wills_changed: Arc<Notify>,
    is_sweep_due: AtomicBool,
    background: Arc<Semaphore>,
    broadcasts: Arc<Semaphore>,
    /// Limits log lines about a node with a wrong clock. Its requests are refused, and its answers ignored, at every
    /// CONNECT.
    refusal_log: LogLimit,
    ignored_log: LogLimit,
    withdrawal_log: LogLimit,
    last_withdrawals: last_withdrawals::LastWithdrawals,
    /// The runtime for this module's tasks, whichever thread starts them.
    runtime: Handle,
    this: Weak<Self>,
}

impl Claims {
    /// Starts without other nodes, until [`Claims::on_view`]. Call this on the runtime that will run the tasks.
    #[must_use]
    pub fn new(settings: ClaimSettings, peers: Arc<dyn Peers>) -> Arc<Self> {
        let ClaimSettings { node, claim_timeout, clock, counters, max_wills_bytes } = settings;
        let (events, told) = mpsc::channel(MAX_EVENTS);
        let (scans, orders) = mpsc::channel(PeerSet::CAPACITY);
        let claims = Arc::new_cyclic(|this| Self {
            engine: Mutex::new(Engine::new(node.clone(), clock.clone(), max_wills_bytes)),
            node,
            timeout: claim_timeout,
            clock,
            counters: Mutex::new(counters),
            peers,
            owners: OnceLock::new(),
            windows: <_>::default(),
            barriers: <_>::default(),
            shared_barrier: <_>::default(),
            lagging_nodes: <_>::default(),
            move_requests: <_>::default(),
            storm_requests: storm::threshold(),
            gathered_drains: <_>::default(),
            sync_poll_lock: <_>::default(),
            events,
            scans,
            seen_wills: Mutex::new(Recent::default()),
            seen_events: Mutex::new(Recent::default()),
            wills_changed: Arc::default(),
            is_sweep_due: AtomicBool::new(false),
            background: Arc::new(Semaphore::new(MAX_BACKGROUND_TASKS)),
            broadcasts: Arc::new(Semaphore::new(MAX_BROADCASTS)),
            refusal_log: LogLimit::default(),
            ignored_log: LogLimit::default(),
            withdrawal_log: LogLimit::default(),
            last_withdrawals: last_withdrawals::LastWithdrawals::default(),
            runtime: Handle::current(),
            this: this.clone(),
        });
        claims.runtime.spawn(brokerd_base::boxed(announcer::report_events(claims.this.clone(), told)));
        claims.runtime.spawn(brokerd_base::boxed(scan::run(claims.this.clone(), orders)));
        claims.runtime.spawn(brokerd_base::boxed(send_wills::run(claims.this.clone(), claims.wills_changed.clone())));
        claims
    }

    /// Connects the workers. Before this call the node owns and announces nothing. Later calls have no effect.
    pub fn serve(&self, owners: Arc<dyn LocalSessions>) {
        let _ = self.owners.set(owners);
    }

    /// Applies a new set of live nodes. It always includes this node, named or not.
    pub fn on_view(&self, live: Vec<String>) {
        self.windows.sweep();
        let changes = self.engine.lock().set_live(live);
        self.announce_changes(changes);
    }

    /// Announces all sessions again, because this node has loaded some without a claim.
    pub fn announce_all_again(&self) {
        let mut peers = self.others();
        peers.retain(|peer| self.engine.lock().reset_announced(peer));
        self.announce_changes((peers, Vec::new()));
    }

    fn announce_changes(&self, (unannounced, ended): (Vec<String>, Vec<Owned>)) {
        let Some(claims) = self.this.upgrade() else { return };
        for Owned { client_id, epoch, .. } in ended {
            self.release(&client_id, epoch);
        }
        self.wills_changed.notify_one();
        for peer in unannounced {
            claims.spawn_announcer(peer, Duration::ZERO);
        }
    }

    /// Records that a node was unreachable. It may have granted itself client ids meanwhile.
    pub(crate) fn record_silence_of(&self, node: &str) {
        self.engine.lock().record_silence(node);
    }

    /// A request of another node arrived after its deadline. If it was a claim, that node has decided alone.
    pub(crate) fn record_late_request(&self, request: proto::claims::Request) {
        if let Ok(request::What::Claim(claim)) = self.check_request(request) {
            self.engine.lock().record_late_claim(claim.client_id.into());
        }
    }

    /// Whether every live node has announced its ids for the current view.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        self.engine.lock().has_all_announcements()
    }

    /// The node that takes over a session when its owner fails.
    #[must_use]
    pub fn successor(&self, client_id: &str) -> String {
        self.engine.lock().view().registrar(client_id).to_owned()
    }

    /// Whether this node must start the session of a cluster-wide client. This is true on exactly one node, and only if
    /// no live node has the session.
    pub async fn must_begin(&self, client_id: &Arc<str>) -> bool {
        let is_its_registrar = || {
            let engine = self.engine.lock();
            engine.has_all_announcements() && engine.view().registrar(client_id) == self.node
        };
        if !is_its_registrar() {
            return false;
        }
        let (found, is_claiming) = self.find_owner(client_id.clone()).await;
        let is_elsewhere = found.owner != self.node && self.engine.lock().view().contains(&found.owner);
        !is_claiming && !is_elsewhere && is_its_registrar()
    }

    /// Records that this node has taken over its part of a failed node's sessions, and that every node has their
    /// routes.
    pub fn set_adopted(&self, node: &str) {
        let mut engine = self.engine.lock();
        if !engine.view().contains(node) {
            engine.adopted.insert(node.to_owned());
        }
    }

    /// The node runs again behind a partition, and may get new sessions.
    pub(crate) fn clear_adopted(&self, node: &str) {
        self.engine.lock().adopted.remove(node);
    }

    /// Whether [`Claims::set_adopted`] was called for a node since the live nodes last changed.
    #[must_use]
    pub fn has_adopted(&self, node: &str) -> bool {
        self.engine.lock().adopted.contains(node)
    }

    pub(super) fn local_sessions(&self) -> Option<Arc<dyn LocalSessions>> {
        self.owners.get().cloned()
    }

    #[must_use]
    pub fn rows(&self) -> usize {
        self.engine.lock().rows.len()
    }

    /// Answers a call of another node. `None` declines it.
    pub(crate) async fn answer(&self, from: &str, call: Call) -> Option<Bytes> {
        let claims = self.this.upgrade()?;
        match call {
            Call::Claims(request) => Some(claims.handle(from, request).await),
            Call::SessionBatch(batch) => {
                Box::pin(claims.on_batch(from, batch)).await.map(|it| it.encode_to_vec().into())
            }
            Call::Wills(request) => Box::pin(claims.on_executor_request(request)).await,
            Call::SharedBarrier(nodes) => Box::pin(claims.on_shared_barrier(nodes)).await,
            _ => None,
        }
    }

    async fn handle(self: &Arc<Self>, from: &str, request: proto::claims::Request) -> Bytes {
        let what = match self.check_request(request) {
            Ok(request::What::Entrust(entrust)) => {
                Box::pin(self.on_entrust(from, entrust)).await.map(|()| reply::What::Done(Done { held: 0 }))
            }
            Ok(what) => Ok(self.dispatch(from, what).await),
            Err(reason) => Err(reason),
        };
        let what = what.unwrap_or_else(|reason| {
            if let Some(count) = self.refusal_log.record() {
                tracing::warn!(count, node = from, reason, "refused a request about client ids");
            }
            reply::What::Refused(Refused { reason })
        });
        self.encode_reply(what)
    }

    /// Large answers are boxed, because each request of a move has a task of this size.
    async fn dispatch(self: &Arc<Self>, from: &str, what: request::What) -> reply::What {
        let done = reply::What::Done(Done { held: 0 });
        let _open = storm::is_part_of_move(&what).then(|| self.begin_move_request());
        match what {
            request::What::Claim(claim) => Box::pin(self.on_claim(from, claim)).await,
            request::What::Lookup(pb::Lookup { client_id }) if exclusive_filter(&client_id).is_some() => {
                Box::pin(self.find_subscriber(Arc::from(client_id))).await
            }
            request::What::Lookup(pb::Lookup { client_id }) => {
                let (OwnerInfo { owner, epoch, holder }, claiming) = self.find_owner(Arc::from(client_id)).await;
                reply::What::Found(pb::Found { owner, epoch: epoch.0, holder: holder.0, claiming })
            }
            request::What::Superseded(pb::Superseded { client_id, epoch, clean, awaited, alone }) => {
                let loss = Loss { epoch: Epoch(epoch), is_clean: clean, is_awaited: awaited, is_alone: alone };
                let client_id: Arc<str> = Arc::from(client_id);
                if alone && clean && self.is_pinned() {
                    self.engine.lock().ended.record_local_clean_start(&client_id, loss.epoch);
                }
                if alone && !self.is_pinned() {
                    self.engine.lock().taken_alone.note(client_id.clone(), ());
                }
                if alone {
                    self.record_self_grant(from, &client_id, loss.epoch);
                }
                let held = self.supersede_local(&client_id, loss).await;
                if alone && held < loss.epoch {
                    Box::pin(self.send_wills_before_connect(&client_id, loss, true)).await;
                }
                reply::What::Done(Done { held: held.0 })
            }
            request::What::Announce(pb::Announce { owned }) => {
                let owned = self.engine.lock().decode_owned(owned);
                self.add_local_rows(&owned).await;
                let (since, (stale, lost)) = {
                    let mut engine = self.engine.lock();
                    (engine.record_contact(from), engine.apply_announcement(from, owned))
                };
                for Owned { client_id, epoch, .. } in &stale {
                    let client = &**client_id;
                    tracing::debug!(client, node = from, epoch = epoch.0, "a node has an outdated session");
                }
                self.notify_all(lost).await;
                let stale = self.engine.lock().encode_owned(stale);
                reply::What::Announced(pb::Announced { stale, since })
            }
            request::What::AnnounceDone(announced) => self.on_announce_done(from, &announced),
            request::What::Release(pb::Release { owned }) => {
                let lost = self.engine.lock().release(from, &owned_from_wire(owned));
                self.notify_all(lost).await;
                done
            }
            request::What::Relay(relay) => Box::pin(self.on_relay(relay)).await,
            request::What::LetGo(pb::LetGo { client_id, epoch }) if self.is_pinned() => {
                self.on_delete(&Arc::from(client_id), Epoch(epoch)).await
            }
            request::What::LetGo(pb::LetGo { client_id, epoch }) => {
                // This outlives the request. If the new owner stops meanwhile, the copy here would repeat its last jobs.
                let claims = self.clone();
                let hand_over = async move { claims.on_hand_over(&Arc::from(client_id), Epoch(epoch)).await };
                let _ = self.runtime.spawn(brokerd_base::boxed(hand_over)).await; // it fails only if the node stops
                done
            }
            request::What::Fetch(fetch) => self.on_fetch(fetch).await,
            request::What::Take(take) => Box::pin(self.on_session_offer(from, take)).await,
            request::What::Outdated(pb::Outdated { client_id, epoch }) => {
                Box::pin(self.on_outdated(&Arc::from(client_id), Epoch(epoch))).await
            }
            request::What::Adopted(pb::Adopted { node }) => {
                reply::What::Done(Done { held: self.has_adopted(&node).into() })
            }
            request::What::Drain(pb::Drain { node }) => {
                reply::What::Done(Done { held: self.on_drain(&node).await.into() })
            }
            request::What::Entrust(_) => done, // unreachable: `handle` takes these
        }
    }

    async fn on_claim(self: &Arc<Self>, from: &str, claim: pb::Claim) -> reply::What {
        let view = self.engine.lock().view();
        let registrar = view.registrar(&claim.client_id);
        if registrar != self.node && (!claim.redirected || self.is_pinned()) {
            return reply::What::Redirect(pb::Redirect { registrar: registrar.to_owned() });
        }
        let patience = Duration::from_millis(u64::from(claim.patience_ms)).min(self.timeout());
        let claim = Claim {
            client_id: Arc::from(claim.client_id),
            clean_start: claim.clean_start,
            session_expiry: claim.session_expiry,
            holder: Holder(claim.holder),
            needs_registrar: true,
            is_orphan: claim.orphan,
            known: Epoch(claim.known),
        };
        match self.grant(from, &claim, patience).await {
            Ok(granted) => reply::What::Granted(granted),
            Err(Refusal::Held) => reply::What::Held(pb::Held {}),
            Err(Refusal::Silent) => reply::What::Refused(Refused { reason: "it arrived too late".to_owned() }),
        }
    }

    fn on_announce_done(self: &Arc<Self>, from: &str, announced: &pb::AnnounceDone) -> reply::What {
        let (is_needed, is_whole, is_complete) = {
            let mut engine = self.engine.lock();
            let is_whole = engine.record_announcement_done(from, announced.view, announced.to);
            engine.wills.on_announced(from, announced.instance);
            (announced.wanted && engine.on_resend_request(from), is_whole, engine.has_all_announcements())
        };
        self.wills_changed.notify_one();
        if is_needed {
            self.spawn_announcer(from.to_owned(), Duration::ZERO);
        }
        if !is_whole {
            return reply::What::Refused(Refused { reason: "it is incomplete".to_owned() });
        }
        if is_complete {
            self.spawn_sweep();
        }
        reply::What::Done(Done { held: 0 })
    }

    /// The latest owner of an id that this node knows from its own sessions and its rows. Also returns whether this
    /// node is claiming the id. An empty owner means that none is known.
    async fn find_owner(&self, client_id: Arc<str>) -> (OwnerInfo, bool) {
        // Keep this order: a claim that ends in between has become a session.
        let is_claiming = self.is_claiming(&client_id).await;
        let here = self.local_owner(&client_id).await;

        // A claim whose node did not get the session leaves its row behind.
        let is_true = |row: &OwnerInfo| row.owner != self.node || here.is_some();
        let row = self.engine.lock().owner_info(&client_id);
        let last_grant = row.as_ref().filter(|_| self.is_pinned()).map_or(Epoch(0), |row| row.epoch);
        let row = row.filter(is_true);
        let found = row.into_iter().chain(here).max_by_key(|found| found.epoch);
        let nothing = || OwnerInfo { owner: String::new(), epoch: last_grant, holder: Holder::default() };
        (found.unwrap_or_else(nothing), is_claiming)
    }

    async fn is_claiming(&self, client_id: &Arc<str>) -> bool {
        if self.engine.lock().is_claiming(client_id) {
            return true;
        }
        let Some(owners) = self.owners.get() else { return false };
        timeout(self.timeout(), owners.is_awaited(client_id)).await.unwrap_or(true)
    }

    async fn local_owner(&self, client_id: &Arc<str>) -> Option<OwnerInfo> {
        let owners = self.owners.get()?;
        let (epoch, holder) = timeout(self.timeout(), owners.owned_one(client_id)).await.ok()??;
        Some(OwnerInfo { owner: self.node.clone(), epoch, holder })
    }

    /// Adds rows for local sessions among the announced ids. Sessions loaded from the registrar's disk have no rows.
    async fn add_local_rows(&self, announced: &[Owned]) {
        let Some(owners) = self.owners.get() else { return };
        let mut unknown: Vec<_> = announced.iter().map(|one| one.client_id.clone()).collect();
        {
            let engine = self.engine.lock();
            unknown.retain(|client_id| engine.rows.get(client_id).is_none());
        }
        let local = timeout(self.timeout(), owners.owned_among(unknown)).await.unwrap_or_default();
        for Owned { client_id, epoch, holder } in local {
            let mut engine = self.engine.lock();
            if engine.rows.get(&client_id).is_none() {
                engine.record_local(&client_id, &OwnerInfo { owner: self.node.clone(), epoch, holder });
            }
        }
    }

    /// Another node has granted itself an id, because this registrar was silent.
    fn record_self_grant(self: &Arc<Self>, owner: &str, client_id: &Arc<str>, epoch: Epoch) {
        let mut engine = self.engine.lock();
        if engine.view().registrar(client_id) != self.node {
            return;
        }
        let owned = Owned { client_id: client_id.clone(), epoch, holder: Holder::default() };
        let (_, lost) = engine.apply_announcement(owner, vec![owned]);
        drop(engine);
        lost.into_iter().for_each(|lost| self.notify_later(lost));
    }

    async fn add_local_row(&self, client_id: &Arc<str>) {
        let is_known = self.engine.lock().owner_info(client_id).is_some();
        if !is_known && let Some(found) = self.local_owner(client_id).await {
            self.engine.lock().record_local(client_id, &found);
        }
    }

    /// The timeout of a request. It grows under load: a claim that times out is broadcast, which would add to the load.
    fn timeout(&self) -> Duration {
        self.timeout + self.peers.strain()
    }

    /// The nodes of a view to which this node has no link.
    fn unlinked_nodes(&self, view: &View) -> Vec<String> {
        view.names().filter(|name| *name != self.node && !self.peers.is_linked(name)).map(str::to_owned).collect()
    }

    /// Boxes work that needs its own handle. The result is the default if the `Claims` is being dropped.
    fn boxed_with_self<T, F>(&self, work: impl FnOnce(Arc<Self>) -> F) -> Boxed<'static, T>
    where
        T: Default + Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        match self.this.upgrade() {
            Some(claims) => Box::pin(work(claims)),
            None => Box::pin(std::future::ready(T::default())),
        }
    }

    fn increment_metric(&self, metric: Counter) {
        self.counters.lock().inc(metric);
    }
}

impl ClusterRegistry for Claims {
    fn claim(&self, claim: Claim) -> Boxed<'_, Result<Grant, Refusal>> {
        let Some(claims) = self.this.upgrade() else {
            return Box::pin(std::future::ready(self.grant_locally(&claim)));
        };
        Box::pin(claims.run_claim(claim))
    }

    fn release(&self, client_id: &Arc<str>, epoch: Epoch) {
        let (client_id, holder) = (client_id.clone(), Holder::default());
        if self.events.try_send(ClaimEvent::Released(Owned { client_id, epoch, holder })).is_err() {
            self.increment_metric(Counter::ClaimsLeft); // the row stays until the id is claimed again
        }
    }

    fn entrust(&self, will: LastWill) -> Boxed<'_, ()> {
        self.boxed_with_self(|claims| claims.replicate_wills(vec![will]))
    }

    fn is_alone(&self) -> bool {
        self.engine.lock().others().next().is_none()
    }

    fn will_waits(&self, will: LastWill) {
        let _ = self.events.try_send(ClaimEvent::WillDelayed(will)); // full: if this node dies, the delay counts from then
    }

    fn withdraw(&self, client_id: &Arc<str>, epoch: Epoch) {
        let (client_id, holder) = (client_id.clone(), Holder::default());
        if let Some(withdrawal) = self.last_withdrawals.filter(Owned { client_id, epoch, holder })
            && self.events.try_send(ClaimEvent::Withdrawn(vec![withdrawal])).is_err()
            && let Some(count) = self.withdrawal_log.record()
        {
            tracing::warn!(
                count,
                "too many withdrawn wills to report: if this node fails, other nodes may send some of them"
            );
        }
    }

    fn is_back(&self, client_id: &Arc<str>, since: Epoch) -> Boxed<'_, bool> {
        self.boxed_with_self(|claims| claims.has_connected_since(client_id.clone(), since))
    }

    fn is_outdated(&self, client_id: &Arc<str>, epoch: Epoch) -> Boxed<'_, Option<bool>> {
        self.boxed_with_self(|claims| claims.has_later_session(client_id.clone(), epoch))
    }

    fn is_first_copy(&self, id: mqtt::MessageId) -> bool {
        self.is_new_will(id)
    }

    fn has_seen(&self, id: mqtt::MessageId) -> bool {
        match event_order(id) {
            Some(event) => self.seen_events.lock().get(&id.origin) == Some(&event),
            None => self.seen_wills.lock().get(&id).is_some(),
        }
    }

    fn clean_since(&self, client_id: &str) -> Epoch {
        self.engine.lock().ended.last_confirmed_clean_start(client_id)
    }

    fn is_current(&self, id: mqtt::MessageId) -> bool {
        let Some((epoch, _)) = event_order(id) else { return true };
        let mut seen = self.seen_events.lock();
        let last = seen.get(&id.origin).map(|(last, _)| *last);
        if last < Some(epoch) {
            seen.note(id.origin, (epoch, false));
        } else if last > Some(epoch) {
            self.increment_metric(Counter::LateEvents);
        }
        last <= Some(epoch)
    }

    fn relay(&self, relayed: Relayed) -> Boxed<'_, bool> {
        let result = self.relay_with_result(relayed);
        Box::pin(async { result.await != RelayResult::NotHere })
    }

    fn relay_with_result(&self, relayed: Relayed) -> Boxed<'_, RelayResult> {
        let result = self.boxed_with_self(async |claims| Some(claims.relay_to_owner(relayed).await));
        Box::pin(async { result.await.unwrap_or(RelayResult::NotHere) })
    }

    fn collect(&self, previous: String, client_id: Arc<str>, epoch: Epoch) -> Boxed<'_, ()> {
        Box::pin(self.request_remaining_messages(previous, client_id, epoch))
    }

    fn barrier(&self, node: String) -> Boxed<'_, bool> {
        self.boxed_with_self(|claims| claims.await_barrier(node))
    }

    fn last_grant(&self, client_id: Arc<str>) -> Boxed<'_, Option<Epoch>> {
        let until = tokio::time::Instant::now() + self.timeout();
        Box::pin(async move { self.owner_of(&client_id, until).await.map(|(_, epoch)| epoch) })
    }

    fn ask_to_delete(&self, node: String, client_id: Arc<str>, epoch: Epoch) -> Boxed<'_, Option<Deletion>> {
        Box::pin(self.delete_session_on(node, client_id, epoch))
    }

    fn fetch(&self, from: String, fetch: Fetch) -> Boxed<'_, Option<Fetched>> {
        Box::pin(self.fetch_from(from, fetch))
    }

    fn batches(&self) -> Option<&dyn brokerd_base::registry::batch::Peers> {
        Some(self)
    }

    fn ask_about_queue(&self, node: String, request: QueueRequest, limit: Duration) -> Boxed<'_, Option<QueueAnswer>> {
        Box::pin(async move {
            prost::Message::decode(self.peers.request(&node, Call::Queue(request), limit).await.ok()?).ok()
        })
    }

    fn may_leave_segments(&self) -> bool {
        ClusterRegistry::others(self).iter().all(|node| self.peers.has_segments(node))
    }

    fn hears(&self, node: &str) -> bool {
        self.peers.is_linked(node)
    }

    fn others(&self) -> Vec<String> {
        self.engine.lock().others().map(str::to_owned).collect()
    }

    fn give(&self, owned: Owned, session_expiry: u32, to: String) -> Boxed<'_, bool> {
        Box::pin(self.hand_session_to(owned, session_expiry, to))
    }
}

impl Drop for Claims {
    fn drop(&mut self) {
        self.wills_changed.notify_one(); // ends the task that waits for it
    }
}
