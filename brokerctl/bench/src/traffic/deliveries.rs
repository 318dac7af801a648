//! Checks deliveries: each message arrives once, in its publisher's order.

use super::plan::{FilterLayout, ThreadPartition, TrafficPlan};
use crate::seen::{Arrival, SeenSequences};
use crate::template::PayloadStamp;

#[derive(Debug)]
pub(crate) struct Deliveries {
    filters: FilterLayout,
    publishers: usize,
    first_publisher: usize,
    /// By subscriber and publisher, or by publisher alone if each message has a single receiver.
    seen: Vec<SeenSequences>,
    /// For shared subscriptions: one above the highest number, by member and publisher.
    next: Vec<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Good,
    OutOfOrder,
    Duplicate,
    /// Sent by another run.
    Foreign,
}

impl Deliveries {
    pub(crate) fn new(plan: &TrafficPlan, share: &ThreadPartition) -> Self {
        let pairs = share.subscribers * share.publishers;
        let (seen, next) = match plan.filters {
            _ if share.subscribers == 0 => (0, 0),
            FilterLayout::Paired(_) => (share.publishers, 0),
            FilterLayout::Each | FilterLayout::All => (pairs, 0),
            FilterLayout::Shared => (share.publishers, pairs),
        };
        let (seen, next) = (vec![SeenSequences::default(); seen], vec![0; next]);
        let (publishers, first_publisher) = (share.publishers, share.first_publisher);
        Self { filters: plan.filters, publishers, first_publisher, seen, next }
    }

    /// Records a message. Also returns the publisher's index in this partition.
    pub(crate) fn record(&mut self, subscriber: usize, stamp: PayloadStamp) -> (Delivery, usize) {
        let publisher = (stamp.publisher as usize).wrapping_sub(self.first_publisher);
        let is_paired = matches!(self.filters, FilterLayout::Paired(_));
        let is_ours = publisher < self.publishers && (!is_paired || publisher == subscriber);
        if !is_ours {
            return (Delivery::Foreign, 0);
        }
        let pair = subscriber * self.publishers + publisher;
        let flow = match self.filters {
            FilterLayout::Paired(_) | FilterLayout::Shared => publisher,
            FilterLayout::Each | FilterLayout::All => pair,
        };
        let arrival = self.seen[flow].record(stamp.sequence);
        let delivery = match (arrival, self.next.get_mut(pair)) {
            (Arrival::Duplicate, _) => Delivery::Duplicate,
            // Some members of a group are ahead of others, but each member sees the publisher's order.
            (_, Some(next)) if stamp.sequence < *next => Delivery::OutOfOrder,
            (_, Some(next)) => {
                *next = stamp.sequence + 1;
                Delivery::Good
            }
            (Arrival::Late, None) => Delivery::OutOfOrder,
            (Arrival::InOrder, None) => Delivery::Good,
        };
        (delivery, publisher)
    }
}
