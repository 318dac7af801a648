//! The alarms of the cluster: members that are down, partitions, duplicate names, wrong clocks, and nodes that serve
//! alone. The module `alarms` collects them.

use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::alarms::{Description, Found};
use brokerd_base::time;
use platform::hash::HashMap;
use proto::peer::refused::Reason;
use tokio::time::Instant;

use super::absent::{self, Patience, STATUS_COMMAND, STRANGER};
use crate::members::core::{Core, Refusal};
use crate::members::liveness::PeerStatus;
use crate::{MemberState, gossip};

/// How long to report a node that was refused for its secret. It tries again within this time.
const KNOCKS: Duration = Duration::from_secs(15);

/// A member that misses more peers than this gets one alarm for all of them. A large cluster that starts on busy
/// machines would otherwise have thousands.
const MAX_PAIRS: usize = 4;

pub(crate) struct Seen<'a> {
    pub(crate) name: &'a str,
    pub(crate) status: &'a PeerStatus,
    pub(crate) is_ahead: bool,
}

impl Core {
    pub(crate) fn report_alarms(&self, now: Instant) {
        let own = self.own.lock().clone();
        let peers = self.all_peers();
        let standings: Vec<PeerStatus> = peers.iter().map(|peer| peer.status.lock().clone()).collect();
        let seen: Vec<Seen<'_>> = peers
            .iter()
            .zip(&standings)
            .map(|(peer, status)| Seen { name: &peer.name, status, is_ahead: peer.is_ahead.load(Ordering::Relaxed) })
            .collect();
        let settings = &self.parts.settings;
        let settled = settings.down_after.max(gossip::detection(settings.gossip_interval, peers.len() + 1));
        let patience = Patience { silence: settings.peer_timeout, settled };
        let mut found = found(&seen, now, patience, settings.down_after);
        // A node that has stalled cannot tell whether its peers are down or have stalled too.
        let has_ended = |name: &str| seen.iter().any(|seen| seen.name == name && seen.status.has_ended());
        for found in found.iter_mut().filter(|found| !has_ended(&found.subject)) {
            found.patience += 2 * self.grace();
        }
        if !own.trouble.is_empty() {
            let is_disowned = standings.iter().any(|status| status.disowns.is_some());
            // A node with a new address counts as another node until its old links time out.
            let node = &self.parts.identity.node;
            found.push(if is_disowned {
                let what = Description::new(own.trouble, "Give each node its own `node.name`.");
                Found::critical("same_name", node, what, STATUS_COMMAND).after(settings.peer_timeout)
            } else {
                alone(node, own.trouble, self.refused_by().map(|Refusal(reason, _)| reason))
            });
        }
        if !found.iter().any(|found| found.name == STRANGER) {
            found.extend(self.stranger(now)); // otherwise it may be the same node
        }
        found.extend(time::doubted().map(|seconds| doubted(&self.parts.identity.node, seconds)));
        self.parts.alarms.report("cluster", found, now);
    }
}

impl Core {
    /// Records a node that was refused for its secret. With several, the alarm names the first until that node is gone.
    pub(crate) fn refused_stranger(&self, from: IpAddr, now: Instant) {
        let mut stranger = self.stranger.lock();
        if stranger.is_none_or(|(known, at)| known == from || now.saturating_duration_since(at) >= KNOCKS) {
            *stranger = Some((from, now));
        }
    }

    /// The alarm for a node with another secret, which keeps trying to connect and may be missing from the cluster.
    fn stranger(&self, now: Instant) -> Option<Found> {
        let last = *self.stranger.lock();
        let (from, _) = last.filter(|(_, at)| now.saturating_duration_since(*at) < KNOCKS)?;
        let what = Description::new(
            format!("a node at {from} is refused: its cluster secret differs"),
            "If it is one of your nodes, give it the secret of this cluster, and reload the secret on that node \
             itself. Otherwise, block its address.",
        );
        Some(Found::warning(STRANGER, &from.to_string(), what, "brokerctl cluster secrets reload"))
    }
}

