//! Alarms for members without a link, with the cause as far as this node can tell. Never advises removing a member that
//! may be alive.

use std::time::Duration;

use brokerd_base::alarms::{AlarmCause, Description, command_with_name};
use proto::peer::refused::Reason;
use tokio::time::Instant;

use crate::MemberState;
use crate::members::liveness::{GossipStatus, LinkRefusal, PeerStatus};

pub(super) const STATUS_COMMAND: &str = "brokerctl cluster status";
/// The alarm for a node with another secret.
pub(super) const WRONG_SECRET: &str = "stranger";
/// A member that was stopped on purpose causes an alarm after this time.
const STOPPED_DELAY: Duration = Duration::from_secs(600);

/// How long a state must last before it causes an alarm.
#[derive(Clone, Copy, Debug)]
pub(super) struct AlarmDelays {
    /// Reopening a link may take this long.
    pub(super) relink: Duration,
    /// The time within which gossip detects a death.
    pub(super) detection: Duration,
}

/// The alarm for a member without a link, once the cause is certain. `is_cut_off` means that no other member answers
/// either.
pub(super) fn alarm(
    name: &str,
    status: &PeerStatus,
    is_cut_off: bool,
    now: Instant,
    patience: AlarmDelays,
) -> Option<AlarmCause> {
    let is_down = status.state(name) == MemberState::Down;
    if status.has_stopped(name) {
        return is_down.then(|| stopped_alarm(name, status));
    }
    if let Some(objection) = status.refusal {
        return refusal_alarm(name, status, objection, patience);
    }
    let gone_for = status.unlinked_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
    let is_refused = status.refused_since.is_some();
    // The kernel refuses connections for a dead process, but some firewalls do so too. Gossip can tell them apart, but
    // later.
    let settled = if is_refused { patience.detection * 2 } else { patience.detection };
    match status.gossip {
        GossipStatus::Alive if gone_for >= settled => Some(partition_alarm(name, status)),
        GossipStatus::Alive if !is_refused => None,
        _ if !is_down => None,
        _ if is_refused => Some(crashed_alarm(name, status)),
        _ => Some(silent_alarm(name, status, is_cut_off)),
    }
}

fn stopped_alarm(name: &str, status: &PeerStatus) -> AlarmCause {
    let (address, removal) = (status.address.ip(), removal_hint(name));
    let problem = format!("`{name}` was stopped and has not returned");
    let what = Description::new(problem, format!("Start it on {address}.{removal}"));
    AlarmCause::critical("member_down", name, what, STATUS_COMMAND).after(STOPPED_DELAY)
}

fn crashed_alarm(name: &str, status: &PeerStatus) -> AlarmCause {
    let address = status.address;
    let removal = if status.gossip == GossipStatus::Alive { String::new() } else { removal_hint(name) };
    let what = Description::new(
        format!("`{name}` is down: nothing listens at {address}"),
        format!("Look for the reason in its log there, and start it again.{removal}"),
    );
    AlarmCause::critical("member_down", name, what, STATUS_COMMAND)
}

/// The member does not even refuse connections, so this node cannot know whether it is alive.
fn silent_alarm(name: &str, status: &PeerStatus, is_cut_off: bool) -> AlarmCause {
    let address = status.address.ip();
    let whose = if is_cut_off {
        "This node reaches no other member: check its own network first".to_owned()
    } else if address.is_unspecified() {
        "It uses the same database, but has never had a link to this node: check its seeds and its network".to_owned()
    } else {
        format!("Check the machine and the network of {address}")
    };
    let what = Description::new(
        format!("`{name}` does not answer"),
        format!(
            "Its machine is off, its process hangs, or there is a network partition. {whose}. `{name}` rejoins by itself."
        ),
    );
    AlarmCause::critical("member_down", name, what, STATUS_COMMAND)
}

fn partition_alarm(name: &str, status: &PeerStatus) -> AlarmCause {
    let (trouble, address) = (&status.error, status.address);
    let what = Description::new(
        format!("`{name}` is alive according to gossip, but this node has no link to it: {trouble}"),
        format!("Allow both TCP and UDP from this node to {address}."),
    );
    AlarmCause::critical("partition", name, what, STATUS_COMMAND)
}

