//! Events about acknowledged and dropped messages, which wait here for the rules. Rules run in a later step, because
//! their outputs could change the session that has the event.
//!
//! While a rule selects such events, every message names its publisher. The outputs of these rules name
//! [`RULE_PUBLISHER`], which other nodes and the store keep, and cause no events.

use std::collections::VecDeque;
use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::registry::event_order;
use brokerd_base::time::wall_millis;
use mqtt::message::SharedMessage;
use mqtt::packet::AckKind;
use mqtt::session::Dropped;
use mqtt::{Message, Publisher, Qos};
use rules::MessageEvent;

use crate::worker::parts::rule_runner::RULE_CLIENT_ID;
use crate::worker::sessions::entry::Entry;

/// The limit for the waiting events of a worker. The last event may exceed it, so that any message fits.
const MAX_BYTES: usize = 8 << 20;
pub(crate) const RULE_PUBLISHER: Publisher<'static> = Publisher { client_id: RULE_CLIENT_ID, username: None };

/// The client of an event. Its session may have ended when the rules run.
pub(crate) struct EventClient {
    pub(crate) id: Arc<str>,
    pub(crate) username: Option<Box<str>>,
    pub(crate) identity: Identity,
    pub(crate) port: Option<u16>,
}

pub(crate) struct WaitingEvent {
    pub(crate) kind: MessageEvent,
    pub(crate) reason: Option<&'static str>,
    /// The subscriber, or the publisher of [`MessageEvent::Dropped`] if it has a session here.
    pub(crate) client: Option<EventClient>,
    /// `None` if only the store has it.
    pub(crate) message: Option<SharedMessage>,
    pub(crate) qos: Qos,
    /// In milliseconds since 1970.
    pub(crate) at: u64,
}

impl WaitingEvent {
    /// Consecutive events about one message count it once.
    fn size_beside(&self, neighbour: Option<&Self>) -> usize {
        let other = neighbour.and_then(|it| it.message.as_ref());
        let message = self.message.as_ref().filter(|own| other.is_none_or(|other| !Arc::ptr_eq(own, other)));
        let names = self.client.as_ref().map_or(0, |it| it.id.len() + it.username.as_deref().map_or(0, str::len));
        size_of::<Self>() + names + message.map_or(0, |it| it.heap_size())
    }
}

pub(crate) struct MessageEvents {
    selected: Vec<MessageEvent>,
    /// By [`AckKind`]. One look-up serves PUBREL too, so that an acknowledgement needs no second test.
    is_notable_ack: [bool; 4],
    names_publishers: bool,
    /// What the histories of the cluster record. This node may lack their sections.
    pub(crate) history_filters: Vec<String>,
    waiting: VecDeque<WaitingEvent>,
    bytes: usize,
    /// The events that did not fit, since the last report.
    overflow: Vec<(MessageEvent, usize)>,
    is_scheduled: bool,
}

impl MessageEvents {
    pub(crate) const fn new() -> Self {
        Self {
            selected: Vec::new(),
            is_notable_ack: [false, false, true, false],
            names_publishers: false,
            history_filters: Vec::new(),
            waiting: VecDeque::new(),
            bytes: 0,
            overflow: Vec::new(),
            is_scheduled: false,
        }
    }

    pub(crate) fn configure(&mut self, selected: Vec<MessageEvent>, bridges_need_publishers: bool) {
        self.selected = selected;
        for kind in [AckKind::PubAck, AckKind::PubRec] {
            self.is_notable_ack[kind as usize] = self.selects(MessageEvent::Acked);
        }
        self.names_publishers = bridges_need_publishers || self.is_on();
    }

    pub(crate) const fn is_on(&self) -> bool {
        !self.selected.is_empty()
    }

    pub(crate) fn selects(&self, kind: MessageEvent) -> bool {
        self.selected.contains(&kind)
    }

    /// Whether this is a PUBREL, or may cause an event.
    #[inline]
    pub(crate) const fn is_notable_ack(&self, kind: AckKind) -> bool {
        self.is_notable_ack[kind as usize]
    }

    /// Whether these events or a bridge may need the publisher of a message.
    #[inline]
    pub(crate) const fn names_publishers(&self) -> bool {
        self.names_publishers
    }

    /// Records a message that no subscriber gets.
    pub(crate) fn record_dropped(&mut self, publisher: Option<&Entry>, message: &SharedMessage, reason: &'static str) {
        self.record(MessageEvent::Dropped, Some(reason), publisher, Some(message), message.qos);
    }

    /// Records a message that a session has dropped.
    pub(crate) fn record_session_drop(&mut self, subscriber: &Entry, dropped: &Dropped) {
        // Otherwise each output would displace the next message, whose event has another output.
        if !dropped.displaced_by.as_deref().is_some_and(is_rule_output) {
            self.record_delivery(subscriber, Some(dropped.reason.name()), dropped.message.as_ref(), dropped.qos);
        }
    }

