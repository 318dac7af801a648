//! Keeps the events about a client in order. The node drops late events when they come in, but two threads can pass that
//! check in one order and reach a worker in the other.

use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::registry::{Epoch, Recent, event_order};
use mqtt::MessageId;

/// For the hash of each client id, the latest connection of which this worker has delivered an event.
#[derive(Default)]
pub(crate) struct EventOrder(Recent<u64, Epoch>);

impl EventOrder {
    /// Records a message. Returns false for an event that follows an event of a later connection.
    #[inline]
    pub(crate) fn admits(&mut self, id: MessageId, counters: &Counters) -> bool {
        id.worker < MessageId::EVENTS || self.admits_event(id, counters)
    }

    #[cold]
    fn admits_event(&mut self, id: MessageId, counters: &Counters) -> bool {
        let Some((epoch, _)) = event_order(id) else { return true };
        let latest = self.0.get(&id.origin).map_or(epoch, |known| epoch.max(*known));
        self.0.note(id.origin, latest);
        counters.add(Counter::LateEvents, u64::from(latest != epoch));
        latest == epoch
    }
}

#[cfg(test)]
mod tests {
    use brokerd_base::registry::{event_id, will_id};

    use super::*;

    #[test]
    fn events_of_earlier_connection_are_dropped() {
        let (mut order, counters) = (EventOrder::default(), brokerd_base::metrics::Metrics::default().block());
        let events = [("a", 1, Some(1)), ("a", 2, Some(2)), ("a", 1, None), ("b", 1, None), ("a", 2, None)];
        let admitted =
            events.map(|(client, epoch, number)| order.admits(event_id(client, Epoch(epoch), number), &counters));
        assert_eq!(admitted, [true, true, false, true, true]);
        assert!(order.admits(will_id("a", Epoch(1)), &counters));
        assert_eq!(counters.get(Counter::LateEvents), 1);
    }
}
