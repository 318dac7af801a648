//! Moves a session to another process: exports it page by page, and rebuilds it there.

use super::entry::Entry;
use super::outbound::{Bodies, Outbound};
use super::queue::{Priorities, Queue};
use super::window::InFlight;
use super::{Delivery, MessageMeta, Session, SessionLimits, Stage};
use crate::PacketId;

/// A message of a migrating session. It has no body if the client sent PUBREC, or if only the store has the body.
pub type Moving = (MessageMeta, Option<Delivery>);

impl Session {
    /// Prepares a session that is not stored for an export by page. Its messages get sequence numbers and keep their
    /// bodies. The changes that the session then reports must not be stored.
    pub fn number(&mut self) {
        self.outbound.hold_bodies();
        if !self.is_kept() {
            self.keep(true);
            self.outbound.bodies = Bodies::OnlyInMemory;
            self.outbound.assign_seqs();
        }
    }

    /// Ends the export of a session that is not stored. A history keeps its numbers, because searches use them.
    pub fn unnumber(&mut self) {
        if !self.is_history() {
            self.keep(false);
            self.outbound.bodies = Bodies::Held;
            self.outbound.clear_seqs();
        }
    }

    /// QoS 2 identifiers of the client whose PUBREL has not come. Excludes messages that may still be refused,
    /// because the next owner would acknowledge their repetition.
    pub fn received_ids(&self) -> impl Iterator<Item = PacketId> {
        self.inbound.received()
    }

    /// Returns messages after sequence number `after`, in order, and whether more follow. A page has at most `most`
    /// messages, and ends once it has `bytes` bytes, or before [`Self::uncounted_after`].
    #[must_use]
    pub fn page(&self, after: u64, most: usize, bytes: usize) -> (Vec<Moving>, bool) {
        self.outbound.page(after, self.outbound.queue.unread_runs().next().map(|run| run.seq), most, bytes)
    }

    /// Like [`Self::page`], but leaves out the segments, which stay where they are. It ends before
    /// [`Self::own_uncounted_after`].
    #[must_use]
    pub fn own_page(&self, after: u64, most: usize, bytes: usize) -> (Vec<Moving>, bool) {
        self.outbound.page(after, self.outbound.queue.first_uncounted().map(|run| run.seq), most, bytes)
    }

    /// Appends a message. Call this in the order of the sequence numbers, for a session without a connection.
    pub fn append(&mut self, message: MessageMeta, body: Option<Delivery>, limits: &SessionLimits) {
        self.outbound.append(message, body, &limits.queue.priorities);
    }

    /// The sequence number of the last message.
    #[must_use]
    pub const fn last_seq(&self) -> u64 {
        self.outbound.last_seq
    }
}

impl Outbound {
    fn assign_seqs(&mut self) {
        let places = self.in_flight.iter_mut().map(|one| &mut one.entry).chain(self.queue.iter_mut());
        for place in places {
            self.last_seq += 1;
            place.seq = self.last_seq;
        }
    }

    fn clear_seqs(&mut self) {
        self.last_seq = 0;
        let places = self.in_flight.iter_mut().map(|one| &mut one.entry).chain(self.queue.iter_mut());
        places.for_each(|place| place.seq = 0);
    }

    fn page(&self, after: u64, uncounted: Option<u64>, most: usize, bytes: usize) -> (Vec<Moving>, bool) {
        let is_listed = |seq| seq > after && uncounted.is_none_or(|from| seq < from);
        let in_flight = self.in_flight.iter().filter(|one| is_listed(one.entry.seq));
        let mut page = self.queue.between(after, uncounted.unwrap_or(u64::MAX), most.saturating_add(1));
        page.extend(in_flight.flat_map(|one| one.entry.messages(one.stage())));
        page.sort_unstable_by_key(|(meta, _)| meta.seq);
        let mut size = 0;
        let fits = |(meta, _): &&(MessageMeta, _)| {
            let is_room = size < bytes;
            size += meta.size;
            is_room
        };
        let messages: Vec<_> =
            page.iter().take(most).take_while(fits).map(|(meta, body)| (*meta, body.cloned())).collect();
        let has_more = messages.len() < page.len() || uncounted.is_some();
        (messages, has_more)
    }

