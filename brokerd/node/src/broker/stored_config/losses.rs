//! The messages on this node that new values of a bridge or a history would delete.

use brokerd_base::time::wall_millis;
use brokerd_config::stored::Unit;
use brokerd_config::{Bridge, History, Running};
use brokerd_engine::worker::{BRIDGE_NOTES, Workers};

use super::check::{bridge, history};

/// The values of a bridge or a history before and after a change. Without an old value, its messages may have been kept.
#[derive(Clone, Copy)]
pub(super) enum QueueChange<'r> {
    BridgeDeletion(&'r str),
    HistoryDeletion(&'r str),
    Bridge { old: Option<&'r Bridge>, new: &'r Bridge },
    History { old: Option<&'r History>, new: &'r History },
}

pub(super) enum Effect {
    Loss(String),
    Warning(String),
}

impl<'r> QueueChange<'r> {
    /// `None` for other units, and for a removal that keeps the messages.
    pub(super) fn of(unit: &'r str, running: &'r Running, next: &'r Running, deletes_data: bool) -> Option<Self> {
        Some(match Unit::parse(unit).ok()? {
            Unit::Bridge(name) if deletes_data => Self::BridgeDeletion(name),
            Unit::History(name) if deletes_data => Self::HistoryDeletion(name),
            Unit::Bridge(name) => Self::Bridge { old: bridge(running, name), new: bridge(next, name)? },
            Unit::History(name) => Self::History { old: history(running, name), new: history(next, name)? },
            _ => return None,
        })
    }

    /// Whether the change deletes messages if there are enough of them.
    pub(super) fn can_delete(self) -> bool {
        match self {
            Self::BridgeDeletion(_) | Self::HistoryDeletion(_) => true,
            Self::Bridge { old: None, .. } | Self::History { old: None, .. } => true,
            Self::Bridge { old: Some(old), new } => {
                shrinks(Some(old), new, queue_limit)
                    || shrinks(Some(old), new, dead_letter_limit)
                    || drops_topic(old, new)
            }
            Self::History { old: Some(old), new } => new.keep < old.keep || new.max_bytes < old.max_bytes,
        }
    }

    pub(super) async fn effects(self, workers: &Workers) -> Vec<Effect> {
        let loss = match self {
            Self::BridgeDeletion(name) => all_of_bridge(workers, name).await,
            Self::HistoryDeletion(name) => {
                let recorded = workers.backlog(workers.history(name).client_id()).await.map_or(0, |it| it.messages());
                (recorded > 0).then(|| format!("{recorded} recorded messages"))
            }
            Self::Bridge { old, new } => return bridge_effects(workers, old, new).await,
            Self::History { new, .. } => oldest_of_history(workers, new).await,
        };
        loss.map(Effect::Loss).into_iter().collect()
    }
}

/// What a reload of the files would delete on this node.
pub(in crate::broker) async fn of_reload(workers: &Workers, running: &Running, next: &Running) -> Vec<String> {
    let bridges = next.config().bridges.iter().filter(|new| bridge(running, &new.name) != Some(*new));
    let histories = next.config().histories.iter().filter(|new| history(running, &new.name) != Some(*new));
    let mut units: Vec<String> = bridges.map(|it| format!("bridges.{}", it.name)).collect();
    units.extend(histories.map(|it| format!("history.{}", it.name)));
    let mut losses = Vec::new();
    for unit in &units {
        let Some(change) = QueueChange::of(unit, running, next, false).filter(|it| it.can_delete()) else { continue };
        for effect in change.effects(workers).await {
            if let Effect::Loss(loss) = effect {
                losses.push(format!("{unit}: {loss}"));
            }
        }
        if super::check::is_in_force(running, unit) && workers.may_lack_sessions().await {
            losses.push(uncounted(unit));
        }
    }
    losses
}

pub(super) fn uncounted(unit: &str) -> String {
    format!("{unit}: possibly some of its messages, which no node can count now, for example during a failover")
}

/// Whether the bridge begins to drop the messages beyond a size. One that refuses new messages drops none, and may have
/// more than its limit.
fn shrinks(old: Option<&Bridge>, new: &Bridge, limit: fn(&Bridge) -> usize) -> bool {
    !new.refuses && old.is_none_or(|old| old.refuses || limit(new) < limit(old))
}

fn queue_limit(bridge: &Bridge) -> usize {
    bridge.queue_bytes.unwrap_or(usize::MAX)
}

fn dead_letter_limit(bridge: &Bridge) -> usize {
    bridge.rejected_bytes.unwrap_or(brokerd_config::MIN_DEAD_LETTERS)
}

fn drops_topic(old: &Bridge, new: &Bridge) -> bool {
    old.topics.iter().any(|line| line.goes_out && !new.topics.contains(line))
}

/// For a queue that was kept without its section.
async fn has_other_topics(workers: &Workers, new: &Bridge) -> bool {
    let subscriptions = workers.subscriptions_of(&new.session()).await.unwrap_or_default();
    let lines = new.lines();
    let is_wanted = |filter: &str| lines.iter().any(|line| line.goes_out && line.here.filter == filter);
    subscriptions.iter().any(|it| !it.filter.starts_with(BRIDGE_NOTES) && !is_wanted(&it.filter))
}

async fn all_of_bridge(workers: &Workers, name: &str) -> Option<String> {
    let session = format!("$bridge/{name}");
    let waiting = workers.bridge_queue(&session).await.map_or(0, |queue| queue.waiting);
    let rejected = workers.dead_letters(&session).await.map_or(0, |it| it.messages());
    (waiting + rejected > 0).then(|| format!("{waiting} waiting and {rejected} rejected messages"))
}

async fn bridge_effects(workers: &Workers, old: Option<&Bridge>, new: &Bridge) -> Vec<Effect> {
    let queue = workers.bridge_queue(&new.session()).await.unwrap_or_default();
    let rejected = workers.dead_letters(&new.session()).await.unwrap_or_default();
    let mut effects = Vec::new();
    if shrinks(old, new, queue_limit) && queue.bytes > queue_limit(new) as u64 {
        effects.push(Effect::Loss(format!(
            "the oldest of {} waiting messages, which exceed `queue_bytes`",
            queue.waiting
        )));
    }
    if shrinks(old, new, dead_letter_limit) && rejected.bytes > dead_letter_limit(new) as u64 {
        let count = rejected.messages();
        effects.push(Effect::Loss(format!("the oldest of {count} rejected messages, which exceed `rejected_bytes`")));
    }
    let loses_topic = match old {
        Some(old) => drops_topic(old, new),
        None => has_other_topics(workers, new).await,
    };
    if loses_topic && queue.waiting > 0 {
        let unmatched = format!("those of {} waiting messages that `topic` no longer matches", queue.waiting);
        effects.push(if queue.bytes + rejected.bytes > dead_letter_limit(new) as u64 {
            Effect::Loss(format!("{unmatched}, unless they fit into the dead-letter queue"))
        } else {
            Effect::Warning(format!("{unmatched} move to the dead-letter queue"))
        });
    }
    effects
}

async fn oldest_of_history(workers: &Workers, new: &History) -> Option<String> {
    let status = workers.local_histories().await.into_iter().find(|it| it.name == new.name && it.messages > 0)?;
    let age = u128::from(wall_millis().saturating_sub(status.oldest_at));
    let is_too_old = new.keep < status.keep && age > new.keep.as_millis();
    (is_too_old || status.bytes > new.max_bytes).then(|| format!("the oldest of {} recorded messages", status.messages))
}
