//! The task that decides the state of each member. It reads gossip and the links, declares members down, forgets them
//! and dials them. It also decides when this node is ready, and informs gossip and the peers. Its rules are in
//! `members::liveness` and `members::ready`.

pub(super) mod alarms;
pub(super) mod known_addresses;
mod link_alarms;
mod pacing;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::ClusterMode;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::Boxed;
use brokerd_base::time::wall_millis;
use platform::watch;
use proto::peer::MemberRow;
use proto::peer::member_row::State as RowState;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::known_addresses::KnownPeers;
use self::pacing::{Pacer, Stability};
use super::MemberState;
use super::claims::Claims;
use super::discovery::SearchStatus;
use super::gossip::{Gossip, Members, PublishedState, RouteHead};
use crate::members::core::{Core, Refusal};
use crate::members::liveness::{GossipStatus, PeerStatus};
use crate::members::peer::Peer;
use crate::members::ready;
use crate::members::ready::PeerSummary;
use crate::peering::dial;

/// How long to list a member that has left.
const LEFT_MEMBER_TTL: Duration = Duration::from_secs(10);
/// How long to report a node that was refused for its name. A node that restarts repeatedly returns within this time.
const NAME_CONFLICT_TTL: Duration = Duration::from_secs(60);

pub(super) trait GossipPublisher: Send + Sync {
    fn publish_state(&self, state: PublishedState) -> Boxed<'_, ()>;
    fn publish_route_head(&self, head: RouteHead) -> Boxed<'_, ()>;
}

pub(super) trait Registry: Send + Sync {
    fn on_view(&self, live: Vec<String>);
    fn is_in_sync(&self) -> bool;
}

impl Registry for Claims {
    fn on_view(&self, live: Vec<String>) {
        Self::on_view(self, live);
    }
    fn is_in_sync(&self) -> bool {
        Self::is_in_sync(self)
    }
}

impl GossipPublisher for Gossip {
    fn publish_state(&self, state: PublishedState) -> Boxed<'_, ()> {
        Box::pin(self.set_state(state))
    }
    fn publish_route_head(&self, head: RouteHead) -> Boxed<'_, ()> {
        Box::pin(self.set_head(head))
    }
}

pub(super) struct Monitor {
    pub(super) core: Arc<Core>,
    pub(super) members: watch::Receiver<Members>,
    pub(super) publisher: Arc<dyn GossipPublisher>,
    pub(super) registry: Arc<dyn Registry>,
    /// Becomes true once, when this node may serve.
    pub(super) ready_tx: watch::Sender<bool>,
    /// Receives the reason if this node must stop.
    pub(super) failed_tx: watch::Sender<Option<String>>,
    pub(super) checked_tx: watch::Sender<u64>,
    /// Whether there may be other nodes to wait for.
    pub(super) has_seeds: bool,
    /// Whether this node remembers no other node.
    pub(super) is_new: bool,
    /// Explains why discovery has found no peer.
    pub(super) search_status: SearchStatus,
    pub(super) started_at: Instant,
    /// Whether this node has been in sync with all members. From then on, problems are reported for the peer concerned.
    pub(super) was_synced: bool,
    /// Whether a cluster has accepted this node, or no other node refused it. Later refusals do not keep clients out.
    pub(super) is_admitted: bool,
    pub(super) was_refused: bool,
    pub(super) known_peers: KnownPeers,
}

