//! A message history that records all messages of a story. At the end, it is checked like a subscriber.

use brokerd_node::broker::Broker;
use guarantees::Exception;

use crate::clock::{self, Millis};
use crate::observations::{Arrival, Kind, Message, Observations};
use crate::world::World;

pub(crate) const NAME: &str = "history";
/// A history rounds the time of a gap up to whole seconds.
const MARKER_PRECISION: Millis = 1000;

#[derive(Clone)]
pub(crate) struct Recorded {
    /// The number and the QoS of each.
    pub(crate) messages: Vec<(usize, u8)>,
    complete_since: Millis,
}

/// `None` if this node does not have the history.
pub(crate) async fn read(broker: &Broker) -> Option<Recorded> {
    let status = broker.workers().local_histories().await.pop()?;
    let complete_since =
        clock::now().saturating_sub(brokerd_base::time::wall_millis().saturating_sub(status.complete_since));
    let (history, mut messages, mut from) = (broker.workers().history(NAME), Vec::new(), 0);
    loop {
        let chunk = history.read(from..u64::MAX, false).await.ok()?;
        let Some(last) = chunk.last() else { return Some(Recorded { messages, complete_since }) };
        from = last.seq + 1;
        for message in chunk.into_iter().filter_map(|one| one.message) {
            messages.push((std::str::from_utf8(message.payload()).ok()?.parse().ok()?, message.qos as u8));
        }
    }
}

/// Uses the last health check of each node. Returns a problem unless exactly one node has the history, and no
/// message is still to arrive.
pub(crate) fn observe(world: &mut World) -> Option<String> {
    let copies: Vec<Recorded> = world.nodes.iter().filter_map(|node| node.process.as_ref()?.history()).collect();
    let [recorded] = &copies[..] else { return Some(format!("{} nodes have the history", copies.len())) };
    let observed = &mut world.observed;
    let subscription = observed.subscriptions.entry(NAME.to_owned()).or_default();
    subscription.confirmed_at = Some(0);
    let arrival = |&(message, qos)| Arrival { message, qos, at: clock::now(), moves: 0, has_dup_flag: false };
    subscription.arrivals = recorded.messages.iter().map(arrival).collect();
    // Only a partition without replicas or an offline store may end the completeness, and no later than the recovery.
    let cause = observed.partitions.last().or(observed.history_outage.as_ref());
    let latest_gap = cause.map(|time| time.end).or(observed.messages.first().map(|first| first.sent_at))?;
    if recorded.complete_since > latest_gap.saturating_add(MARKER_PRECISION) {
        return Some(format!(
            "the history claims a gap at {} without a cause",
            clock::seconds(recorded.complete_since)
        ));
    }
    for number in 0..observed.messages.len() {
        let message = &observed.messages[number];
        let is_admitted = message.sent_at < recorded.complete_since;
        if Exception::HistoryGap.applies_if(is_admitted && may_have_ended_with_node(observed, message))
            || Exception::HistoryOffline.applies_if(is_admitted && may_have_met_offline_store(observed, message))
        {
            observed.excused.insert((number, NAME.to_owned()));
        }
    }
    crate::check::missing_messages(observed).pop().map(|violation| violation.text)
}

/// Whether the message may have waited behind a partition, on a node that then stopped.
fn may_have_ended_with_node(observed: &Observations, message: &Message) -> bool {
    let acknowledged_at = message.acknowledged_at.unwrap_or(Millis::MAX);
    let mut partitions = observed.partitions_before_stops.iter();
    message.publisher == crate::play::partition::ROAMING_PUBLISHER
        && partitions.any(|time| time.start <= acknowledged_at && message.sent_at <= time.end)
}

/// Whether the message may have been published while both copies of the history were down.
fn may_have_met_offline_store(observed: &Observations, message: &Message) -> bool {
    let Some(outage) = &observed.history_outage else { return false };
    let is_published_later = matches!(message.kind, Kind::Delayed | Kind::Will);
    is_published_later || message.acknowledged_at.is_none_or(|at| outage.start <= at)
}

/// The node that had the history at the last health check.
pub(crate) fn node(world: &World) -> Option<usize> {
    world.nodes.iter().position(|node| node.process.as_ref().is_some_and(|process| process.history().is_some()))
}
