//! The task that decides the state of each member. It reads gossip and the links, declares members down, forgets them
//! and dials them. It also decides when this node is ready, and informs gossip and the peers. Its rules are in
//! `members::liveness` and `members::ready`.

mod absent;
pub(super) mod alarms;
pub(super) mod known_addresses;
mod pace;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::Boxed;
use brokerd_base::time::wall_millis;
use platform::watch;
use proto::peer::MemberRow;
use proto::peer::member_row::State as Told;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::known_addresses::KnownPeers;
use self::pace::{Calm, Pace};
use super::MemberState;
use super::claims::Claims;
use super::discovery::Outlook;
use super::gossip::{Gossip, Members, PublishedState, RouteHead};
use crate::members::core::{Core, Refusal};
use crate::members::liveness::{PeerStatus, Sight};
use crate::members::peer::Peer;
use crate::members::ready;
use crate::members::ready::PeerSight;
use crate::peering::dial;

/// How long to list a member that has left.
const FAREWELL: Duration = Duration::from_secs(10);
/// How long to report a node that was refused for its name. A node that restarts repeatedly returns within this time.
const NAMESAKE: Duration = Duration::from_secs(60);

pub(super) trait GossipPublisher: Send + Sync {
    fn state(&self, state: PublishedState) -> Boxed<'_, ()>;
    fn head(&self, head: RouteHead) -> Boxed<'_, ()>;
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
    fn state(&self, state: PublishedState) -> Boxed<'_, ()> {
        Box::pin(self.set_state(state))
    }
    fn head(&self, head: RouteHead) -> Boxed<'_, ()> {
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
    pub(super) looked_tx: watch::Sender<u64>,
    /// Whether there may be other nodes to wait for.
    pub(super) has_seeds: bool,
    /// Explains why discovery has found no peer.
    pub(super) outlook: Outlook,
    pub(super) began: Instant,
    /// Whether this node has been in sync with all members. From then on, problems are reported for the peer concerned.
    pub(super) was_complete: bool,
    /// Whether a cluster has accepted this node, or no other node refused it. Later refusals do not keep clients out.
    pub(super) is_let_in: bool,
    pub(super) was_shut_out: bool,
    pub(super) known_peers: KnownPeers,
}

