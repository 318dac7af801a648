//! Alarms for members without a link, with the cause as far as this node can tell. Never advises removing a member that
//! may be alive.

use std::time::Duration;

use brokerd_base::alarms::{Description, Found, named};
use proto::peer::refused::Reason;
use tokio::time::Instant;

use crate::MemberState;
use crate::members::liveness::{Objection, PeerStatus, Sight};

pub(super) const STATUS_COMMAND: &str = "brokerctl cluster status";
/// The alarm for a node with another secret.
pub(super) const STRANGER: &str = "stranger";
/// A member that was stopped on purpose causes an alarm after this time.
const STOPPED: Duration = Duration::from_secs(600);

/// How long a state must last before it causes an alarm.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    /// Reopening a link may take this long.
    pub(super) silence: Duration,
    /// The time within which gossip detects a death.
    pub(super) settled: Duration,
}

/// The alarm for a member without a link, once the cause is certain. `is_cut_off` means that no other member answers
/// either.
pub(super) fn alarm(
    name: &str,
    status: &PeerStatus,
    is_cut_off: bool,
    now: Instant,
    patience: Patience,
) -> Option<Found> {
    let is_down = status.state(name) == MemberState::Down;
    if status.has_stopped(name) {
        return is_down.then(|| stopped(name, status));
    }
    if let Some(objection) = status.objection {
        return objected(name, status, objection, patience);
    }
    let gone_for = status.gone_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
    let is_refused = status.refused_since.is_some();
    // The kernel refuses connections for a dead process, but some firewalls do so too. Gossip can tell them apart, but
    // later.
    let settled = if is_refused { patience.settled * 2 } else { patience.settled };
    match status.sight {
        Sight::Alive if gone_for >= settled => Some(cut(name, status)),
        Sight::Alive if !is_refused => None,
        _ if !is_down => None,
        _ if is_refused => Some(ended(name, status)),
        _ => Some(silent(name, status, is_cut_off)),
    }
}

fn stopped(name: &str, status: &PeerStatus) -> Found {
    let (address, removal) = (status.address.ip(), removal(name));
    let what = Description::new(
        format!("`{name}` was stopped and has not returned"),
        format!("Start it on {address}.{removal}"),
    );
    Found::critical("member_down", name, what, STATUS_COMMAND).after(STOPPED)
}

fn ended(name: &str, status: &PeerStatus) -> Found {
    let address = status.address;
    let removal = if status.sight == Sight::Alive { String::new() } else { removal(name) };
    let what = Description::new(
        format!("`{name}` is down: nothing listens at {address}"),
        format!("Look for the reason in its log there, and start it again.{removal}"),
    );
    Found::critical("member_down", name, what, STATUS_COMMAND)
}

/// The member does not even refuse connections, so this node cannot know whether it is alive.
fn silent(name: &str, status: &PeerStatus, is_cut_off: bool) -> Found {
    let address = status.address.ip();
    let whose = if is_cut_off {
        "This node reaches no other member: check its own network first".to_owned()
    } else {
        format!("Check the machine and the network of {address}")
    };
    let what = Description::new(
        format!("`{name}` does not answer"),
        format!(
            "Its machine is off, its process hangs, or there is a network partition. {whose}. `{name}` rejoins by itself."
        ),
    );
    Found::critical("member_down", name, what, STATUS_COMMAND)
}

fn cut(name: &str, status: &PeerStatus) -> Found {
    let (trouble, address) = (&status.trouble, status.address);
    let what = Description::new(
        format!("`{name}` is alive according to gossip, but this node has no link to it: {trouble}"),
        format!("Allow both TCP and UDP from this node to {address}."),
    );
    Found::critical("partition", name, what, STATUS_COMMAND)
}

