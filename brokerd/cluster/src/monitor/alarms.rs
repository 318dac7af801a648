//! The alarms of the cluster: members that are down, partitions, duplicate names, wrong clocks, and nodes that serve
//! alone. The module `alarms` collects them.

use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::alarms::{AlarmCause, Description};
use brokerd_base::time;
use platform::hash::HashMap;
use proto::peer::refused::Reason;
use tokio::time::Instant;

use super::link_alarms::{self, AlarmDelays, STATUS_COMMAND, WRONG_SECRET};
use crate::members::core::{Core, Refusal};
use crate::members::liveness::PeerStatus;
use crate::{MemberState, gossip};

/// How long to report a node that was refused for its secret. It tries again within this time.
const WRONG_SECRET_TTL: Duration = Duration::from_secs(15);

/// A member that misses more peers than this gets one alarm for all of them. A large cluster that starts on busy
/// machines would otherwise have thousands.
const MAX_ALARMS_PER_MEMBER: usize = 4;

pub(crate) struct PeerSnapshot<'a> {
    pub(crate) name: &'a str,
    pub(crate) status: &'a PeerStatus,
    pub(crate) is_clock_ahead: bool,
}

impl Core {
    pub(crate) fn report_alarms(&self, now: Instant) {
        let own = self.local.lock().clone();
        let peers = self.all_peers();
        let standings: Vec<PeerStatus> = peers.iter().map(|peer| peer.status.lock().clone()).collect();
        let mut seen = Vec::with_capacity(peers.len());
        for (peer, status) in peers.iter().zip(&standings) {
            // A replaced container is known only from the database, and its sessions are adopted within seconds.
            if !peer.has_address() && status.down_since.is_some_and(|since| now <= since + super::LEFT_MEMBER_TTL) {
                continue;
            }
            let is_clock_ahead = peer.is_clock_ahead.load(Ordering::Relaxed);
            seen.push(PeerSnapshot { name: &peer.name, status, is_clock_ahead });
        }
        let settings = &self.parts.settings;
        let detection = settings.down_after.max(gossip::detection_time(settings.gossip_interval, peers.len() + 1));
        let patience = AlarmDelays { relink: settings.peer_timeout, detection };
        let mut found = peer_alarms(&seen, now, patience, settings.down_after);
        // A node that has stalled cannot tell whether its peers are down or have stalled too.
        let has_ended = |name: &str| seen.iter().any(|seen| seen.name == name && seen.status.has_ended());
        for found in found.iter_mut().filter(|found| !has_ended(&found.subject)) {
            found.patience += 2 * self.grace();
        }
        if !own.error.is_empty() {
            let is_disowned = standings.iter().any(|status| status.name_refusal.is_some());
            // A node with a new address counts as another node until its old links time out.
            let node = &self.parts.identity.node;
            found.push(if is_disowned {
                let what = Description::new(own.error, "Give each node its own `node.name`.");
                AlarmCause::critical("same_name", node, what, STATUS_COMMAND).after(settings.peer_timeout)
            } else {
                alone_alarm(node, own.error, self.refused_by().map(|Refusal(reason, _)| reason))
            });
        }
        if !found.iter().any(|found| found.name == WRONG_SECRET) {
            found.extend(self.wrong_secret_alarm(now)); // otherwise it may be the same node
        }
        found.extend(time::disputed_offset().map(|seconds| clock_alarm(&self.parts.identity.node, seconds)));
        self.parts.alarms.report("cluster", found, now);
    }

    /// Records a node that was refused for its secret. With several, the alarm names the first until that node is gone.
    pub(crate) fn record_wrong_secret(&self, from: IpAddr, now: Instant) {
        let mut stranger = self.wrong_secret.lock();
        if stranger.is_none_or(|(known, at)| known == from || now.saturating_duration_since(at) >= WRONG_SECRET_TTL) {
            *stranger = Some((from, now));
        }
    }