impl Monitor {
    /// Runs until it is dropped, which also closes the links that this node dialed.
    pub(super) async fn run(mut self) {
        let mut dialers = JoinSet::new();
        let mut pace = Pacer::new(Instant::now(), self.core.parts.settings.down_after);
        let (mut published, mut view) = (None, Vec::new());
        self.members.mark_changed();
        loop {
            if self.members.has_changed().unwrap_or(false) {
                let members = self.members.borrow_and_update().clone();
                self.apply_gossip(&members, Instant::now());
            }
            let now = Instant::now();
            self.update_members(now, pace.may_declare_down(now));
            let live = self.live_nodes();
            if view != live {
                view.clone_from(&live);
                self.registry.on_view(live);
            }
            self.known_peers.refresh(&self.core.all_peers());
            if std::mem::take(&mut self.core.removals.lock().has_news) && self.core.all_peers().is_empty() {
                self.known_peers.clear();
            }
            self.core.update_roster();
            self.check_ready(Instant::now());
            self.core.report_alarms(Instant::now());
            self.core.release_retired(now);
            pace.set_grace(self.core.request_grace());
            self.publish_member_list(&mut pace);
            for peer in self.core.all_peers() {
                if !peer.removed.is_cancelled() && peer.has_address() && !peer.is_dialed.swap(true, Ordering::AcqRel) {
                    dialers.spawn(brokerd_base::boxed(dial::run(self.core.clone(), peer)));
                }
            }
            let (head, own) = (self.core.routes.head(), self.core.local.lock().clone());
            if published != Some(own.state) {
                published = Some(own.state);
                self.publisher.publish_state(own.state).await;
            }
            let head = RouteHead { generation: own.generation, version: head.version, hash: head.hash };
            self.publisher.publish_route_head(head).await;
            self.checked_tx.send_modify(|looks| *looks += 1);
            let now = Instant::now();
            let calm = self.stability(now);
            for _ in 0..calm.pauses_until_next_check(self.core.hot.up_peers().len()) {
                let pause = pace.pause(calm == Stability::Settled, Instant::now());
                self.core.tick(pause);
                tokio::select! {
                    biased;
                    () = tokio::time::sleep(pause) => if !pace.is_late(Instant::now()) { continue },
                    () = self.core.changed.notified() => {}
                    // If gossip has ended, its owner reports that.
                    Ok(()) = self.members.changed() => self.members.mark_changed(),
                    Some(_) = dialers.join_next() => {}
                }
                break;
            }
            let early = pace.debounce().saturating_sub(now.elapsed());
            if !early.is_zero() {
                self.core.tick(early); // this wait is not a stall
                tokio::time::sleep(early).await;
            }
        }
    }

    fn apply_gossip(&self, members: &Members, now: Instant) {
        for member in members.values().filter(|member| member.name != self.core.parts.identity.node) {
            self.core.on_gossip(member, now);
        }
        for peer in self.core.all_peers() {
            let mut status = peer.status.lock();
            let is_forgotten = status.gossip != GossipStatus::Unseen && !members.contains_key(&*peer.name);
            if is_forgotten {
                status.gossip = GossipStatus::Dead;
            }
        }
    }

    fn stability(&self, now: Instant) -> Stability {
        let is_serving = {
            let own = self.core.local.lock();
            own.state == PublishedState::Ready && own.error.is_empty()
        };
        let grace = self.core.parts.settings.route_grace;
        let of_peer = |peer: &Arc<Peer>| {
            let status = peer.status.lock();
            match status.down_since {
                Some(since) if now.saturating_duration_since(since) > grace => Stability::Settled,
                Some(_) => Stability::Waiting,
                None if status.unlinked_since.is_some() => Stability::Deciding,
                None if status.state(&peer.name) == MemberState::Up => Stability::Settled,
                None => Stability::Waiting,
            }
        };
        let own = if is_serving { Stability::Settled } else { Stability::Waiting };
        self.core.all_peers().iter().map(of_peer).fold(own, Stability::min)
    }

    /// Updates the state of each member. Without `may_judge`, no member is declared down for its silence.
    fn update_members(&self, now: Instant, may_judge: bool) {
        for peer in self.core.all_peers() {
            self.update_member(&peer, now, may_judge);
            let mut status = peer.status.lock();
            let state = status.state(&peer.name);
            if state != status.reported.0 || status.reported.1 == 0 {
                tracing::info!(peer = %peer.name, ?state, "the state of a member has changed");
                status.reported = (state, wall_millis());
            }
        }
    }

    fn update_member(&self, peer: &Arc<Peer>, now: Instant, may_judge: bool) {
        let (core, settings) = (&self.core, &self.core.parts.settings);
        let status = {
            let mut status = peer.status.lock();
            status.name_conflict.take_if(|(_, refused)| now.saturating_duration_since(*refused) > NAME_CONFLICT_TTL);
            status.clone()
        };
        if status.is_leaving(&peer.name) {
            return self.update_leaving_member(peer, &status, now);
        }
        if let Some(down_since) = status.down_since {
            return self.update_down_member(peer, &status, now.saturating_duration_since(down_since));
        }
        let has_stopped = status.has_stopped(&peer.name);
        let is_excused = |since| !status.has_ended() && now.saturating_duration_since(since) < core.grace();
        let may_judge = may_judge && !status.unlinked_since.is_some_and(is_excused);
        let down_after = settings.down_after + if status.was_synced { Duration::ZERO } else { core.grace() };
        if has_stopped || (may_judge && status.is_lost(now, settings.peer_timeout, down_after)) {
            self.declare_down(peer, &status, now);
        }
    }