impl Monitor {
    /// Runs until it is dropped, which also closes the links that this node dialed.
    pub(super) async fn run(mut self) {
        let mut dialers = JoinSet::new();
        let mut pace = Pace::new(Instant::now(), self.core.parts.settings.down_after);
        let (mut published, mut view) = (None, Vec::new());
        self.members.mark_changed();
        loop {
            if self.members.has_changed().unwrap_or(false) {
                let members = self.members.borrow_and_update().clone();
                self.apply_gossip(&members, Instant::now());
            }
            let now = Instant::now();
            self.judge(now, pace.may_judge(now));
            let live = self.live();
            if view != live {
                view.clone_from(&live);
                self.registry.on_view(live);
            }
            self.known_peers.look(&self.core.all_peers());
            self.core.review_roster();
            self.check_ready(Instant::now());
            self.core.report_alarms(Instant::now());
            self.core.release_retired(now);
            pace.set_strain(self.core.strain());
            self.tell(&mut pace);
            for peer in self.core.all_peers() {
                if !peer.gone.is_cancelled() && !peer.is_dialed.swap(true, Ordering::AcqRel) {
                    dialers.spawn(brokerd_base::boxed(dial::keep(self.core.clone(), peer)));
                }
            }
            let (head, own) = (self.core.routes.head(), self.core.own.lock().clone());
            if published != Some(own.state) {
                published = Some(own.state);
                self.publisher.state(own.state).await;
            }
            let head = RouteHead { generation: own.generation, version: head.version, hash: head.hash };
            self.publisher.head(head).await;
            self.looked_tx.send_modify(|looks| *looks += 1);
            let now = Instant::now();
            let calm = self.calm(now);
            for _ in 0..calm.pauses(self.core.hot.up().len()) {
                let pause = pace.pause(calm == Calm::Settled, Instant::now());
                self.core.runs(pause);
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
            let early = pace.gap().saturating_sub(now.elapsed());
            if !early.is_zero() {
                self.core.runs(early); // this wait is not a stall
                tokio::time::sleep(early).await;
            }
        }
    }

    fn apply_gossip(&self, members: &Members, now: Instant) {
        for member in members.values().filter(|member| member.name != self.core.parts.identity.node) {
            self.core.sighted(member, now);
        }
        for peer in self.core.all_peers() {
            let mut status = peer.status.lock();
            let is_forgotten = status.sight != Sight::Unseen && !members.contains_key(&*peer.name);
            if is_forgotten {
                status.sight = Sight::Dead;
            }
        }
    }

    fn calm(&self, now: Instant) -> Calm {
        let is_serving = {
            let own = self.core.own.lock();
            own.state == PublishedState::Ready && own.trouble.is_empty()
        };
        let grace = self.core.parts.settings.route_grace;
        let of_peer = |peer: &Arc<Peer>| {
            let status = peer.status.lock();
            match status.down_since {
                Some(since) if now.saturating_duration_since(since) > grace => Calm::Settled,
                Some(_) => Calm::Waiting,
                None if status.gone_since.is_some() => Calm::Deciding,
                None if status.state(&peer.name) == MemberState::Up => Calm::Settled,
                None => Calm::Waiting,
            }
        };
        let own = if is_serving { Calm::Settled } else { Calm::Waiting };
        self.core.all_peers().iter().map(of_peer).fold(own, Calm::min)
    }

    /// Updates the state of each member. Without `may_judge`, no member is declared down for its silence.
    fn judge(&self, now: Instant, may_judge: bool) {
        for peer in self.core.all_peers() {
            self.judge_one(&peer, now, may_judge);
            let mut status = peer.status.lock();
            let state = status.state(&peer.name);
            if state != status.reported.0 || status.reported.1 == 0 {
                tracing::info!(peer = %peer.name, ?state, "the state of a member has changed");
                status.reported = (state, wall_millis());
            }
        }
    }

    fn judge_one(&self, peer: &Arc<Peer>, now: Instant, may_judge: bool) {
        let (core, settings) = (&self.core, &self.core.parts.settings);
        let status = {
            let mut status = peer.status.lock();
            status.namesake.take_if(|(_, refused)| now.saturating_duration_since(*refused) > NAMESAKE);
            status.clone()
        };
        let is_member = core.is_member(peer);
        if status.is_leaving(&peer.name) {
            if is_member {
                return core.retire(peer);
            }
            if !peer.gone.is_cancelled() {
                peer.gone.cancel();
                core.drop_peer(peer);
                core.clear_rows(peer);
                peer.fence.close_before(u64::MAX);
                peer.status.lock().gone_since = Some(now);
            }
            let is_over = status.gone_since.is_some_and(|since| now.duration_since(since) > FAREWELL);
            if is_over {
                core.forget(peer);
            }
            return;
        }
        let Some(down_since) = status.down_since else {
            let has_stopped = status.has_stopped(&peer.name);
            let is_excused = |since| !status.has_ended() && now.saturating_duration_since(since) < core.grace();
            let may_judge = may_judge && !status.gone_since.is_some_and(is_excused);
            let down_after = settings.down_after + if status.was_synced { Duration::ZERO } else { core.grace() };
            if has_stopped || (may_judge && status.is_lost(now, settings.peer_timeout, down_after)) {
                tracing::warn!(peer = %peer.name, has_stopped, "a member is down");
                core.parts.tally.add(Metric::PeerDown, 1);
                peer.status.lock().down_since = Some(now);
                if (core.parts.sessions_move || is_member) && core.hot.up().contains(peer.slot) {
                    core.hot.set_held(peer.slot, true);
                    core.end_lease(peer);
                } else if is_expected_back(core, peer, &status, has_stopped) {
                    core.part(peer);
                } else {
                    core.drop_peer(peer);
                }
                if has_stopped {
                    core.forget_answers(peer); // a stopped node publishes nothing that could miss a route
                }
            }
            return;
        };
        let is_away = core.hot.away().contains(peer.slot);
        let grace = if is_away { settings.away_time.max(settings.route_grace) } else { settings.route_grace };
        if is_member || now.saturating_duration_since(down_since) < grace {
            return;
        }
        peer.release();
        if core.hot.held().contains(peer.slot) || is_away {
            core.drop_peer(peer);
            core.give_up(&peer.name);
        }
        if peer.remote.lock().len() > 0 {
            core.clear_rows(peer);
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
        if self.core.own.lock().state == PublishedState::Leaving {
            return;
        }
        let shut_out = self.shut_out(now);
        let missing = if self.was_complete { None } else { self.core.missing(now) };
        let is_routed = missing.as_ref().is_some_and(BTreeSet::is_empty) && !self.core.awaits_members();
        self.was_complete |= is_routed && self.registry.is_in_sync() && self.core.has_compared();
        let settings = &self.core.parts.settings;
        let is_starting = !*self.ready_tx.borrow();
        let patience = settings.join_timeout + if is_starting { self.core.strain() } else { Duration::ZERO };
        let is_late = now.saturating_duration_since(self.began) >= patience;
        let has_links = self.core.all_peers().iter().any(|peer| peer.status.lock().gone_since.is_none());
        let disowned = self.disowned();
        let is_disowned = disowned.is_some();
        let trouble = match disowned {
            Some(why) => why,
            None if self.was_complete || !self.has_seeds || !is_late => String::new(),
            None => match self.core.refused_by() {
                Some(Refusal(_, why)) => format!("{why}: this node is alone and keeps trying to join"),
                None => alarm(missing, &self.outlook),
            },
        };
        let mut own = self.core.own.lock();
        own.shut_out = shut_out;
        if own.trouble != trouble {
            if !trouble.is_empty() {
                tracing::warn!("{trouble}");
            }
            own.trouble = trouble;
        }
        if is_disowned {
            if own.state == PublishedState::Ready && !has_links {
                (own.state, own.since) = (PublishedState::Joining, wall_millis());
            }
            // A node that has just moved is refused until its old links time out.
            let is_hopeless = is_late && now.saturating_duration_since(self.began) >= settings.peer_timeout * 2;
            if is_hopeless && is_starting {
                self.failed_tx.send_replace(Some(own.trouble.clone()));
            }
        } else if own.state == PublishedState::Joining && (self.was_complete || is_late || !self.has_seeds) {
            own.state = PublishedState::Ready;
            own.since = wall_millis();
            drop(own);
            self.core.stop_awaiting(now);
            self.ready_tx.send_replace(true);
        }
    }

    /// Why the cluster that this node should join refuses it. Refusals do not count once this node has been admitted.
    /// Otherwise a newcomer with another secret could stop the existing nodes from serving.
    fn shut_out(&mut self, now: Instant) -> Option<String> {
        if self.is_let_in || !self.has_seeds {
            return None;
        }
        let (mut may_live, mut why) = (false, self.core.refused_by().map(|Refusal(_, why)| why));
        for peer in self.core.all_peers() {
            let status = peer.status.lock();
            let Some(gone_since) = status.gone_since else {
                self.is_let_in = true;
                return None;
            };
            if status.is_leaving(&peer.name) || status.has_stopped(&peer.name) || !status.may_live() {
                continue;
            }
            may_live = true;
            let is_late = now.saturating_duration_since(gone_since) >= self.core.parts.settings.peer_timeout;
            if is_late && why.is_none() {
                why = Some(format!("`{}` is alive, but this node has no link to it: {}", peer.name, status.trouble));
            }
        }
        let is_serving = self.core.own.lock().state == PublishedState::Ready;
        let has_asked = self.core.seeds_said.lock().is_some();
        self.is_let_in = is_serving && has_asked && !may_live && why.is_none() && !self.was_shut_out;
        self.was_shut_out |= why.is_some();
        why
    }

    /// The reason why a peer refuses this node because another node has its name.
    fn disowned(&self) -> Option<String> {
        let by = |peer: &Arc<Peer>| {
            let status = peer.status.lock();
            let why = status.disowns.as_ref()?;
            Some(format!("`{}` refuses this node: {why}", peer.name))
        };
        self.core.all_peers().iter().find_map(by)
    }

    /// The nodes that share the client ids: this one and those that are up.
    fn live(&self) -> Vec<String> {
        let (up, held) = (self.core.hot.up(), self.core.hot.held());
        let up = held.iter().fold(up, brokerd_base::router::PeerSet::without);
        let peers = self.core.all_peers();
        let names = peers.iter().filter(|peer| up.contains(peer.slot)).map(|peer| peer.name.to_string());
        std::iter::once(self.core.parts.identity.node.clone()).chain(names).collect()
    }

    fn tell(&self, pace: &mut Pace) {
        let own = self.core.own.lock().clone();
        let mut rows = vec![MemberRow {
            node: self.core.parts.identity.node.clone(),
            generation: own.generation,
            state: match own.state {
                _ if own.has_stopped => Told::Stopped,
                PublishedState::Joining => Told::Joining,
                PublishedState::Ready => Told::Up,
                PublishedState::Leaving => Told::Leaving,
            }
            .into(),
            address: own.address.to_string(),
            misses_member: self.core.awaits_members(),
            is_draining: own.is_draining,
            is_empty: own.is_empty,
            replicates: self.core.parts.has_replicas,
        }];
        for peer in self.core.all_peers() {
            let is_counted = peer.is_counted();
            let status = peer.status.lock();
            // List only members that have authenticated. A node known only from gossip may no longer exist.
            let state = match status.state(&peer.name) {
                MemberState::Joining if status.is_proven => Told::Joining,
                MemberState::Up => Told::Up,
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
            let is_new = **list != rows && (list.first() != rows.first() || pace.may_list(Instant::now()));
            if is_new {
                *list = Arc::new(rows);
            }
            is_new
        });
    }
}

impl Core {
    /// The members that this node is not in sync with. `None` if it knows no other member.
    pub(super) fn missing(&self, now: Instant) -> Option<BTreeSet<String>> {
        let mut peers = Vec::new();
        for peer in self.all_peers() {
            let status = peer.status.lock();
            let counts = !matches!(status.state(&peer.name), MemberState::Down | MemberState::Leaving);
            if counts {
                let in_sync = status.gone_since.is_none() && self.hot.is_in_sync(peer.slot, now);
                peers.push(PeerSight { name: peer.name.clone(), in_sync, list: status.list.clone() });
            }
        }
        ready::missing((&self.parts.identity.node, self.generation()), &peers)
    }

    pub(super) fn has_compared(&self) -> bool {
        let up = self.hot.up();
        let peers = self.all_peers();
        peers.iter().all(|peer| !up.contains(peer.slot) || peer.is_compared.load(Ordering::Acquire))
    }
}

/// Whether a peer may return with its sessions. Sessions in memory end with its process.
fn is_expected_back(core: &Core, peer: &Peer, status: &PeerStatus, has_stopped: bool) -> bool {
    // A firewall refuses connections too, but does not close them gracefully.
    let has_ended = has_stopped || status.refused_since.is_some() && peer.has_hung_up.load(Ordering::Relaxed);
    !core.parts.sessions_move && !core.is_replicated() && (!has_ended || core.sessions_survive.load(Ordering::Relaxed))
}

/// Why this node serves without being in sync with all members.
fn alarm(missing: Option<BTreeSet<String>>, outlook: &Outlook) -> String {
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