    pub(super) fn append(&mut self, message: MessageMeta, body: Option<Delivery>, priorities: &Priorities) {
        let MessageMeta { seq, qos, size, expires_at, stage } = message;
        self.last_seq = self.last_seq.max(seq);
        let rank = Queue::rank(body.as_ref().map_or("", |body| body.message.topic()), priorities);
        let place = match body {
            Some(body) => Entry::new(seq, body),
            None => Entry::without_body(seq, qos, size, expires_at),
        };
        let in_flight = match stage {
            Stage::Queued => return self.queue.push(place, rank, priorities),
            Stage::Sent(id) => InFlight::new(id, false, place),
            Stage::Released(id) => InFlight::new(id, true, place),
        };
        self.last_id = in_flight.id.get(); // approximately the last identifier
        self.in_flight.push(in_flight);
    }
}

impl InFlight {
    pub(super) const fn stage(&self) -> Stage {
        if self.is_released { Stage::Released(self.id) } else { Stage::Sent(self.id) }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;

    use super::*;
    use crate::session::{Outputs, QueueLimits, WhenFull};
    use crate::{Message, Qos, Time, Version};

    fn limits() -> SessionLimits {
        let priorities = Priorities::new([("high".into(), 9)], false);
        let (when_full, qos0, slow_qos0) = (WhenFull::DropNewest, true, true);
        let queue = QueueLimits {
            depth: 100,
            bytes: 1 << 20,
            flowing_bytes: 0,
            when_full,
            qos0,
            slow_qos0,
            priorities,
            page: 0,
            sharing: None,
        };
        SessionLimits {
            queue,
            write_buffer: 1 << 16,
            max_subscriptions: 0,
            max_subscription_bytes: usize::MAX,
            capabilities: crate::session::Capabilities::default(),
            auth_timeout: 0,
            forward_control_characters: false,
            gets_bridge_header: false,
        }
    }

    fn deliver(session: &mut Session, topic: &str, payload: u8) {
        let message = Arc::new(Message::new(topic, &[], &[payload]));
        let (qos, tags) = (Qos::AtLeastOnce, crate::Tags::default());
        let delivery = Delivery { message, qos, retain: false, tags, shared: None };
        session.deliver(&delivery, &limits(), Time(0), &mut Outputs::default());
    }

    fn session() -> Session {
        Session::new("panel".into(), Version::V5, 1, Time(0))
    }

    #[test]
    fn moved_session_keeps_its_order() {
        let mut before = session();
        for number in 0..5 {
            deliver(&mut before, if number % 2 == 0 { "low" } else { "high" }, number);
        }
        before.number();
        deliver(&mut before, "low", 9);
        let mut after = session();
        after.keep(true);
        let (mut last, mut pages) = (0, 0);
        loop {
            let (page, has_more) = before.page(last, 2, 1 << 20);
            last = page.last().unwrap().0.seq;
            page.into_iter().for_each(|(message, body)| after.append(message, body, &limits()));
            pages += 1;
            if !has_more {
                break;
            }
        }
        after.unnumber();
        let mut payloads = Vec::new();
        while let Some(place) = after.outbound.queue.pop() {
            assert_eq!(place.seq, 0);
            payloads.push(place.body.unwrap().message.payload()[0]);
        }
        assert_eq!((payloads, pages), (vec![1, 3, 0, 2, 4, 9], 3));
    }

    #[test]
    fn page_has_at_least_one_message() {
        let mut session = session();
        (0..3).for_each(|number| deliver(&mut session, "low", number));
        session.number();
        let (page, has_more) = session.page(0, 100, 1);
        assert_eq!((page.len(), has_more), (1, true));
        let (page, has_more) = session.page(1, 100, 1 << 20);
        assert_eq!((page.len(), has_more), (2, false));
    }
}
