//! A message history that records all messages of a story. At the end, it is checked like a subscriber.

use brokerd::broker::Broker;
use guarantees::Exception;

use crate::clock::{self, Millis};
use crate::observations::{Arrival, Kind};
use crate::story::StoryFamily;
use crate::world::World;

pub(crate) const NAME: &str = "history";

#[derive(Clone)]
pub(crate) struct Recorded {
    /// The number and the QoS of each.
    messages: Vec<(usize, u8)>,
    complete_since: Millis,
}

/// `None` if this node does not have the history.
pub(crate) async fn read(broker: &Broker) -> Option<Recorded> {
    let status = broker.workers().local_histories().await.pop()?;
    let complete_since =
        clock::now().saturating_sub(brokerd::time::wall_millis().saturating_sub(status.complete_since));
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
pub(crate) fn observe(world: &mut World, theme: StoryFamily) -> Option<String> {
    let copies: Vec<Recorded> = world.nodes.iter().filter_map(|node| node.process.as_ref()?.history()).collect();
    let [recorded] = &copies[..] else { return Some(format!("{} nodes have the history", copies.len())) };
    let observed = &mut world.observed;
    let subscription = observed.subscriptions.entry(NAME.to_owned()).or_default();
    // In that theme, a node without replicas may stop while it holds messages for the history, which must then admit a gap.
    subscription.confirmed_at = Some(if theme == StoryFamily::Partition { recorded.complete_since } else { 0 });
    let arrival = |&(message, qos)| Arrival { message, qos, at: clock::now(), moves: 0, has_dup_flag: false };
    subscription.arrivals = recorded.messages.iter().map(arrival).collect();
    // The story does not know whether the history was on the failing node.
    let of_clean_session = |number: &usize| {
        let message = &observed.messages[*number];
        Exception::CleanWillMissed.applies_if(message.kind == Kind::Will && !message.is_publisher_persistent)
    };
    observed
        .excused_wills
        .extend((0..observed.messages.len()).filter(of_clean_session).map(|it| (it, NAME.to_owned())));
    crate::check::missing_messages(observed).pop().map(|violation| violation.text)
}
