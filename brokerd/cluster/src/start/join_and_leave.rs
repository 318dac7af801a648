//! Joins and leaves a cluster on a running node, without affecting its clients.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use platform::watch;
use proto::peer::Link;
use proto::peer::member_row::State as RowState;
use proto::peer::refused::Reason;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Cluster, Membership, Shared};
use crate::discovery::SearchStatus;
use crate::gossip::PublishedState;
use crate::members::core::Refusal;
use crate::members::liveness::LinkRefusal;
use crate::peering::handshake;
use crate::peering::handshake::HandshakeError;
use crate::{JoinError, MemberState};

const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a lone node probes its seeds, and how many of them.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_PROBED_SEEDS: usize = 4;
/// The pause before the first attempt, because gossip usually finds other nodes sooner.
const INITIAL_DELAY: Duration = Duration::from_millis(100);
/// The deadline for notifying peers of a leave over the links.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Gossip pushes a leave to all nodes at once. This is the time for that exchange.
const GOSSIP_WAIT: Duration = Duration::from_millis(500);

enum SeedProblem {
    Refusal(Refusal),
    /// The host of this seed is off, or behind a partition.
    Silence(String),
}

/// Restarts the membership whenever a peer knows a later generation of this node.
pub(crate) async fn restart_when_outdated(shared: Weak<Shared>, mut outlived: watch::Receiver<u64>) {
    while outlived.changed().await.is_ok() {
        let seen = *outlived.borrow_and_update();
        let Some(shared) = shared.upgrade() else { return };
        if seen >= shared.core.generation() {
            Cluster { shared }.rejoin_with_later_generation(seen, Vec::new()).await;
        }
    }
}

/// Asks seeds and discovered nodes whether they would admit this node, while it has no peer. A node with another secret
/// cannot read gossip, and would not know why it is alone.
pub(crate) async fn probe_seeds(shared: Weak<Shared>, seeds: Vec<String>, outlook: SearchStatus) {
    let mut pause = INITIAL_DELAY;
    loop {
        tokio::time::sleep(pause).await;
        pause = PROBE_INTERVAL;
        let Some(shared) = shared.upgrade() else { return };
        let cluster = Cluster { shared };
        let mut said = Ok(());
        let mut silent_seed = None;
        if !cluster.shared.core.all_peers().iter().any(|peer| peer.has_address()) {
            let found = outlook.peer_addresses().into_iter().map(|address| address.to_string());
            let found = found.filter(|address| !seeds.contains(address)).take(MAX_PROBED_SEEDS);
            let asked: Vec<String> = seeds.iter().take(MAX_PROBED_SEEDS).cloned().chain(found).collect();
            let mut answers = JoinSet::new();
            for seed in asked {
                let cluster = cluster.clone();
                answers.spawn(brokerd_base::boxed(async move { cluster.ask_seed(seed).await }));
            }
            for problem in answers.join_all().await.into_iter().flatten() {
                match problem {
                    SeedProblem::Refusal(refusal) => said = said.and(Err(refusal)),
                    SeedProblem::Silence(seed) => silent_seed = Some(seed),
                }
            }
        }
        *cluster.shared.core.silent_seed.lock() = silent_seed;
        *cluster.shared.core.seed_response.lock() = Some(said);
        cluster.shared.core.changed.notify_one();
    }
}

