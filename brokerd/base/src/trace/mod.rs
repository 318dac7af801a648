//! Traces one client, user, topic or address, line by line, on request. Tracing never delays the traced work: lines
//! that nobody reads in time are lost, and counted. Passwords are never shown.

mod buffer;
mod fields;
mod message_trace;
mod received;
pub mod sampler;
mod sent;
mod sparkplug_samples;
mod subject;

use std::net::IpAddr;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub use buffer::{Page, Trace};
pub use fields::{Fields, LOG_TARGET, Line, Value};
pub use message_trace::{MessageSpan, MessageTrace, MessageTraces, SpanOperation};
use mqtt::MessageId;
use parking_lot::RwLock;
pub use received::{describe_connect, describe_packet, disconnect_reason};
pub use sent::{Sent, for_each_sent};
pub use sparkplug_samples::SparkplugSample;
pub use subject::Subject;
use tokio::time::Instant;

/// Includes ended traces.
const MAX_TRACES: usize = 32;
/// How long the lines of an ended trace are kept.
const RETENTION: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub struct Traces {
    is_active: AtomicBool,
    generation: AtomicU64,
    all: RwLock<Vec<Arc<Trace>>>,
    message_traces: OnceLock<Arc<MessageTraces>>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct EventContext<'a> {
    pub client: Option<&'a str>,
    pub user: Option<&'a str>,
    pub ip: Option<IpAddr>,
    pub topic: Option<&'a str>,
    pub message: MessageId,
}

#[derive(Clone, Debug)]
pub struct TraceOptions {
    pub name: String,
    pub subject: Subject,
    pub has_payload: bool,
    /// The trace ends after this time,
    pub lasts: Duration,
    /// or after this number of lines,
    pub lines: u64,
    /// or if nobody has read it for this time.
    pub unread: Option<Duration>,
    /// If set, the lines go only to the log of the node.
    pub log: Option<Detail>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Connections, refusals and losses, but not each packet.
    Story,
    Packets,
}

impl Traces {
    /// Whether any trace is running. This costs one atomic load for a packet, or for the packets of a turn.
    #[inline]
    #[must_use]
    pub fn are_on(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Records the whole path of one message in `one_in`. Call this before there are messages.
    pub fn note_ways(&self, one_in: NonZeroU64) {
        let _ = self.message_traces.set(Arc::new(MessageTraces::new(one_in))); // this is called once
    }

    /// The recorded paths; `None` if they are off.
    #[must_use]
    pub fn ways(&self) -> Option<&Arc<MessageTraces>> {
        self.message_traces.get()
    }

    /// Increases when a trace starts while none was running.
    #[must_use]
    pub fn round(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn concern(&self, about: &EventContext<'_>) -> bool {
        self.all.read().iter().any(|trace| trace.matches_event(about))
    }

    pub fn concern_any<'a>(&self, mut clients: impl Iterator<Item = EventContext<'a>>) -> bool {
        let all = self.all.read();
        let is_about_clients = |trace: &Arc<Trace>| !matches!(trace.subject(), Subject::Topic(_)) && trace.is_running();
        all.iter().any(is_about_clients) && clients.any(|about| all.iter().any(|trace| trace.matches_event(&about)))
    }

    pub fn tell(&self, about: &EventContext<'_>, event: &'static str, fill: impl Fn(&mut Fields)) {
        let now = Instant::now();
        let mut is_over = false;
        for trace in &*self.all.read() {
            is_over |= trace.is_over(now);
            if trace.matches_event(about) {
                let mut fields = Fields::new(trace.has_payload());
                fields.text_if("client", about.client);
                fill(&mut fields);
                if !trace.push(event, fields) {
                    trace.end();
                    is_over = true;
                }
            }
        }
        if is_over {
            self.expire();
        }
    }

    /// From now on, these traces get all events of the message on this node.
    pub fn follow(&self, about: &EventContext<'_>, message: MessageId) {
        self.all
            .read()
            .iter()
            .filter(|trace| trace.matches_event(about))
            .for_each(|trace| trace.follow_message(message));
    }

    /// Starts a trace, unless there is already one with this name. Fails if there are too many.
    pub fn start(&self, wanted: TraceOptions) -> Result<Arc<Trace>, String> {
        self.expire();
        let mut all = self.all.write();
        if let Some(known) = all.iter().find(|trace| trace.name() == wanted.name) {
            return Ok(known.clone());
        }
        if all.len() >= MAX_TRACES {
            let oldest = all.iter().position(|trace| !trace.is_running());
            let too_many =
                || format!("{MAX_TRACES} traces are running on this node: stop one (`brokerctl trace list`)");
            all.remove(oldest.ok_or_else(too_many)?);
        }
        let trace = Arc::new(Trace::new(wanted));
        all.push(trace.clone());
        if !self.are_on() {
            self.generation.fetch_add(1, Ordering::Relaxed);
            self.is_active.store(true, Ordering::Relaxed);
        }
        Ok(trace)
    }

    #[must_use]
    pub fn find(&self, name: &str) -> Option<Arc<Trace>> {
        self.all.read().iter().find(|trace| trace.name() == name).cloned()
    }

    /// Ends a trace, and deletes its lines if `is_forgotten` is set. Returns its last state.
    pub fn stop(&self, name: &str, is_forgotten: bool) -> Option<Arc<Trace>> {
        let trace = self.find(name)?;
        trace.end();
        if is_forgotten {
            self.all.write().retain(|one| one.name() != name);
        }
        self.expire();
        Some(trace)
    }

    /// Deletes the traces of these clients and topics, and blanks their lines in all other traces.
    pub fn forget(&self, is_client: impl Fn(&str) -> bool, is_topic: impl Fn(&str) -> bool) {
        let is_forgotten = |name: &str, text: &str| match name {
            "client" => is_client(text),
            "topic" => is_topic(text),
            _ => false,
        };
        for trace in self.list() {
            if is_forgotten(trace.subject().kind(), trace.subject().value()) {
                self.stop(trace.name(), true);
            }
            trace.blank_lines(is_forgotten);
        }
    }

    /// The oldest first.
    #[must_use]
    pub fn list(&self) -> Vec<Arc<Trace>> {
        self.expire();
        self.all.read().clone()
    }

    /// Ends the traces whose time is over, and deletes those that ended long ago.
    fn expire(&self) {
        let now = Instant::now();
        let mut all = self.all.write();
        all.iter().filter(|trace| trace.is_over(now)).for_each(|trace| trace.end());
        all.retain(|trace| trace.ended().is_none_or(|at| now.saturating_duration_since(at) < RETENTION));
        self.is_active.store(all.iter().any(|trace| trace.is_running()), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