/// The member answers, but one node refuses the other.
fn objected(name: &str, status: &PeerStatus, objection: Objection, patience: Patience) -> Option<Found> {
    let (address, trouble) = (status.address, &status.trouble);
    let found = match objection.reason {
        Reason::Clock => {
            let is = if objection.is_theirs { "behind" } else { "ahead of" };
            let what = Description::new(
                format!(
                    "`{name}` is alive but cannot join: its clock is {is} this node's by more than `cluster.max_clock_skew`"
                ),
                "Correct the wrong clock, for example with NTP.",
            );
            Found::critical("clock", name, what, "brokerctl doctor")
        }
        Reason::Secret | Reason::Cluster => {
            let what = Description::new(
                format!("`{name}` at {address} is alive but cannot join: its cluster secret or `cluster.name` differs"),
                format!(
                    "Give it those of this cluster. Then reload the secret on `{name}` itself, or restart it for a new name."
                ),
            );
            Found::critical(STRANGER, name, what, "brokerctl cluster secrets reload")
        }
        Reason::Protocol => {
            let what = Description::new(
                format!(
                    "`{name}` is alive but cannot join: it shares no version of the peer protocol with this node \
                 ({trouble})"
                ),
                "Upgrade the older node.",
            );
            Found::critical("protocol", name, what, STATUS_COMMAND)
        }
        // the alarm `same_name` reports these
        Reason::Namesake | Reason::SameName => return None,
        // Most other reasons are transient, such as an older link or generation.
        _ => return Some(cut(name, status).after(patience.settled)),
    };
    Some(found.after(patience.silence))
}

/// `force-leave` is never the alarm's suggested command, because it can lose sessions that a restart brings back.
fn removal(name: &str) -> String {
    let command = named("brokerctl cluster force-leave", name, "brokerctl cluster force-leave NAME");
    format!(" Only if it is gone for good, run `{command}`, which gives up its sessions that have no replica.")
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    const PATIENCE: Patience = Patience { silence: Duration::from_secs(2), settled: Duration::from_secs(10) };

    /// The alarm for a member `after` seconds after its links closed, and whether the alarm mentions `force-leave`.
    fn said(after: u64, change: impl FnOnce(&mut PeerStatus, Instant)) -> Option<(&'static str, bool)> {
        let gone = Instant::now();
        let now = gone + Duration::from_secs(after);
        let mut status = PeerStatus::new(1, SocketAddr::from(([127, 0, 0, 1], 1)), gone);
        (status.is_proven, status.was_synced) = (true, true);
        status.sight = Sight::Alive;
        change(&mut status, gone);
        if status.is_lost(now, PATIENCE.silence, Duration::from_secs(5)) {
            status.down_since = Some(now);
        }
        let found = alarm("c", &status, false, now, PATIENCE)?;
        assert!(!found.next.contains("force-leave"), "{found:?}");
        Some((found.name, found.what.contains("force-leave c")))
    }

    #[test]
    fn a_killed_member_is_down_and_never_a_partition() {
        let killed =
            |after, sight| said(after, |status, gone| (status.refused_since, status.sight) = (Some(gone), sight));
        assert_eq!(killed(1, Sight::Alive), None, "it may be starting again");
        let look = Some(("member_down", false));
        assert_eq!(killed(3, Sight::Alive), look, "gossip has not noticed yet");
        assert_eq!(killed(12, Sight::Alive), look);
        assert_eq!(killed(12, Sight::Dead), Some(("member_down", true)));
        assert_eq!(killed(20, Sight::Alive).map(|it| it.0), Some("partition"), "a firewall refuses for it");
    }

    #[test]
    fn a_member_that_may_be_alive_is_never_to_be_forgotten() {
        let look = |name| Some((name, false));
        assert_eq!(said(7, |_, _| {}), None, "gossip has not noticed a death yet, if it is one");
        assert_eq!(said(12, |_, _| {}), look("partition"), "UDP reaches it, and TCP does not");
        assert_eq!(said(7, |status, _| status.sight = Sight::Dead), look("member_down"), "silent");
        for reason in [Reason::Clock, Reason::Secret, Reason::Protocol, Reason::Full, Reason::Namesake] {
            for is_theirs in [false, true] {
                let found = said(60, |status, _| {
                    (status.sight, status.objection) = (Sight::Dead, Some(Objection { reason, is_theirs }));
                });
                assert!(found.is_none_or(|(name, removes)| name != "member_down" && !removes), "{reason:?}");
            }
        }
    }
}
