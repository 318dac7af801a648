//! Looks at the queues of the bridges once a second, and raises alarms.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use super::{Bridges, Phase, State};
use crate::alarms::{Board, Description, Found};
use crate::config::Bridge;

const LOOK: Duration = Duration::from_secs(1);
/// A bridge that connects again sooner causes no alarm.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a refused message causes an alarm.
const REFUSAL: Duration = Duration::from_secs(600);
const NEXT: &str = "brokerctl bridges list";

pub(super) async fn run(bridges: Arc<Bridges>, alarms: Arc<Board>, stop: CancellationToken) {
    while tokio::time::timeout(LOOK, stop.cancelled()).await.is_err() {
        bridges.count_waiting().await;
        let found = bridges.all.iter().flat_map(|(bridge, status)| troubles(bridge, &status.state()));
        alarms.report("bridges", found.collect(), Instant::now());
    }
}

fn troubles(bridge: &Bridge, state: &State) -> impl Iterator<Item = Found> + use<> {
    let (name, most) = (&bridge.name, bridge.queue_bytes as u64);
    let percent = (state.waiting_bytes * 100 / most).min(100);
    let down = (state.phase == Phase::Down).then(|| {
        let what = Description::new(
            format!("the bridge {name} is down: {}", state.why),
            "Fix the target, or correct the bridge's settings. The bridge reconnects automatically.",
        )
        .field("queued_messages", state.waiting)
        .field("queue_percent", percent);
        Found::critical("bridge_down", name, what, NEXT).after(PATIENCE)
    });
    // A full queue that refuses messages has an alarm of its own.
    let is_shown = percent >= 50 && !(bridge.refuses && percent >= 100);
    let full = is_shown.then(|| {
        let then = if bridge.refuses { "publishers are refused" } else { "the oldest are dropped" };
        let what = Description::new(
            format!("the queue of the bridge {name} is at least half full"),
            format!("While it is full, {then}. Fix the target, or raise bridges.{name}.queue_bytes."),
        )
        .field("queued_messages", state.waiting)
        .field("queue_percent", percent);
        Found::warning("bridge_full", name, what, NEXT)
    });
    let refusal = state.refusal.as_ref().filter(|(_, at)| at.elapsed() < REFUSAL).map(|(what, _)| {
        let what = Description::new(
            format!("the bridge {name} has dropped {what}"),
            "Change the publisher, or make the receiving side accept such messages.",
        )
        .field("total_dropped_messages", state.refused);
        Found::warning("bridge_refused", name, what, NEXT)
    });
    down.into_iter().chain(full).chain(refusal)
}
