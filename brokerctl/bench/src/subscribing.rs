//! The script of a subscriber: sends its SUBSCRIBE packets one at a time, each after the previous SUBACK.

use mqtt::Version;

use super::batch::{ClientScript, ScriptStatus};
use super::histogram::Durations;
use super::process::now;
use super::wire::{self, Packet};

/// Filters of a client's n-th SUBSCRIBE, or `None` after the last.
pub(crate) type FilterSource<'a> = dyn Fn(usize, usize) -> Option<Vec<String>> + 'a;

pub(crate) struct SubscribeScript<'a> {
    version: Version,
    qos: u8,
    filters: &'a FilterSource<'a>,
    /// The number of the first client.
    first: usize,
    /// By client: the number of SUBSCRIBE packets so far, and the time of the last.
    requests: Vec<(usize, u64)>,
    /// From SUBSCRIBE to SUBACK.
    pub(crate) durations: Durations,
    /// In filters, not packets.
    pub(crate) subscribed: u64,
    pub(crate) refused: u64,
}

impl<'a> SubscribeScript<'a> {
    pub(crate) fn new(version: Version, qos: u8, first: usize, filters: &'a FilterSource<'a>) -> Self {
        let durations = Durations::default();
        Self { version, qos, filters, first, requests: vec![], durations, subscribed: 0, refused: 0 }
    }

    fn subscribe_next(&mut self, number: usize, out: &mut Vec<u8>) -> ScriptStatus {
        let at = number - self.first;
        if self.requests.len() <= at {
            self.requests.resize(at + 1, (0, 0));
        }
        let (asked, since) = &mut self.requests[at];
        let Some(filters) = (self.filters)(number, *asked).filter(|filters| !filters.is_empty()) else {
            return ScriptStatus::Done;
        };
        *asked += 1;
        *since = now();
        self.subscribed += filters.len() as u64;
        let id = (*asked % usize::from(u16::MAX)) as u16 + 1;
        wire::subscribe(out, self.version, id, &filters, self.qos);
        ScriptStatus::More
    }
}

impl ClientScript for SubscribeScript<'_> {
    fn on_connack(&mut self, number: usize, _: Packet<'_>, out: &mut Vec<u8>) -> ScriptStatus {
        self.subscribe_next(number, out)
    }

    fn on_packet(&mut self, number: usize, packet: Packet<'_>, out: &mut Vec<u8>) -> ScriptStatus {
        if packet.kind() != 9 {
            return ScriptStatus::More;
        }
        self.refused += packet.refused_count(self.version).unwrap_or(1) as u64;
        self.durations.record(now().saturating_sub(self.requests[number - self.first].1));
        self.subscribe_next(number, out)
    }
}
