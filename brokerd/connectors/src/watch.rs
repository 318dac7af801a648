//! Counts the queues of the bridges once a second, and raises alarms.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::alarms::{AlarmCause, Board, Description};
use brokerd_config::Bridge;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Bridges, State};

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a dropped message causes an alarm.
const DROP_ALARM_TIME: Duration = Duration::from_secs(600);
const LIST_COMMAND: &str = "brokerctl bridges list";

pub(super) async fn run(bridges: Arc<Bridges>, alarms: Arc<Board>, stop: CancellationToken) {
    // For each bridge: its dropped messages, and when their number last grew.
    let mut drops: HashMap<String, (u64, Option<Instant>)> = HashMap::new();
    while tokio::time::timeout(INTERVAL, stop.cancelled()).await.is_err() {
        bridges.count_waiting().await;
        let (all, now, mut found) = (bridges.all(), Instant::now(), Vec::new());
        drops.retain(|name, _| all.iter().any(|running| running.bridge.name == *name));
        for running in all {
            let (bridge, state) = (&running.bridge, running.status.state());
            let (dropped, at) = drops.entry(bridge.name.clone()).or_default();
            if std::mem::replace(dropped, state.dropped) < state.dropped {
                *at = Some(now);
            }
            let has_dropped = at.is_some_and(|at| now - at < DROP_ALARM_TIME);
            let causes =
                [down_alarm(bridge, &state), full_alarm(bridge, &state, has_dropped), refused_alarm(bridge, &state)];
            found.extend(causes.into_iter().flatten());
        }
        alarms.report("bridges", found, now);
    }
}

fn percent(state: &State) -> u64 {
    (state.waiting_bytes * 100 / state.queue_limit.max(1)).min(100)
}

fn down_alarm(bridge: &Bridge, state: &State) -> Option<AlarmCause> {
    let what = Description::new(
        format!("the bridge {} is down: {}", bridge.name, state.alarm.as_ref()?),
        "Fix the target, or correct the bridge's settings. The bridge tries again automatically.",
    );
    let what = what.field("queued_messages", state.waiting).field("queue_percent", percent(state));
    Some(AlarmCause::critical("bridge_down", &bridge.name, what, LIST_COMMAND))
}

fn full_alarm(bridge: &Bridge, state: &State, has_dropped: bool) -> Option<AlarmCause> {
    let (name, percent) = (&bridge.name, percent(state));
    let more = match bridge.queue_bytes {
        Some(_) => format!("raise bridges.{name}.queue_bytes"),
        None => "give the node more space".to_owned(),
    };
    let what = if has_dropped {
        let statement = format!("the bridge {name} has dropped messages that expired or had no room");
        let remedy = format!("Fix the target, or {more}. For dead letters, raise bridges.{name}.rejected_bytes.");
        Description::new(statement, remedy).field("total_dropped_messages", state.dropped)
    } else if percent >= 50 && !(bridge.refuses && percent >= 100) {
        // A full queue that refuses messages has an alarm of its own.
        let then = match bridge.refuses {
            true => "publishers are refused, unless you choose when_full = \"drop_oldest\"",
            false => "the oldest are dropped",
        };
        let remedy = format!("While it is full, {then}. Fix the target, or {more}.");
        Description::new(format!("the queue of the bridge {name} is at least half full"), remedy)
    } else {
        return None;
    };
    let what = what.field("queued_messages", state.waiting).field("queue_percent", percent);
    Some(AlarmCause::warning("bridge_full", name, what, LIST_COMMAND))
}

fn refused_alarm(bridge: &Bridge, state: &State) -> Option<AlarmCause> {
    let name = &bridge.name;
    if state.rejected > 0 {
        let full = if state.is_dead_letter_queue_full { "full " } else { "" };
        let what = Description::new(
            format!("the {full}dead-letter queue of the bridge {name} has {}", state.last_rejected),
            "Fix the publisher, the rule or the receiving side. Then retry the messages, or drop them.",
        );
        let next = format!("brokerctl bridges rejected {name}");
        let what = what.field("rejected_messages", state.rejected);
        return Some(AlarmCause::warning("bridge_refused", name, what, next));
    }
    let (what, _) = state.refusal.as_ref().filter(|(_, at)| at.elapsed() < DROP_ALARM_TIME)?;
    let what = Description::new(
        format!("the bridge {name} has dropped {what}"),
        "Check the `topic` lines of all bridges on its way, and the subscriptions at the other broker.",
    );
    Some(AlarmCause::warning("bridge_refused", name, what.field("total_dropped_messages", state.refused), LIST_COMMAND))
}