    fn update_leaving_member(&self, peer: &Arc<Peer>, status: &PeerStatus, now: Instant) {
        let core = &self.core;
        if core.is_member(peer) {
            return core.retire(peer);
        }
        if !peer.removed.is_cancelled() {
            peer.removed.cancel();
            core.drop_peer(peer);
            core.clear_routes(peer);
            peer.fence.close_older_generations(u64::MAX);
            peer.status.lock().unlinked_since = Some(now);
        }
        let is_over = status.unlinked_since.is_some_and(|since| now.duration_since(since) > LEFT_MEMBER_TTL);
        if is_over {
            core.forget(peer);
            core.refuse_orphans(&peer.name); // it still runs, so no node takes over its sessions
        }
    }

    fn declare_down(&self, peer: &Arc<Peer>, status: &PeerStatus, now: Instant) {
        let core = &self.core;
        let has_stopped = status.has_stopped(&peer.name);
        tracing::warn!(peer = %peer.name, has_stopped, "a member is down");
        core.parts.counters.add(Counter::PeerDown, 1);
        peer.status.lock().down_since = Some(now);
        let was_up = core.hot.up_peers().contains(peer.slot);
        let await_failover = || {
            core.hot.set_failing_over(peer.slot, true);
            core.end_lease(peer);
        };
        match core.parts.mode {
            ClusterMode::Database if was_up => {
                core.partition_log.start(now); // flooding ends here
                await_failover();
            }
            ClusterMode::Database => core.drop_peer(peer),
            // Both modes follow a view while they have one.
            ClusterMode::Replicas | ClusterMode::Unreplicated => {
                if was_up && core.is_member(peer) {
                    await_failover();
                } else if is_expected_back(core, peer, status, has_stopped) {
                    core.start_offline_queue(peer);
                } else {
                    core.drop_peer(peer);
                }
            }
        }
        if has_stopped {
            core.clear_route_acks(peer); // a stopped node publishes nothing that could miss a route
        }
    }

    fn update_down_member(&self, peer: &Arc<Peer>, status: &PeerStatus, downtime: Duration) {
        let (core, settings) = (&self.core, &self.core.parts.settings);
        // Gossip brings a member back that an operator has removed just after its end.
        let is_only_rumour =
            !status.is_authenticated && status.gossip == GossipStatus::Dead && !core.hot.up_peers().contains(peer.slot);
        if is_only_rumour && !core.is_replicated() && core.is_gone(&peer.name) {
            return core.forget(peer);
        }
        let is_away = core.hot.peers_expected_back().contains(peer.slot);
        let keeps_sessions = core.parts.mode.has_database() && core.hot.failing_over_peers().contains(peer.slot);
        let grace = if is_away {
            settings.offline_time.max(settings.route_grace)
        } else if keeps_sessions || peer.has_address() {
            settings.route_grace
        } else {
            LEFT_MEMBER_TTL
        };
        if core.is_member(peer) || downtime < grace {
            return;
        }
        if keeps_sessions && downtime < settings.offline_time {
            // Without its routes, this node would acknowledge the messages for its sessions, and lose them.
            return core.refuse_held_messages(peer);
        }
        core.remove_from_roster(peer);
        if core.hot.failing_over_peers().contains(peer.slot) || is_away {
            core.drop_peer(peer);
            core.refuse_orphans(&peer.name);
        }
        if peer.remote.lock().len() > 0 {
            core.clear_routes(peer);
        }
        let is_known = self.members.borrow().contains_key(&*peer.name);
        if !is_known && !core.is_offline(&peer.name) {
            core.forget(peer);
        }
    }

