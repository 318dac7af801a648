//! The members as operators see them: states, routes, links. Read-only.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Cluster;
use crate::gossip::PublishedState;
use crate::members::core::Core;
use crate::members::liveness::GossipStatus;
use crate::members::peer::Peer;
use crate::{Link, Member, MemberState};

impl Cluster {
    /// The members as this node sees them: itself first, the others by name.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let core = &self.shared.core;
        let (own, head) = (core.local.lock().clone(), core.routes.head());
        let mut members = vec![Member {
            name: core.parts.identity.node.clone(),
            generation: own.generation,
            state: match own.state {
                PublishedState::Joining => MemberState::Joining,
                PublishedState::Ready => MemberState::Up,
                PublishedState::Leaving => MemberState::Leaving,
            },
            address: own.address.to_string(),
            version: core.parts.version.clone(),
            secrets: core.parts.identity.ring().to_string(),
            is_self: true,
            routes: core.routes.len() as u64,
            route_version: (head.version, head.version),
            reason: own.error,
            since: own.since,
            is_empty: false,
            link: None,
        }];
        members.extend(core.all_peers().iter().map(|peer| core.member(peer)));
        members
    }

    /// The cluster's metrics for `broker stats`.
    #[must_use]
    pub fn figures(&self) -> Vec<(&'static str, u64)> {
        let members = self.members();
        let of = |state| members.iter().filter(|member| member.state == state).count() as u64;
        let live = || members.iter().filter(|member| member.state != MemberState::Down);
        let links = || live().filter_map(|member| member.link.as_ref());
        let silence = links().filter_map(|link| link.frame_age).max().unwrap_or_default();
        let lag = live().map(|member| member.route_version.1.saturating_sub(member.route_version.0)).max();
        let queues = || members.iter().filter_map(|member| member.link.as_ref());
        let hot = &self.shared.core.hot;
        let live_peers = hot.failing_over_peers().iter().fold(hot.up_peers(), brokerd_base::router::PeerSet::without);
        let sum_of_live_queues = |count: fn(&mut crate::messages::queue::Queue) -> usize| {
            live_peers.iter().map(|slot| hot.with_queue(slot, count).0 as u64).sum()
        };
        vec![
            ("cluster.members.up.count", of(MemberState::Up)),
            ("cluster.members.down.count", of(MemberState::Down)),
            ("cluster.claims.count", self.shared.claims.rows() as u64),
            ("cluster.gossip.keys.count", self.shared.gossip_keys.load(Ordering::Relaxed)),
            ("cluster.links.open.count", links().filter(|link| link.is_open).count() as u64),
            ("cluster.link.silence.milliseconds", u64::try_from(silence.as_millis()).unwrap_or(u64::MAX)),
            ("cluster.routes.lag", lag.unwrap_or_default()),
            ("cluster.queue.messages", queues().map(|link| link.queued).sum()),
            ("cluster.queue.bytes", queues().map(|link| link.queued_bytes).sum()),
            ("cluster.away.messages", self.shared.core.backlog_count()),
            ("cluster.backlog.messages", sum_of_live_queues(|queue| queue.backlog().count())),
            ("cluster.unstored.messages", sum_of_live_queues(|queue| queue.unstored_count())),
        ]
    }
}

impl Core {
    fn member(&self, peer: &Peer) -> Member {
        let status = peer.status.lock().clone();
        let (rows, head) = {
            let remote = peer.remote.lock();
            (remote.len() as u64, remote.head())
        };
        let (queued, queued_bytes) = self.hot.with_queue(peer.slot, |queue| queue.depth()).0;
        let heard = peer.last_seen.load(Ordering::Relaxed);
        let link = Link {
            is_open: status.unlinked_since.is_none(),
            frame_age: (heard > 0).then(|| Duration::from_millis(self.time().0.saturating_sub(heard))),
            queued,
            queued_bytes,
            gossip: match status.gossip {
                GossipStatus::Unseen => "unseen",
                GossipStatus::Alive => "alive",
                GossipStatus::Dead => "dead",
            },
        };
        Member {
            name: peer.name.to_string(),
            generation: status.generation,
            state: status.state(&peer.name),
            address: status.address.to_string(),
            is_self: false,
            is_empty: status.list.has_stopped_empty(&peer.name, status.generation),
            routes: rows,
            route_version: (head.version, head.version.max(status.newest_version)),
            reason: status.error,
            version: status.version,
            secrets: status.secrets,
            since: status.reported.1,
            link: Some(link),
        }
    }
}