impl Cluster {
    /// Joins the cluster of a seed, and remembers the seed.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub async fn join(&self, seed: &str) -> Result<(), JoinError> {
        let shared = &self.shared;
        let unreachable = |why: String| JoinError::Unreachable { seed: seed.to_owned(), why };
        let (address, node) = self.probe(seed).await.map_err(|error| self.join_error(seed, error))?;
        // Until this node has the routes of the others, it would publish adopted delayed messages to nobody.
        let _no_adoption = shared.core.leave_lock.lock().await;
        let mut membership = shared.membership.lock().await;
        let seeds = match membership.as_mut() {
            Some(membership) => {
                if !membership.seeds.iter().any(|known| known == seed) {
                    membership.seeds.push(seed.to_owned());
                }
                membership.gossip.set_seeds(membership.seeds.clone());
                membership.gossip.contact(address).await;
                membership.seeds.clone()
            }
            None => {
                let begun = self.restart_membership(vec![seed.to_owned()], &[], 0).await.map_err(unreachable)?;
                begun.gossip.contact(address).await;
                *membership = Some(begun);
                vec![seed.to_owned()]
            }
        };
        drop(membership);
        (shared.remember_seeds)(&seeds);
        self.wait_until_up(&node).await
    }

    /// Starts again after a leave. A new generation distinguishes this node from the one that left.
    async fn restart_membership(&self, seeds: Vec<String>, peers: &[String], seen: u64) -> Result<Membership, String> {
        let socket = if platform::simulation::is_active() {
            None
        } else {
            Some(UdpSocket::bind(self.shared.bound).await.map_err(|error| error.to_string())?)
        };
        let local = &self.shared.core.local;
        let before = local.lock().generation.max(seen);
        local.lock().generation = (self.shared.next_generation)(before).max(before + 1);
        let begun = self.shared.start_membership(socket, seeds, peers).await.map_err(|error| error.to_string())?;
        local.lock().has_left = false;
        Ok(begun)
    }

    async fn is_own_address(&self, seed: &str) -> bool {
        let own = [self.shared.core.local.lock().address, self.shared.bound];
        tokio::net::lookup_host(seed).await.is_ok_and(|mut addresses| addresses.any(|address| own.contains(&address)))
    }

    /// Asks a seed whether it would admit this node, and for its name.
    async fn probe(&self, seed: &str) -> Result<(SocketAddr, String), HandshakeError> {
        let addresses = tokio::net::lookup_host(seed).await?;
        let mut last = HandshakeError::Io(io::Error::other("it has no address"));
        for address in addresses {
            match handshake::dial(&self.shared.core, address, Link::Probe, 0).await {
                Ok(seed) => return Ok((address, seed.welcome.node)),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn ask_seed(&self, seed: String) -> Option<SeedProblem> {
        use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
        if self.is_own_address(&seed).await {
            return None; // all nodes may have the same list of seeds
        }
        match self.probe(&seed).await.err()? {
            HandshakeError::Timeout => Some(SeedProblem::Silence(seed)),
            HandshakeError::Io(error) if matches!(error.kind(), HostUnreachable | NetworkUnreachable | TimedOut) => {
                Some(SeedProblem::Silence(seed))
            }
            error => self.seed_refusal(&seed, error).map(SeedProblem::Refusal),
        }
    }

    /// Why a reachable seed refuses this node or is refused, unless the reason is transient.
    fn seed_refusal(&self, seed: &str, error: HandshakeError) -> Option<Refusal> {
        let objection = error.link_refusal().filter(LinkRefusal::is_permanent)?;
        let why = match error {
            HandshakeError::Refused(refused)
                if refused.reason() == Reason::SameName && refused.generation == self.shared.core.generation() =>
            {
                return None; // the node has reached itself by an unknown address
            }
            HandshakeError::Refused(refused) if !matches!(objection.reason, Reason::Secret | Reason::Cluster) => {
                format!("seed `{seed}` refuses this node: {}", refused.text)
            }
            HandshakeError::Rejected(Refusal(_, why)) => format!("this node refuses seed `{seed}`: {why}"),
            error => self.join_error(seed, error).to_string(),
        };
        Some(Refusal(objection.reason, why))
    }

    fn join_error(&self, seed: &str, error: HandshakeError) -> JoinError {
        let seed = seed.to_owned();
        match error {
            HandshakeError::BadProof => JoinError::SecretRefused { seed },
            HandshakeError::Refused(refused) => match refused.reason() {
                Reason::Secret => JoinError::SecretRefused { seed },
                Reason::Cluster => {
                    let ours = self.shared.core.parts.identity.cluster.clone();
                    JoinError::AnotherCluster { seed, theirs: refused.cluster, ours }
                }
                _ => JoinError::Unreachable { seed, why: refused.text },
            },
            error => JoinError::Unreachable { seed, why: error.to_string() },
        }
    }

    /// Waits until this node is a full member. Messages published here then reach every member, and the other way
    /// round.
    async fn wait_until_up(&self, seed: &str) -> Result<(), JoinError> {
        let began = Instant::now();
        let mut looked_rx = self.shared.checked_tx.subscribe();
        loop {
            let waiting = self.awaited_members(seed);
            if waiting.is_empty() {
                return Ok(());
            }
            let left = JOIN_TIMEOUT.saturating_sub(began.elapsed());
            if tokio::time::timeout(left, looked_rx.changed()).await.is_err() || left.is_zero() {
                let waiting_for = waiting.into_iter().collect::<Vec<_>>().join("`, `");
                return Err(JoinError::Slow { waiting_for, seconds: JOIN_TIMEOUT.as_secs() });
            }
        }
    }

    /// The members that this node still waits for: it is not in sync with them, or not up for them. Includes listed
    /// members that this node has not met, because they would get no messages.
    fn awaited_members(&self, seed: &str) -> BTreeSet<String> {
        let core = &self.shared.core;
        let generation = core.generation();
        let mut names = core.unsynced_members(Instant::now()).unwrap_or_default();
        if core.peer(seed).is_none() {
            names.insert(seed.to_owned());
        }
        for peer in core.all_peers() {
            let status = peer.status.lock();
            let counts = !matches!(status.state(&peer.name), MemberState::Down | MemberState::Leaving);
            let sees_this_node = status.listed_state(&core.parts.identity.node, generation) == Some(RowState::Up);
            if (counts || *peer.name == *seed) && !sees_this_node {
                names.insert(peer.name.to_string());
            }
        }
        if names.is_empty() && !(self.shared.claims.is_in_sync() && core.is_retained_synced()) {
            names.extend(core.names(core.hot.up_peers())); // client ids or retained messages are missing
        }
        names
    }

    /// Leaves the cluster: informs the peers, waits for them, and continues alone.
    pub async fn leave(&self) {
        let shared = &self.shared;
        let _no_adoption = shared.core.leave_lock.lock().await;
        let mut membership = shared.membership.lock().await;
        let Some(left) = membership.take() else { return };
        shared.claims.take_wills_along().await;
        shared.core.local.lock().state = PublishedState::Leaving;
        shared.core.changed.notify_one();
        let mut looked_rx = shared.checked_tx.subscribe();
        let heard = async { while !self.is_unlinked() && looked_rx.changed().await.is_ok() {} };
        tokio::time::timeout(LEAVE_TIMEOUT, heard).await.ok();
        tokio::time::sleep(GOSSIP_WAIT.min(shared.core.parts.settings.gossip_interval * 2)).await;
        left.gossip.withdraw().await;
        self.end_membership(left).await;
        shared.claims.forget_wills();
        shared.core.update_roster();
        (shared.remember_seeds)(&[]);
    }

    /// Rejoins with a later generation, because other nodes know a later one. This happens if the node lost its data
    /// directory and its clock was behind. Clients are not affected.
    pub(super) async fn rejoin_with_later_generation(&self, seen: u64, mut addresses: Vec<String>) {
        let mut membership = self.shared.membership.lock().await;
        let Some(left) = membership.take() else { return };
        tracing::warn!(
            seen,
            "other nodes know a later start of this node, or have fenced it: joining with a new generation"
        );
        let peers = self.shared.core.all_peers().into_iter().map(|peer| peer.status.lock().address.to_string());
        addresses.extend(peers);
        let seeds = left.seeds.clone();
        self.end_membership(left).await;
        match self.restart_membership(seeds, &addresses, seen).await {
            Ok(begun) => *membership = Some(begun),
            Err(why) => drop(self.shared.failed_tx.send_replace(Some(format!("cannot restart gossip: {why}")))),
        }
    }

    async fn end_membership(&self, mut left: Membership) {
        let shared = &self.shared;
        left.tasks.shutdown().await;
        shared.core.stalls.stop();
        // The task that watched gossip has ended, so this is the last handle.
        if let Ok(gossip) = Arc::try_unwrap(left.gossip) {
            gossip.shutdown().await;
        }
        {
            let mut own = shared.core.local.lock();
            own.has_left = true;
            if own.state == PublishedState::Leaving {
                own.state = PublishedState::Ready; // otherwise a node that is still joining would never serve
            }
            own.error.clear();
            own.join_refusal = None;
        }
        *shared.core.seed_response.lock() = None;
        for peer in shared.core.all_peers() {
            shared.core.forget(&peer);
        }
        shared.claims.keep_only_due_wills();
        shared.claims.on_view(vec![shared.core.parts.identity.node.clone()]);
    }

    fn is_unlinked(&self) -> bool {
        self.shared.core.all_peers().iter().all(|peer| !peer.is_linked())
    }
}
