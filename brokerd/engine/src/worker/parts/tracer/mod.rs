//! What a worker records for `brokerctl trace`, for OpenTelemetry and for topic watches. While all of these are off,
//! each packet costs one check.

pub(crate) mod deliveries;
pub(crate) mod spans;

use std::sync::Arc;

use brokerd_base::trace;
use brokerd_base::trace::sampler::Sampler;
use brokerd_base::trace::{EventContext, Fields, MessageTraces, Traces};
use mqtt::mountpoint::mount_topic;
use mqtt::packet::{Connect, Packet};
use platform::hash::HashMap;

use crate::listener::Connected;
use crate::worker::parts::client_log::ClientInfo;
use crate::worker::sessions::table::{SessionHandle, Sessions, Slot};

pub(crate) struct Tracer {
    /// Shared by all workers. Referenced here too, because every packet checks for active traces.
    traces: Arc<Traces>,
    /// How far the write buffers were traced, by slot.
    positions: HashMap<Slot, OutputPosition>,
    /// Changes when traces start again after a pause, which invalidates the positions.
    generation: u64,
    spans: Option<Arc<MessageTraces>>,
    topics: Sampler,
}

#[derive(Clone, Copy)]
pub(crate) struct OutputPosition {
    session: SessionHandle,
    /// The traced bytes, and the length of the buffer at that time.
    traced: usize,
    length: usize,
}

pub(crate) fn event_context(sessions: &Sessions, slot: Slot) -> EventContext<'_> {
    sessions.at(slot).map_or_else(EventContext::default, |entry| EventContext {
        client: Some(entry.session.client_id()),
        user: entry.username(),
        ip: Some(entry.identity.ip()),
        ..EventContext::default()
    })
}

impl Tracer {
    pub(crate) fn new(traces: &Arc<Traces>) -> Self {
        let (spans, topics) = (traces.ways().cloned(), Sampler::default());
        Self { traces: traces.clone(), positions: HashMap::default(), generation: 0, spans, topics }
    }

    /// Whether a trace is active. Check this before calling a `#[cold]` method.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.traces.are_on()
    }

    #[inline]
    pub(crate) const fn topic_sampler(&mut self) -> &mut Sampler {
        &mut self.topics
    }

    #[cold]
    pub(crate) fn event(
        &self,
        sessions: &Sessions,
        slot: Slot,
        event: &'static str,
        topic: Option<&str>,
        fill: impl Fn(&mut Fields),
    ) {
        self.traces.tell(&EventContext { topic, ..event_context(sessions, slot) }, event, |fields| {
            fields.text_if("topic", topic);
            fill(fields);
        });
    }

    #[cold]
    pub(crate) fn packet_received(&self, sessions: &Sessions, slot: Slot, packet: &Packet<'_>) {
        let topic = match packet {
            Packet::Publish(publish) => Some(publish.topic).filter(|topic| !topic.is_empty()),
            _ => None,
        };
        // All other events have the topic with its mountpoint.
        let (mountpoint, mut buffer) = (sessions.at(slot).and_then(|entry| entry.identity.mountpoint()), String::new());
        let topic = match topic.zip(mountpoint) {
            Some((topic, mountpoint)) => Some(mount_topic(mountpoint, topic, &mut buffer)),
            None => topic,
        };
        let about = EventContext { topic, ..event_context(sessions, slot) };
        self.traces.tell(&about, "received", |fields| trace::describe_packet(packet, fields));
    }

    #[cold]
    pub(crate) fn connect_received(&self, connected: &Connected, connect: &Connect<'_>, session_id: Option<&str>) {
        let client = Some(connect.client_id).filter(|id| !id.is_empty());
        let about =
            EventContext { client, user: connect.username, ip: Some(connected.peer().ip()), ..EventContext::default() };
        self.before_login(&about, session_id, "received", |fields| {
            trace::describe_connect(connect, fields);
            fields.text("peer", connected.peername());
            fields.text("listener", connected.listener());
        });
    }

    #[cold]
    pub(crate) fn refused(&self, caller: ClientInfo<'_>, reason: &str, session_id: Option<&str>) {
        let ClientInfo { listener, peer, client, user, cause } = caller;
        let about = EventContext { client, user, ip: Some(peer.ip()), ..EventContext::default() };
        self.before_login(&about, session_id, "refused", |fields| {
            fields.text("reason", reason);
            fields.text_if("cause", cause);
            fields.text_if("user", user);
            fields.text("peer", listener.peername(peer));
            fields.text("listener", listener.id());
        });
    }

    /// Also tells the traces of the id that a tenant's client gets with its login.
    fn before_login(
        &self,
        about: &EventContext<'_>,
        session_id: Option<&str>,
        event: &'static str,
        fill: impl Fn(&mut Fields),
    ) {
        self.traces.tell(about, event, &fill);
        if session_id.is_some() {
            self.traces.tell(&EventContext { client: session_id, ..EventContext::default() }, event, &fill);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use brokerd_base::trace::TraceOptions;
    use mqtt::Message;
    use mqtt::session::Tally;

    use super::*;
    use crate::worker::parts::testing;

    #[test]
    fn only_traced_clients_are_recorded() {
        let (traces, sessions) = (Arc::<Traces>::default(), testing::sessions(&["pump", "valve"]));
        let (tracer, message) = (Tracer::new(&traces), Arc::new(Message::new("t", &[], b"x")));
        assert!(!tracer.is_on());
        let (subject, lasts) = (trace::Subject::parse("client", "pump").unwrap(), std::time::Duration::from_secs(600));
        let wanted =
            TraceOptions { name: "t".into(), subject, has_payload: false, lasts, lines: 10, unread: None, log: None };
        let trace = traces.start(wanted).unwrap();
        assert!(tracer.is_on());
        assert!(tracer.begin_delivery(&sessions, &message, &[testing::subscriber(Slot(1))]).is_none());
        for slot in [0, 1] {
            let mut outcomes = tracer.begin_delivery(&sessions, &message, &[testing::subscriber(Slot(0))]).unwrap();
            let (before, full) = (
                deliveries::BeforeDelivery::new(&sessions, Slot(slot), Tally::default()),
                Tally { queue_full: 1, ..Tally::default() },
            );
            tracer.delivered(&sessions, &[testing::subscriber(Slot(slot))], (&before, &full), &message, &mut outcomes);
        }
        assert_eq!(trace.read(0).lines.iter().map(|line| line.event).collect::<Vec<_>>(), ["dropped"]);
    }
}
