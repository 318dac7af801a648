//! Takes messages of a shared subscription back from a session, for other members of the group.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use super::entry::Entry;
use super::outbound::Outbound;
use super::queue_bound::record_removal;
use super::{Outputs, Session};
use crate::Message;
use crate::message::SharedMessage;

/// What happens to one message in [`Session::reclaim_where`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reclaim {
    /// The message leaves the session.
    Take,
    /// The message stays.
    Keep,
    /// The message and all later ones stay.
    Stop,
}

impl Session {
    /// Takes back the queued messages of a shared subscription, for another member of the group. With `in_flight`, this
    /// includes unacknowledged QoS 1 messages, and QoS 2 messages that no socket has taken.
    #[must_use]
    pub fn reclaim(&mut self, serial: u32, in_flight: bool, out: &mut Outputs) -> Vec<SharedMessage> {
        self.reclaim_where(serial, in_flight, |_| Reclaim::Take, out)
    }

    /// Like [`Self::reclaim`], but asks `decide` about each message, in sending order.
    #[must_use]
    pub fn reclaim_where(
        &mut self,
        serial: u32,
        in_flight: bool,
        mut decide: impl FnMut(&Message) -> Reclaim,
        out: &mut Outputs,
    ) -> Vec<SharedMessage> {
        let Some(serial) = NonZeroU32::new(serial) else { return Vec::new() };
        let mut decide = |entry: &Entry| match &entry.body {
            Some(body) if body.shared == Some(serial) => decide(&body.message),
            _ => Reclaim::Keep,
        };
        let mut reclaimed = if in_flight { self.outbound.reclaim_in_flight(&mut decide, out) } else { Vec::new() };
        if let Some(queue) = self.outbound.queue.existing() {
            for entry in queue.extract_in_order(decide) {
                record_removal(&entry, &mut out.changes);
                reclaimed.extend(entry.body.map(|delivery| delivery.message));
            }
        }
        reclaimed
    }

    /// The serials of the shared subscriptions whose messages [`Self::reclaim`] can take. Only loaded bodies count.
    #[must_use]
    pub fn reclaimable_serials(&self) -> BTreeSet<u32> {
        let in_flight = self.outbound.in_flight.iter().filter(|one| one.may_move()).map(|one| &one.entry);
        let entries = in_flight.chain(self.outbound.queue.iter());
        entries.filter_map(|entry| Some(entry.body.as_ref()?.shared?.get())).collect()
    }

    /// See [`Self::flow`].
    #[must_use]
    pub fn is_flowing(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.has_backpressure)
    }
}

impl Outbound {
    fn reclaim_in_flight(
        &mut self,
        mut decide: impl FnMut(&Entry) -> Reclaim,
        out: &mut Outputs,
    ) -> Vec<SharedMessage> {
        let mut reclaimed = Vec::new();
        let sent = usize::from(self.sent);
        let mut at = 0;
        self.in_flight.retain(|one| {
            let is_taken = one.may_move() && decide(&one.entry) == Reclaim::Take;
            self.sent -= u16::from(is_taken && at < sent);
            at += 1;
            if is_taken {
                record_removal(&one.entry, &mut out.changes);
                reclaimed.extend(one.entry.body.as_ref().map(|delivery| delivery.message.clone()));
            }
            !is_taken
        });
        reclaimed
    }
}