    /// Decides whether this node is ready. Without seeds, it is ready at once. Otherwise it waits until no listed or
    /// remembered member is missing, or until `cluster.join_timeout`, with an alarm. It is never ready while a member
    /// has a link to another node with its name. A starting node then gives up. A node that has served before continues
    /// while it has any link.
    fn check_ready(&mut self, now: Instant) {
        if self.core.local.lock().state == PublishedState::Leaving {
            return;
        }
        let shut_out = self.join_refusal(now);
        let missing = if self.was_synced { None } else { self.core.unsynced_members(now) };
        let is_routed = missing.as_ref().is_some_and(BTreeSet::is_empty) && !self.core.awaits_members();
        self.was_synced |= is_routed && self.registry.is_in_sync() && self.core.is_retained_synced();
        let settings = &self.core.parts.settings;
        let is_starting = !*self.ready_tx.borrow();
        let patience = settings.join_timeout + if is_starting { self.core.request_grace() } else { Duration::ZERO };
        let is_late = now.saturating_duration_since(self.started_at) >= patience;
        let has_links = self.core.all_peers().iter().any(|peer| peer.is_linked());
        let disowned = self.name_refusal();
        let is_disowned = disowned.is_some();
        let failure = if self.is_new && is_starting && !has_links { self.search_failure() } else { None };
        let trouble = match disowned {
            Some(why) => why,
            None if is_late && let Some(why) = &failure => why.clone(),
            None if self.was_synced || !self.has_seeds || !is_late => String::new(),
            None => match self.core.refused_by() {
                Some(Refusal(_, why)) => format!("{why}: this node is alone and keeps trying to join"),
                None => unsynced_reason(missing, &self.search_status),
            },
        };
        let mut own = self.core.local.lock();
        own.join_refusal = shut_out;
        if own.error != trouble {
            if !trouble.is_empty() {
                tracing::warn!("{trouble}");
            }
            own.error = trouble;
        }
        if is_disowned {
            if own.state == PublishedState::Ready && !has_links {
                (own.state, own.since) = (PublishedState::Joining, wall_millis());
            }
            // A node that has just moved is refused until its old links time out.
            let is_hopeless = is_late && now.saturating_duration_since(self.started_at) >= settings.peer_timeout * 2;
            if is_hopeless && is_starting {
                self.failed_tx.send_replace(Some(own.error.clone()));
            }
        } else if own.state == PublishedState::Joining
            && (self.was_synced || is_late && failure.is_none() || !self.has_seeds)
        {
            own.state = PublishedState::Ready;
            own.since = wall_millis();
            drop(own);
            self.core.mark_awaited_down(now);
            self.ready_tx.send_replace(true);
        }
    }

    /// Why a new node must not begin a cluster: another one may have the sessions of the clients that would connect here.
    fn search_failure(&self) -> Option<String> {
        let of_discovery = self.search_status.failure().map(|why| {
            format!(
                "discovery fails ({why}), so this new node waits: repair that, or set `cluster.discovery = static` to \
                 start a cluster without it"
            )
        });
        of_discovery.or_else(|| self.core.seed_failure().filter(|_| self.has_seeds))
    }

    /// Why the cluster that this node should join refuses it. Refusals do not count once this node has been admitted.
    /// Otherwise a newcomer with another secret could stop the existing nodes from serving.
    fn join_refusal(&mut self, now: Instant) -> Option<String> {
        if self.is_admitted || !self.has_seeds {
            return None;
        }
        let (mut may_live, mut why) = (false, self.core.refused_by().map(|Refusal(_, why)| why));
        for peer in self.core.all_peers() {
            let status = peer.status.lock();
            let Some(gone_since) = status.unlinked_since else {
                self.is_admitted = true;
                return None;
            };
            if status.is_leaving(&peer.name) || status.has_stopped(&peer.name) || !status.may_be_alive() {
                continue;
            }
            may_live = true;
            let is_late = now.saturating_duration_since(gone_since) >= self.core.parts.settings.peer_timeout;
            if is_late && why.is_none() {
                why = Some(format!("`{}` is alive, but this node has no link to it: {}", peer.name, status.error));
            }
        }
        let is_serving = self.core.local.lock().state == PublishedState::Ready;
        let has_asked = self.core.seed_response.lock().is_some();
        self.is_admitted = is_serving && has_asked && !may_live && why.is_none() && !self.was_refused;
        self.was_refused |= why.is_some();
        why
    }

    /// The reason why a peer refuses this node because another node has its name.
    fn name_refusal(&self) -> Option<String> {
        let by = |peer: &Arc<Peer>| {
            let status = peer.status.lock();
            let why = status.name_refusal.as_ref()?;
            Some(format!("`{}` refuses this node: {why}", peer.name))
        };
        self.core.all_peers().iter().find_map(by)
    }