/// The member answers, but one node refuses the other.
fn refusal_alarm(name: &str, status: &PeerStatus, objection: LinkRefusal, patience: AlarmDelays) -> Option<AlarmCause> {
    let (address, trouble) = (status.address, &status.error);
    let found = match objection.reason {
        Reason::Clock => {
            let is = if objection.is_remote { "behind" } else { "ahead of" };
            let what = Description::new(
                format!(
                    "`{name}` is alive but cannot join: its clock is {is} this node's by more than `cluster.max_clock_skew`"
                ),
                "Correct the wrong clock, for example with NTP.",
            );
            AlarmCause::critical("clock", name, what, "brokerctl doctor")
        }
        Reason::Secret | Reason::Cluster => {
            let what = Description::new(
                format!("`{name}` at {address} is alive but cannot join: its cluster secret or `cluster.name` differs"),
                format!(
                    "Give it those of this cluster. Then reload the secret on `{name}` itself, or restart it for a new name."
                ),
            );
            AlarmCause::critical(WRONG_SECRET, name, what, "brokerctl cluster secrets reload")
        }
        Reason::Protocol => {
            let what = Description::new(
                format!("`{name}` is alive, but its version cannot join this node ({trouble})"),
                "Upgrade one release at a time, as the changelog describes.",
            );
            AlarmCause::critical("protocol", name, what, STATUS_COMMAND)
        }
        // the alarm `same_name` reports these
        Reason::Namesake | Reason::SameName => return None,
        // Most other reasons are transient, such as an older link or generation.
        _ => return Some(partition_alarm(name, status).after(patience.detection)),
    };
    Some(found.after(patience.relink))
}

/// `force-leave` is never the alarm's suggested command, because it can lose sessions that a restart brings back.
fn removal_hint(name: &str) -> String {
    let command = command_with_name("brokerctl cluster force-leave", name, "brokerctl cluster force-leave NAME");
    format!(" Only if it is gone for good, run `{command}`, which gives up its sessions that have no replica.")
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    const DELAYS: AlarmDelays = AlarmDelays { relink: Duration::from_secs(2), detection: Duration::from_secs(10) };

    /// The alarm for a member `after` seconds after its links closed, and whether the alarm mentions `force-leave`.
    fn alarm_after(after: u64, change: impl FnOnce(&mut PeerStatus, Instant)) -> Option<(&'static str, bool)> {
        let gone = Instant::now();
        let now = gone + Duration::from_secs(after);
        let mut status = PeerStatus::new(1, SocketAddr::from(([127, 0, 0, 1], 1)), gone);
        (status.is_authenticated, status.was_synced) = (true, true);
        status.gossip = GossipStatus::Alive;
        change(&mut status, gone);
        if status.is_lost(now, DELAYS.relink, Duration::from_secs(5)) {
            status.down_since = Some(now);
        }
        let found = alarm("c", &status, false, now, DELAYS)?;
        assert!(!found.next.contains("force-leave"), "{found:?}");
        Some((found.name, found.what.contains("force-leave c")))
    }

    #[test]
    fn a_killed_member_is_down_and_never_a_partition() {
        let killed = |after, sight| {
            alarm_after(after, |status, gone| (status.refused_since, status.gossip) = (Some(gone), sight))
        };
        assert_eq!(killed(1, GossipStatus::Alive), None, "it may be starting again");
        let look = Some(("member_down", false));
        assert_eq!(killed(3, GossipStatus::Alive), look, "gossip has not noticed yet");
        assert_eq!(killed(12, GossipStatus::Alive), look);
        assert_eq!(killed(12, GossipStatus::Dead), Some(("member_down", true)));
        assert_eq!(killed(20, GossipStatus::Alive).map(|it| it.0), Some("partition"), "a firewall refuses for it");
    }

    #[test]
    fn live_member_gets_no_force_leave_advice() {
        let look = |name| Some((name, false));
        assert_eq!(alarm_after(7, |_, _| {}), None, "gossip has not noticed a death yet, if it is one");
        assert_eq!(alarm_after(12, |_, _| {}), look("partition"), "UDP reaches it, and TCP does not");
        assert_eq!(alarm_after(7, |status, _| status.gossip = GossipStatus::Dead), look("member_down"), "silent");
        for reason in [Reason::Clock, Reason::Secret, Reason::Protocol, Reason::Full, Reason::Namesake] {
            for is_remote in [false, true] {
                let found = alarm_after(60, |status, _| {
                    (status.gossip, status.refusal) = (GossipStatus::Dead, Some(LinkRefusal { reason, is_remote }));
                });
                assert!(found.is_none_or(|(name, removes)| name != "member_down" && !removes), "{reason:?}");
            }
        }
    }
}
