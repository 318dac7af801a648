//! The history of a run under load: publications and their acknowledgements, subscriptions, deliveries, and kills of nodes.
//! [`Checker`] checks it against the guarantees.

mod check;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use check::Checker;

/// Time since the start of the run.
pub type TimeSinceStart = Duration;

/// Identifies a message by the content of its payload. A publisher never reuses a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Message {
    pub publisher: u16,
    /// Position among all messages of the publisher.
    pub number: u32,
}

impl Message {
    #[must_use]
    pub fn encode(self) -> [u8; 6] {
        let (publisher, number) = (self.publisher.to_be_bytes(), self.number.to_be_bytes());
        [publisher[0], publisher[1], number[0], number[1], number[2], number[3]]
    }

    /// Reads the start of a payload. `None` if it is too short.
    #[must_use]
    pub fn decode(payload: &[u8]) -> Option<Self> {
        let [a, b, c, d, e, f] = *payload.first_chunk()?;
        Some(Self { publisher: u16::from_be_bytes([a, b]), number: u32::from_be_bytes([c, d, e, f]) })
    }
}

/// A PUBLISH of a client, with all its repetitions.
#[derive(Clone, Debug)]
pub struct Publication {
    pub topic: String,
    pub qos: u8,
    /// Before its first byte was written.
    pub sent: TimeSinceStart,
    /// Whether the PUBLISH was repeated on another connection.
    pub is_resent: bool,
    /// When a successful PUBACK or PUBREC arrived.
    pub acknowledged: Option<TimeSinceStart>,
}

#[derive(Clone, Debug)]
pub struct Subscription {
    pub filter: String,
    /// Before SUBSCRIBE was written.
    pub asked: TimeSinceStart,
    pub begun: Option<TimeSinceStart>,
    /// Before UNSUBSCRIBE was written.
    pub left: Option<TimeSinceStart>,
    pub ended: Option<TimeSinceStart>,
}

/// A PUBLISH that arrived. At QoS 2, without the repetitions that a receiver recognizes by their identifier, as MQTT
/// requires.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub at: TimeSinceStart,
    /// The number of the client's session that received it.
    pub session: u32,
    pub message: Message,
    pub topic: String,
    pub qos: u8,
    pub dup: bool,
}

/// A successful CONNACK.
#[derive(Clone, Debug)]
pub struct Connection {
    pub client: String,
    /// The number of the node, from 1.
    pub node: usize,
    pub at: TimeSinceStart,
    pub is_present: bool,
    /// The expected value of Session Present, or `None` if both are allowed.
    pub expected: Option<bool>,
}

#[derive(Clone, Debug, Default)]
pub struct Receiver {
    pub name: String,
    pub subscriptions: Vec<Subscription>,
    pub deliveries: Vec<Delivery>,
}

/// A killed node, or another fault that a run causes.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// The times before and after the signal.
    pub struck: (TimeSinceStart, TimeSinceStart),
    /// When everything worked again, or `None` if the run ended first.
    pub mended: Option<TimeSinceStart>,
}

/// Nodes that could not reach each other for longer than the peer timeout.
#[derive(Clone, Debug)]
pub struct NetworkPartition {
    pub begun: TimeSinceStart,
    /// When all nodes reached each other again, or `None` if the run ended first.
    pub ended: Option<TimeSinceStart>,
    pub pairs: BTreeSet<(usize, usize)>,
}

#[derive(Clone, Debug, Default)]
pub struct History {
    pub publications: BTreeMap<Message, Publication>,
    pub receivers: Vec<Receiver>,
    pub connections: Vec<Connection>,
    pub faults: Vec<Fault>,
    pub severances: Vec<NetworkPartition>,
    /// The number of nodes if each client stays on one, which is its own number modulo this. 0 if clients choose their
    /// nodes.
    pub homes: usize,
}

impl History {
    #[must_use]
    pub fn connections_by_client(&self) -> String {
        let mut of_client: BTreeMap<&str, String> = BTreeMap::new();
        for Connection { client, node, at, is_present, .. } in &self.connections {
            let line = of_client.entry(client).or_default();
            let kind = if *is_present { "" } else { " (new session)" };
            line.push_str(&format!(" n{node} at {at:?}{kind}"));
        }
        of_client.into_iter().map(|(client, line)| format!("{client}:{line}\n")).collect()
    }

    #[must_use]
    pub fn summary(&self) -> String {
        let acknowledged = self.publications.values().filter(|one| one.acknowledged.is_some()).count();
        let deliveries: usize = self.receivers.iter().map(|receiver| receiver.deliveries.len()).sum();
        let resumed = self.connections.iter().filter(|connection| connection.is_present).count();
        format!(
            "{acknowledged} of {} messages acknowledged, {deliveries} deliveries, {resumed} sessions resumed, {} faults",
            self.publications.len(),
            self.faults.len()
        )
    }
}