    /// The nodes that share the client ids: this one and those that are up.
    fn live_nodes(&self) -> Vec<String> {
        let (up, held) = (self.core.hot.up_peers(), self.core.hot.failing_over_peers());
        let up = held.iter().fold(up, brokerd_base::router::PeerSet::without);
        let peers = self.core.all_peers();
        let names = peers.iter().filter(|peer| up.contains(peer.slot)).map(|peer| peer.name.to_string());
        std::iter::once(self.core.parts.identity.node.clone()).chain(names).collect()
    }

    fn publish_member_list(&self, pace: &mut Pacer) {
        let own = self.core.local.lock().clone();
        let mut rows = vec![MemberRow {
            node: self.core.parts.identity.node.clone(),
            generation: own.generation,
            state: match own.state {
                _ if own.has_stopped => RowState::Stopped,
                PublishedState::Joining => RowState::Joining,
                PublishedState::Ready => RowState::Up,
                PublishedState::Leaving => RowState::Leaving,
            }
            .into(),
            address: own.address.to_string(),
            misses_member: self.core.awaits_members(),
            is_draining: own.is_draining,
            is_empty: own.is_empty,
            replicates: self.core.parts.mode.has_replicas(),
        }];
        for peer in self.core.all_peers() {
            let is_counted = peer.has_sessions();
            let status = peer.status.lock();
            // List only members that have authenticated. A node known only from gossip may no longer exist.
            let state = match status.state(&peer.name) {
                MemberState::Joining if status.is_authenticated => RowState::Joining,
                MemberState::Up => RowState::Up,
                MemberState::Joining | MemberState::Leaving | MemberState::Down => {
                    rows[0].misses_member |= is_counted;
                    continue;
                }
            };
            rows.push(MemberRow {
                node: peer.name.to_string(),
                generation: status.generation,
                state: state.into(),
                address: status.address.to_string(),
                ..MemberRow::default()
            });
        }
        self.core.list_tx.send_if_modified(|list| {
            let is_new = **list != rows && (list.first() != rows.first() || pace.may_send_list(Instant::now()));
            if is_new {
                *list = Arc::new(rows);
            }
            is_new
        });
    }
}

impl Core {
    /// The members that this node is not in sync with. `None` if it knows no other member.
    pub(super) fn unsynced_members(&self, now: Instant) -> Option<BTreeSet<String>> {
        let mut peers = Vec::new();
        for peer in self.all_peers() {
            let status = peer.status.lock();
            let counts = !matches!(status.state(&peer.name), MemberState::Down | MemberState::Leaving);
            if counts {
                let in_sync = status.unlinked_since.is_none() && self.hot.is_in_sync(peer.slot, now);
                peers.push(PeerSummary { name: peer.name.clone(), in_sync, list: status.list.clone() });
            }
        }
        ready::missing_members((&self.parts.identity.node, self.generation()), &peers)
    }

    pub(super) fn is_retained_synced(&self) -> bool {
        let up = self.hot.up_peers();
        let peers = self.all_peers();
        peers.iter().all(|peer| !up.contains(peer.slot) || peer.is_retained_synced.load(Ordering::Acquire))
    }
}

/// Whether a peer may return with its sessions. Sessions in memory end with its process.
fn is_expected_back(core: &Core, peer: &Peer, status: &PeerStatus, has_stopped: bool) -> bool {
    // A firewall refuses connections too, but does not close them gracefully.
    let has_ended = has_stopped || status.refused_since.is_some() && peer.has_hung_up.load(Ordering::Relaxed);
    !core.is_replicated() && (!has_ended || core.sessions_survive.load(Ordering::Relaxed))
}

/// Why this node serves without being in sync with all members.
fn unsynced_reason(missing: Option<BTreeSet<String>>, outlook: &SearchStatus) -> String {
    match missing {
        None => outlook.alarm().unwrap_or_default(),
        Some(names) if names.is_empty() => {
            "this node serves, but not all members have announced their client ids and retained messages yet".to_owned()
        }
        Some(names) => {
            let names: Vec<String> = names.into_iter().collect();
            format!("this node serves, but it is not in sync with `{}`", names.join("`, `"))
        }
    }
}