    /// The alarm for a node with another secret, which keeps trying to connect and may be missing from the cluster.
    fn wrong_secret_alarm(&self, now: Instant) -> Option<AlarmCause> {
        let last = *self.wrong_secret.lock();
        let (from, _) = last.filter(|(_, at)| now.saturating_duration_since(*at) < WRONG_SECRET_TTL)?;
        let what = Description::new(
            format!("a node at {from} is refused: its cluster secret differs"),
            "If it is one of your nodes, give it the secret of this cluster, and reload the secret on that node \
             itself. Otherwise, block its address.",
        );
        Some(AlarmCause::warning(WRONG_SECRET, &from.to_string(), what, "brokerctl cluster secrets reload"))
    }
}

/// The alarms for all peers. `dispute` is how long the lists of two members may differ, because one may learn of a
/// change later.
fn peer_alarms(peers: &[PeerSnapshot<'_>], now: Instant, patience: AlarmDelays, dispute: Duration) -> Vec<AlarmCause> {
    let mut found = Vec::new();
    let is_linked = |seen: &PeerSnapshot<'_>| seen.status.unlinked_since.is_none();
    let is_here = |seen: &&PeerSnapshot<'_>| is_linked(seen) && seen.status.state(seen.name) == MemberState::Up;
    let here: Vec<&PeerSnapshot<'_>> = peers.iter().filter(is_here).collect();
    // The members that a list lacks, by the hash of the list.
    let mut lacking = HashMap::default();
    let answers = |seen: &PeerSnapshot<'_>| is_linked(seen) || seen.status.is_reachable();
    let is_cut_off = peers.len() > 1 && !peers.iter().any(answers);
    for seen @ PeerSnapshot { name, status, is_clock_ahead } in peers {
        if status.state(name) == MemberState::Leaving {
            continue;
        }
        if let Some((refused, _)) = status.name_conflict {
            let what = Description::new(
                format!(
                    "two nodes are named `{name}`: the one at {} is a member, the one at {refused} is refused",
                    status.address
                ),
                "Change the `node.name` of the refused one, because the sessions of the member belong to its name.",
            );
            found.push(AlarmCause::critical("same_name", name, what, STATUS_COMMAND).after(patience.relink));
        }
        if !is_linked(seen) {
            found.extend(link_alarms::alarm(name, status, is_cut_off, now, patience));
            continue;
        }
        if *is_clock_ahead {
            let problem = format!("the clock of `{name}` differs: {}", status.error);
            let what = Description::new(problem, "Correct the wrong clock.");
            found.push(AlarmCause::warning("clock", name, what, "brokerctl doctor"));
        }
        if status.list.is_empty() {
            continue; // it has not sent its list yet
        }
        let lacks = |other: &&PeerSnapshot<'_>| !status.list.has(other.name, other.status.generation);
        let lacking =
            lacking.entry(status.list.hash()).or_insert_with(|| here.iter().copied().filter(lacks).collect::<Vec<_>>());
        let lacking: Vec<_> = lacking.iter().filter(|other| other.name != *name).collect();
        if lacking.len() > MAX_ALARMS_PER_MEMBER {
            let what = Description::new(
                format!("`{name}` does not see several members that this node sees"),
                format!("Check the network between `{name}` and the others."),
            )
            .field("unseen_members", lacking.len());
            found.push(AlarmCause::critical("partition", name, what, STATUS_COMMAND).after(dispute));
            continue;
        }
        for other in lacking {
            let problem = format!("`{name}` does not see `{}`, but this node sees both", other.name);
            let what = Description::new(problem, "Check the network between those two.");
            let subject = format!("{name}-{}", other.name);
            found.push(AlarmCause::critical("partition", &subject, what, STATUS_COMMAND).after(dispute));
        }
    }
    found
}

/// The clock of this machine was set to a wrong time.
fn clock_alarm(node: &str, seconds: i64) -> AlarmCause {
    let is = if seconds < 0 { "behind" } else { "ahead of" };
    let what = Description::new(
        format!("the clock of this machine was changed and is {is} the clocks of the other nodes"),
        format!("`{node}` uses their time until it restarts. Correct the clock before that, for example with NTP."),
    )
    .field("difference_seconds", seconds.unsigned_abs());
    AlarmCause::critical("clock", node, what, "timedatectl status")
}

/// This node serves without the others. `reason` is why they refuse it, if they do.
fn alone_alarm(node: &str, trouble: String, reason: Option<Reason>) -> AlarmCause {
    let (cure, next) = match reason {
        Some(Reason::Secret) => (
            "Give it the secret of the cluster, then reload the secret on this node.",
            "brokerctl cluster secrets reload",
        ),
        Some(Reason::Clock) => ("Correct the clock, for example with NTP.", "timedatectl status"),
        _ => (
            "Check that the other nodes run, and that this node reaches them by TCP and UDP. If it is the only node, \
             remove its seeds, run `brokerctl cluster leave --keep-clients`, and restart it.",
            STATUS_COMMAND,
        ),
    };
    AlarmCause::critical("alone", node, Description::new(trouble, cure), next)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use proto::peer::member_row::State as RowState;

    use super::*;
    use crate::members::list::list;
    use crate::members::liveness::GossipStatus;

    fn up_status(names: &[&str]) -> PeerStatus {
        let mut status = PeerStatus::new(1, SocketAddr::from(([127, 0, 0, 1], 1)), Instant::now());
        status.is_authenticated = true;
        status.was_synced = true;
        status.unlinked_since = None;
        status.gossip = GossipStatus::Alive;
        status.list = list(&names.iter().map(|name| (*name, 1, RowState::Up)).collect::<Vec<_>>());
        status
    }

    fn alarm_names(peers: &[(&str, PeerStatus)]) -> Vec<(&'static str, String)> {
        let seen: Vec<PeerSnapshot<'_>> =
            peers.iter().map(|(name, status)| PeerSnapshot { name, status, is_clock_ahead: false }).collect();
        let patience = AlarmDelays { relink: Duration::from_secs(2), detection: Duration::from_secs(10) };
        let found = peer_alarms(&seen, Instant::now(), patience, Duration::from_secs(5));
        found.into_iter().map(|found| (found.name, found.subject)).collect()
    }

    #[test]
    fn matching_member_lists_raise_no_alarm() {
        assert!(alarm_names(&[("b", up_status(&["a", "b", "c"])), ("c", up_status(&["a", "b", "c"]))]).is_empty());
        assert!(
            alarm_names(&[("b", up_status(&["a", "b", "c"])), ("c", up_status(&[]))]).is_empty(),
            "c has told of nobody yet"
        );
    }

    #[test]
    fn members_that_see_different_sets_are_a_partition() {
        let peers = [("b", up_status(&["a", "b"])), ("c", up_status(&["a", "b", "c"]))];
        assert_eq!(alarm_names(&peers), [("partition", "b-c".to_owned())], "b does not see c, which sees it");
        let many = ["c", "d", "e", "f", "g"].map(|name| (name, up_status(&["b", "c", "d", "e", "f", "g"])));
        let peers = [&[("b", up_status(&["b"]))][..], &many].concat();
        assert_eq!(alarm_names(&peers), [("partition", "b".to_owned())], "one for all that b does not see");
        let mut killed = up_status(&["a", "b", "c"]);
        killed.unlinked_since = Some(Instant::now());
        assert!(
            alarm_names(&[("b", up_status(&["a", "b"])), ("c", killed)]).is_empty(),
            "b has only noticed sooner that c died"
        );
        let mut left = up_status(&["a", "b", "c"]);
        left.list = list(&[("a", 1, RowState::Up), ("b", 1, RowState::Up), ("c", 1, RowState::Leaving)]);
        assert!(alarm_names(&[("b", up_status(&["a", "b"])), ("c", left)]).is_empty(), "c leaves");
    }
}
