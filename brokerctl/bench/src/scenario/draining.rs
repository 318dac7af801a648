//! The script of a reconnecting client: receives its queued messages, checks them, and disconnects after the last.

use mqtt::Version;

use crate::batch::{ClientScript, ScriptStatus};
use crate::template::PayloadStamp;
use crate::wire::{self, Packet};

pub(crate) struct QueueDrainScript<'a> {
    version: Version,
    /// Expected messages of each session.
    expected: &'a dyn Fn(usize) -> u64,
    /// Received messages of each session: publisher and sequence number.
    received: Vec<Vec<(u32, u32)>>,
    /// QoS 2 messages of each session that still lack their PUBREL.
    unreleased: Vec<u32>,
    pub(crate) delivered: u64,
    pub(crate) duplicates: u64,
    pub(crate) out_of_order: u64,
    /// CONNACKs without Session Present.
    pub(crate) lost_sessions: u64,
}

impl<'a> QueueDrainScript<'a> {
    pub(crate) fn new(version: Version, expected: &'a dyn Fn(usize) -> u64) -> Self {
        let (received, unreleased) = (vec![], vec![]);
        Self { version, expected, received, unreleased, delivered: 0, duplicates: 0, out_of_order: 0, lost_sessions: 0 }
    }

    fn status_of(&self, number: usize) -> ScriptStatus {
        let has_all = self.received[number].len() as u64 >= (self.expected)(number) && self.unreleased[number] == 0;
        if has_all { ScriptStatus::Done } else { ScriptStatus::More }
    }

    fn record(&mut self, number: usize, payload: &[u8]) {
        let Some(stamp) = PayloadStamp::read(payload) else { return };
        let (had, one) = (&mut self.received[number], (stamp.publisher, stamp.sequence));
        if had.contains(&one) {
            self.duplicates += 1;
            return;
        }
        let is_late = had.iter().any(|(publisher, sequence)| *publisher == one.0 && *sequence > one.1);
        self.out_of_order += u64::from(is_late);
        self.delivered += 1;
        had.push(one);
    }
}

impl ClientScript for QueueDrainScript<'_> {
    fn on_connack(&mut self, number: usize, connack: Packet<'_>, _: &mut Vec<u8>) -> ScriptStatus {
        if self.received.len() <= number {
            self.received.resize(number + 1, vec![]);
            self.unreleased.resize(number + 1, 0);
        }
        self.lost_sessions += u64::from(!connack.has_session());
        self.status_of(number)
    }

    fn on_packet(&mut self, number: usize, packet: Packet<'_>, out: &mut Vec<u8>) -> ScriptStatus {
        match (packet.kind(), packet.publish(self.version)) {
            (3, Some(publish)) => {
                self.record(number, publish.payload);
                self.unreleased[number] += u32::from(publish.qos > 1);
                publish.acknowledge(out);
            }
            (6, _) => {
                self.unreleased[number] = self.unreleased[number].saturating_sub(1);
                wire::ack(out, 0x70, packet.id().unwrap_or(0));
            }
            _ => {}
        }
        self.status_of(number)
    }
}
