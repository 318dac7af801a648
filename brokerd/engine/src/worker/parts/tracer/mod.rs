//! Traces events of clients. These functions run only while a trace is active.

pub(crate) mod deliveries;
pub(crate) mod spans;

use std::sync::Arc;

use brokerd_base::trace;
use brokerd_base::trace::sampler::Sampler;
use brokerd_base::trace::{About, Fields, Traces, Ways};
use mqtt::packet::Packet;
use platform::hash::HashMap;

use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;

pub(crate) struct Tracer {
    /// Shared by all workers. Referenced here too, because every packet checks for active traces.
    pub(crate) traces: Arc<Traces>,
    pub(crate) shown: Shown,
    pub(crate) message_traces: Option<Arc<Ways>>,
    pub(crate) topics: Sampler,
}

impl Tracer {
    pub(crate) fn of(traces: &Arc<Traces>) -> Self {
        Self {
            traces: traces.clone(),
            shown: Shown::default(),
            message_traces: traces.ways().cloned(),
            topics: Sampler::default(),
        }
    }
}

/// Which parts of the write buffers were already traced, by slot.
#[derive(Default)]
pub(crate) struct Shown {
    /// Changes when traces start again after a pause, which invalidates the positions.
    pub(crate) round: u64,
    pub(crate) places: HashMap<u32, Position>,
}

#[derive(Clone, Copy)]
pub(crate) struct Position {
    pub(crate) session: SessionHandle,
    /// The traced bytes, and the length of the buffer at that time.
    pub(crate) shown: usize,
    pub(crate) length: usize,
}

impl Shard {
    pub(crate) fn about(&self, slot: u32) -> About<'_> {
        self.sessions.at(slot).map_or_else(About::default, |entry| About {
            client: Some(entry.session.client_id()),
            user: entry.username(),
            ip: Some(entry.identity.ip()),
            ..About::default()
        })
    }

    #[cold]
    pub(crate) fn trace(&self, slot: u32, event: &'static str, topic: Option<&str>, fill: impl Fn(&mut Fields)) {
        self.watching.traces.tell(&About { topic, ..self.about(slot) }, event, |fields| {
            fields.text_if("topic", topic);
            fill(fields);
        });
    }

    #[cold]
    pub(crate) fn trace_received(&self, slot: u32, packet: &Packet<'_>) {
        let topic = match packet {
            Packet::Publish(publish) => Some(publish.topic).filter(|topic| !topic.is_empty()),
            _ => None,
        };
        let about = About { topic, ..self.about(slot) };
        self.watching.traces.tell(&about, "received", |fields| trace::received(packet, fields));
    }
}