    /// Records a delivery that was dropped for `reason`, or else acknowledged.
    pub(crate) fn record_delivery(
        &mut self,
        subscriber: &Entry,
        reason: Option<&'static str>,
        message: Option<&SharedMessage>,
        qos: Qos,
    ) {
        let kind = if reason.is_some() { MessageEvent::DeliveryDropped } else { MessageEvent::Acked };
        if !subscriber.is_bridge() {
            self.record(kind, reason, Some(subscriber), message, qos);
        }
    }

    fn record(
        &mut self,
        kind: MessageEvent,
        reason: Option<&'static str>,
        client: Option<&Entry>,
        message: Option<&SharedMessage>,
        qos: Qos,
    ) {
        if !self.selects(kind) || message.is_some_and(|it| is_rule_output(it) || is_of_node(it)) {
            return;
        }
        if self.bytes >= MAX_BYTES {
            return match self.overflow.iter_mut().find(|(known, _)| *known == kind) {
                Some((_, count)) => *count += 1,
                None => self.overflow.push((kind, 1)),
            };
        }
        let client = client.map(|entry| EventClient {
            id: entry.session.client_id().clone(),
            username: entry.username().map(Into::into),
            identity: entry.identity.clone(),
            port: entry.conn.as_ref().map(|conn| conn.connected.peer().port()),
        });
        let event = WaitingEvent { kind, reason, client, message: message.cloned(), qos, at: wall_millis() };
        self.bytes += event.size_beside(self.waiting.back());
        self.waiting.push_back(event);
    }

    pub(crate) fn pop(&mut self) -> Option<WaitingEvent> {
        let event = self.waiting.pop_front()?;
        self.bytes -= event.size_beside(self.waiting.front());
        Some(event)
    }

    pub(crate) fn take_overflow(&mut self) -> Vec<(MessageEvent, usize)> {
        std::mem::take(&mut self.overflow)
    }

    /// Returns whether the worker must schedule a run of the rules.
    pub(crate) fn needs_run(&mut self) -> bool {
        !self.waiting.is_empty() && !std::mem::replace(&mut self.is_scheduled, true)
    }

    /// Ends the scheduled run.
    pub(crate) fn end_run(&mut self) {
        self.is_scheduled = false;
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
    }
}

fn is_rule_output(message: &Message) -> bool {
    message.publisher() == Some(RULE_PUBLISHER)
}

/// Whether the node has made this message: a metric, an event about a client, or a row for a bridge.
fn is_of_node(message: &Message) -> bool {
    let is_below = |prefix: &&str| message.topic_bytes().starts_with(prefix.as_bytes());
    ["$SYS/", rules::TOPIC_PREFIX].iter().any(is_below) || event_order(message.id).is_some()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::worker::parts::testing;
    use crate::worker::sessions::table::Slot;

    fn selecting(selected: &[MessageEvent]) -> MessageEvents {
        let mut events = MessageEvents::new();
        events.configure(selected.to_vec(), false);
        events
    }

    #[test]
    fn only_selected_events_are_recorded() {
        let (mut events, message) = (selecting(&[]), Arc::new(Message::new("t", &[], b"x")));
        let kinds = [AckKind::PubAck, AckKind::PubRec, AckKind::PubRel, AckKind::PubComp];
        assert_eq!(kinds.map(|kind| events.is_notable_ack(kind)), [false, false, true, false]);
        assert!(!events.names_publishers());
        events.configure(vec![MessageEvent::Acked], false);
        assert_eq!(kinds.map(|kind| events.is_notable_ack(kind)), [true, true, true, false]);
        events.record_dropped(None, &message, "no_subscribers");
        assert!(events.names_publishers() && !events.needs_run());
        events.record_delivery(
            testing::sessions(&["pump"]).at(Slot(0)).unwrap(),
            None,
            Some(&message),
            Qos::AtLeastOnce,
        );
        assert_eq!([events.needs_run(), events.needs_run()], [true, false]);
    }

    #[test]
    fn outputs_and_messages_of_the_node_cause_no_events() {
        let mut events = selecting(MessageEvent::ALL);
        let mut presence = Message::new("$presence/pump", &[], b"");
        presence.id = brokerd_base::registry::event_id("pump", brokerd_base::registry::Epoch(1), None);
        let output = Message::new("t", &[], b"").with_metadata(mqtt::Metadata::of(Some(RULE_PUBLISHER), ""));
        for message in [output, presence, Message::new("$SYS/x", &[], b""), Message::new("$rule/shop/t", &[], b"")] {
            events.record_dropped(None, &Arc::new(message), "no_subscribers");
        }
        assert!(events.pop().is_none());
    }

    #[test]
    fn events_beyond_the_limit_are_counted() {
        let (mut events, large) =
            (selecting(MessageEvent::ALL), || Arc::new(Message::new("t", &[], &vec![0; MAX_BYTES / 2])));
        let shared = large();
        (0..10).for_each(|_| events.record_dropped(None, &shared, "no_subscribers"));
        (0..3).for_each(|_| events.record_dropped(None, &large(), "no_subscribers"));
        assert_eq!(events.take_overflow(), [(MessageEvent::Dropped, 2)]);
        assert_eq!((std::iter::from_fn(|| events.pop()).count(), events.bytes), (11, 0));
    }
}