/// The alarms for all peers. `dispute` is how long the lists of two members may differ, because one may learn of a
/// change later.
fn found(peers: &[Seen<'_>], now: Instant, patience: Patience, dispute: Duration) -> Vec<Found> {
    let mut found = Vec::new();
    let is_linked = |seen: &Seen<'_>| seen.status.gone_since.is_none();
    let is_here = |seen: &&Seen<'_>| is_linked(seen) && seen.status.state(seen.name) == MemberState::Up;
    let here: Vec<&Seen<'_>> = peers.iter().filter(is_here).collect();
    // The members that a list lacks, by the hash of the list.
    let mut lacking = HashMap::default();
    let answers = |seen: &Seen<'_>| is_linked(seen) || seen.status.answers();
    let is_cut_off = peers.len() > 1 && !peers.iter().any(answers);
    for seen @ Seen { name, status, is_ahead } in peers {
        if status.state(name) == MemberState::Leaving {
            continue;
        }
        if let Some((refused, _)) = status.namesake {
            let what = Description::new(
                format!(
                    "two nodes are named `{name}`: the one at {} is a member, the one at {refused} is refused",
                    status.address
                ),
                "Change the `node.name` of the refused one, because the sessions of the member belong to its name.",
            );
            found.push(Found::critical("same_name", name, what, STATUS_COMMAND).after(patience.silence));
        }
        if !is_linked(seen) {
            found.extend(absent::alarm(name, status, is_cut_off, now, patience));
            continue;
        }
        if *is_ahead {
            let what = Description::new(
                format!("the clock of `{name}` differs: {}", status.trouble),
                "Correct the wrong clock.",
            );
            found.push(Found::warning("clock", name, what, "brokerctl doctor"));
        }
        if status.list.is_empty() {
            continue; // it has not sent its list yet
        }
        let lacks = |other: &&Seen<'_>| !status.list.has(other.name, other.status.generation);
        let lacking =
            lacking.entry(status.list.hash()).or_insert_with(|| here.iter().copied().filter(lacks).collect::<Vec<_>>());
        let lacking: Vec<_> = lacking.iter().filter(|other| other.name != *name).collect();
        if lacking.len() > MAX_PAIRS {
            let what = Description::new(
                format!("`{name}` does not see several members that this node sees"),
                format!("Check the network between `{name}` and the others."),
            )
            .field("unseen_members", lacking.len());
            found.push(Found::critical("partition", name, what, STATUS_COMMAND).after(dispute));
            continue;
        }
        for other in lacking {
            let what = Description::new(
                format!("`{name}` does not see `{}`, but this node sees both", other.name),
                "Check the network between those two.",
            );
            let subject = format!("{name}-{}", other.name);
            found.push(Found::critical("partition", &subject, what, STATUS_COMMAND).after(dispute));
        }
    }
    found
}

/// The clock of this machine was set to a wrong time.
fn doubted(node: &str, seconds: i64) -> Found {
    let is = if seconds < 0 { "behind" } else { "ahead of" };
    let what = Description::new(
        format!("the clock of this machine was changed and is {is} the clocks of the other nodes"),
        format!("`{node}` uses their time until it restarts. Correct the clock before that, for example with NTP."),
    )
    .field("difference_seconds", seconds.unsigned_abs());
    Found::critical("clock", node, what, "timedatectl status")
}

/// This node serves without the others. `reason` is why they refuse it, if they do.
fn alone(node: &str, trouble: String, reason: Option<Reason>) -> Found {
    let (cure, next) = match reason {
        Some(Reason::Secret) => (
            "Give it the secret of the cluster, then reload the secret on this node.",
            "brokerctl cluster secrets reload",
        ),
        Some(Reason::Clock) => ("Correct the clock, for example with NTP.", "timedatectl status"),
        _ => ("Check that the other nodes run, and that this node reaches them by TCP and UDP.", STATUS_COMMAND),
    };
    Found::critical("alone", node, Description::new(trouble, cure), next)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use proto::peer::member_row::State as Told;

    use super::*;
    use crate::members::list::list;
    use crate::members::liveness::Sight;

    fn up(names: &[&str]) -> PeerStatus {
        let mut status = PeerStatus::new(1, SocketAddr::from(([127, 0, 0, 1], 1)), Instant::now());
        status.is_proven = true;
        status.was_synced = true;
        status.gone_since = None;
        status.sight = Sight::Alive;
        status.list = list(&names.iter().map(|name| (*name, 1, Told::Up)).collect::<Vec<_>>());
        status
    }

    fn names(peers: &[(&str, PeerStatus)]) -> Vec<(&'static str, String)> {
        let seen: Vec<Seen<'_>> = peers.iter().map(|(name, status)| Seen { name, status, is_ahead: false }).collect();
        let patience = Patience { silence: Duration::from_secs(2), settled: Duration::from_secs(10) };
        let found = found(&seen, Instant::now(), patience, Duration::from_secs(5));
        found.into_iter().map(|found| (found.name, found.subject)).collect()
    }

    #[test]
    fn members_that_see_each_other_are_no_alarm() {
        assert!(names(&[("b", up(&["a", "b", "c"])), ("c", up(&["a", "b", "c"]))]).is_empty());
        assert!(names(&[("b", up(&["a", "b", "c"])), ("c", up(&[]))]).is_empty(), "c has told of nobody yet");
    }

    #[test]
    fn members_that_see_different_sets_are_a_partition() {
        let peers = [("b", up(&["a", "b"])), ("c", up(&["a", "b", "c"]))];
        assert_eq!(names(&peers), [("partition", "b-c".to_owned())], "b does not see c, which sees it");
        let many = ["c", "d", "e", "f", "g"].map(|name| (name, up(&["b", "c", "d", "e", "f", "g"])));
        let peers = [&[("b", up(&["b"]))][..], &many].concat();
        assert_eq!(names(&peers), [("partition", "b".to_owned())], "one for all that b does not see");
        let mut killed = up(&["a", "b", "c"]);
        killed.gone_since = Some(Instant::now());
        assert!(names(&[("b", up(&["a", "b"])), ("c", killed)]).is_empty(), "b has only noticed sooner that c died");
        let mut left = up(&["a", "b", "c"]);
        left.list = list(&[("a", 1, Told::Up), ("b", 1, Told::Up), ("c", 1, Told::Leaving)]);
        assert!(names(&[("b", up(&["a", "b"])), ("c", left)]).is_empty(), "c leaves");
    }
}
