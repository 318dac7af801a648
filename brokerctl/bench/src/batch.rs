//! Opens connections at a rate or in a window, and runs a script on each. The fleet owns those that stay open.

use std::time::Duration;

use mqtt::Version;

use super::dial::{Dialer, SessionMode};
use super::fleet::{ClientPool, Event};
use super::histogram::Durations;
use super::process::now;
use super::wire::{DISCONNECT, Packet};
use crate::failure::Failure;

/// Whether a script expects further packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScriptStatus {
    More,
    Done,
}

/// The work of a connection after CONNACK.
pub(crate) trait ClientScript {
    fn on_connack(&mut self, number: usize, connack: Packet<'_>, out: &mut Vec<u8>) -> ScriptStatus;
    fn on_packet(&mut self, number: usize, packet: Packet<'_>, out: &mut Vec<u8>) -> ScriptStatus;
}

/// A script that ends with CONNACK.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectOnly;

impl ClientScript for ConnectOnly {
    fn on_connack(&mut self, _: usize, _: Packet<'_>, _: &mut Vec<u8>) -> ScriptStatus {
        ScriptStatus::Done
    }

    fn on_packet(&mut self, _: usize, _: Packet<'_>, _: &mut Vec<u8>) -> ScriptStatus {
        ScriptStatus::Done
    }
}

#[derive(Debug)]
pub(crate) struct ConnectBatch<'a> {
    /// Selected by the slot in the window.
    pub(crate) dialers: &'a [Dialer],
    /// Prefix of the client ids. The number follows.
    pub(crate) ids: &'a str,
    pub(crate) keep: SessionMode,
    /// The number of the first connection.
    pub(crate) first: usize,
    /// The first connection's number in the fleet.
    pub(crate) base: usize,
    pub(crate) count: usize,
    /// No connection is opened after this time.
    pub(crate) until: u64,
    pub(crate) window: usize,
    pub(crate) rate: Option<u64>,
    /// Whether clients disconnect after their script.
    pub(crate) disconnects: bool,
    /// Whether failed connections are counted and retried.
    pub(crate) retries: bool,
    pub(crate) timeout: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct BatchResult {
    /// From the scheduled time of a connection to its CONNACK.
    pub(crate) connect: Durations,
    pub(crate) done: usize,
    /// Failed attempts, if `retries` is set.
    pub(crate) failed: u64,
    /// Connections abandoned after the timeout.
    pub(crate) timed_out: usize,
    /// The scheduled time of the first connection, and the time at which the last was done.
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// The time at which 99 % were done.
    pub(crate) p99_done_at: u64,
    /// Receive Maximum of each connection.
    pub(crate) receive_max: Vec<u16>,
}

impl BatchResult {
    pub(crate) fn ensure_complete(self) -> Result<Self, Failure> {
        match self.timed_out {
            0 => Ok(self),
            silent => Err(Failure::Unreachable(format!("{silent} connections got no answer in time"))),
        }
    }

    pub(crate) const fn elapsed(&self) -> u64 {
        self.to - self.from
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Free,
    Opening,
    Busy,
    Idle,
    Closing,
}

#[derive(Clone, Copy, Debug)]
struct ConnectionSlot {
    phase: Phase,
    number: usize,
    since: u64,
    last_seen: u64,
}

struct Runner<'a, 'b> {
    batch: &'a ConnectBatch<'b>,
    script: &'a mut dyn ClientScript,
    slots: Vec<ConnectionSlot>,
    free: Vec<usize>,
    to_retry: Vec<usize>,
    opened: usize,
    active: usize,
    result: BatchResult,
    failure: Option<Failure>,
}

impl ConnectBatch<'_> {
    /// Opens all connections and waits until each is done. Passes the number of finished ones to `tick`.
    pub(crate) fn run(
        &self,
        fleet: &mut ClientPool,
        errand: &mut dyn ClientScript,
        tick: &mut dyn FnMut(usize),
    ) -> Result<BatchResult, Failure> {
        let mut round = Runner::new(self, errand);
        let mut looked = now();
        loop {
            let wait = round.open(fleet)?;
            if round.active == 0 && round.is_done_opening() {
                break;
            }
            let wait = Duration::from_nanos(wait.min(50_000_000));
            fleet.turn(wait, &mut |key, event, out| round.handle_event(key, event, out))?;
            if let Some(failure) = round.failure.take() {
                return Err(failure);
            }
            tick(round.result.done);
            if now() - looked > 500_000_000 {
                looked = now();
                round.close_timed_out(fleet, looked);
            }
        }
        round.result.to = round.result.to.max(round.result.from);
        Ok(round.result)
    }

    fn version(&self) -> Version {
        self.dialers.first().map_or(Version::V311, |dial| dial.version)
    }
}

impl<'a, 'b> Runner<'a, 'b> {
    fn new(batch: &'a ConnectBatch<'b>, script: &'a mut dyn ClientScript) -> Self {
        let from = now();
        let receive_max = if batch.disconnects { vec![] } else { vec![u16::MAX; batch.count] };
        let result = BatchResult { from, to: from, p99_done_at: from, receive_max, ..BatchResult::default() };
        let (slots, free, to_retry) = (vec![], vec![], vec![]);
        Self { batch, script, slots, free, to_retry, opened: 0, active: 0, result, failure: None }
    }

    fn close_timed_out(&mut self, fleet: &mut ClientPool, time: u64) {
        for (at, slot) in self.slots.iter_mut().enumerate() {
            let waits = matches!(slot.phase, Phase::Opening | Phase::Busy | Phase::Closing);
            if waits && time.saturating_sub(slot.last_seen) > self.batch.timeout.as_nanos() as u64 {
                fleet.close(self.batch.base + at);
                self.result.timed_out += usize::from(slot.phase != Phase::Closing);
                slot.phase = Phase::Free;
                self.active -= 1;
                if self.batch.disconnects {
                    self.free.push(at);
                }
            }
        }
    }

    fn is_done_opening(&self) -> bool {
        let is_late = now() >= self.batch.until;
        is_late || (self.to_retry.is_empty() && self.opened == self.batch.count)
    }

    /// Opens connections as the window and the rate allow. Returns the nanoseconds until the rate allows another.
    fn open(&mut self, fleet: &mut ClientPool) -> Result<u64, Failure> {
        while self.active < self.batch.window && !self.is_done_opening() {
            let (number, since) = match self.to_retry.pop() {
                Some(number) => (number, now()),
                None => {
                    let due = self.batch.rate.map_or_else(now, |rate| {
                        self.result.from + (self.opened as u64).saturating_mul(1_000_000_000) / rate.max(1)
                    });
                    if due > now() {
                        return Ok(due - now());
                    }
                    self.opened += 1;
                    (self.batch.first + self.opened - 1, due)
                }
            };
            self.open_one(fleet, number, since)?;
        }
        Ok(u64::MAX)
    }

    fn open_one(&mut self, fleet: &mut ClientPool, number: usize, since: u64) -> Result<(), Failure> {
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None if self.batch.disconnects => self.slots.len(),
            // Connections that stay open use their own number as slot.
            None => number - self.batch.first,
        };
        if self.slots.len() <= slot {
            self.slots.resize(slot + 1, ConnectionSlot { phase: Phase::Free, number, since, last_seen: since });
        }
        let dial = &self.batch.dialers[slot % self.batch.dialers.len()];
        let client = dial.open(number, &format!("{}{number:08}", self.batch.ids), self.batch.keep)?;
        fleet.add(self.batch.base + slot, client)?;
        self.slots[slot] = ConnectionSlot { phase: Phase::Opening, number, since, last_seen: now() };
        self.active += 1;
        Ok(())
    }

    fn handle_event(&mut self, key: usize, event: Event<'_>, out: &mut Vec<u8>) {
        let at = key.wrapping_sub(self.batch.base);
        let Some(slot) = self.slots.get_mut(at) else { return };
        slot.last_seen = now();
        let slot = *slot;
        match event {
            Event::Packet(packet) => match slot.phase {
                Phase::Opening => self.handle_connack(at, packet, out),
                Phase::Busy if self.script.on_packet(slot.number, packet, out) == ScriptStatus::Done => {
                    self.finish(at, out)
                }
                _ => {}
            },
            Event::Closed(_) if slot.phase == Phase::Closing => {
                self.slots[at].phase = Phase::Free;
                self.free.push(at);
                self.active -= 1;
            }
            Event::Closed(why) => self.handle_error(at, why.map_or_else(|| "closed".to_owned(), |why| why.to_string())),
        }
    }

    fn handle_connack(&mut self, at: usize, packet: Packet<'_>, out: &mut Vec<u8>) {
        if packet.kind() != 2 || packet.reason() != 0 {
            let code = packet.reason();
            if !self.batch.retries {
                self.failure = Some(Failure::Unauthorised(format!("CONNACK with code {code:#04x}")));
            }
            return; // the broker closes the connection
        }
        let slot = self.slots[at];
        self.result.connect.record(now().saturating_sub(slot.since));
        if let Some(limit) = self.result.receive_max.get_mut(slot.number - self.batch.first) {
            *limit = packet.receive_maximum(self.batch.version());
        }
        self.slots[at].phase = Phase::Busy;
        if self.script.on_connack(slot.number, packet, out) == ScriptStatus::Done {
            self.finish(at, out);
        }
    }

    fn finish(&mut self, at: usize, out: &mut Vec<u8>) {
        self.result.done += 1;
        self.result.to = now();
        if self.result.done * 100 <= self.batch.count.saturating_mul(99) {
            self.result.p99_done_at = self.result.to;
        }
        if self.batch.disconnects {
            out.extend(DISCONNECT);
            self.slots[at].phase = Phase::Closing;
        } else {
            self.slots[at].phase = Phase::Idle;
            self.active -= 1;
        }
    }

    fn handle_error(&mut self, at: usize, why: String) {
        let slot = self.slots[at];
        if slot.phase == Phase::Free {
            return;
        }
        self.result.failed += 1;
        if slot.phase == Phase::Idle || !self.batch.retries {
            self.failure = Some(Failure::Unreachable(format!("a connection broke: {why}")));
            return;
        }
        self.slots[at].phase = Phase::Free;
        self.active -= 1;
        self.to_retry.push(slot.number);
        if self.batch.disconnects {
            self.free.push(at);
        }
    }
}
