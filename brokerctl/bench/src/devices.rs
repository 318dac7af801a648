//! Devices that stay connected: each has a topic of its own, and goes to the next target when its connection breaks.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use super::dial::{Dialer, SessionMode};
use super::fleet::{ClientPool, Event};
use super::histogram::Durations;
use super::process::now;
use super::target::Target;
use super::template::{PayloadStamp, topic};
use super::wire::{self, Packet};
use crate::failure::Failure;

/// In nanoseconds.
const RETRY_DELAY: u64 = 200_000_000;
/// CONNECT is sent only after all connections of a turn are open, and brokers do not wait long for it.
const MAX_OPENS_PER_TURN: usize = 128;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub(crate) struct DeviceRange {
    pub(crate) first: u32,
    pub(crate) step: u32,
    pub(crate) count: usize,
}

impl DeviceRange {
    const fn device_number(self, at: usize) -> u32 {
        self.first + self.step * at as u32
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Offline,
    Connecting,
    Subscribing,
    Ready,
}

#[derive(Clone, Copy, Debug)]
struct Device {
    phase: Phase,
    attempts: u32,
    /// When the phase began.
    since: u64,
    /// When the connection broke, or 0 before the first one.
    lost_at: u64,
}

pub(crate) struct Devices {
    dial: Dialer,
    name: String,
    range: DeviceRange,
    keep: SessionMode,
    window: usize,
    timeout: u64,
    devices: Vec<Device>,
    /// Offline devices, each with the time of its next attempt.
    offline: VecDeque<(u64, usize)>,
    connecting: usize,
    last_sweep: u64,
    pub(crate) ready: usize,
    /// When all devices were ready for the first time.
    pub(crate) all_ready_at: Option<u64>,
    pub(crate) failed: u64,
    pub(crate) broken: u64,
    /// Reconnects that did not find their persistent session.
    pub(crate) lost_sessions: u64,
    /// The stamps of received commands. The timestamp distinguishes two runs of `bench pub`.
    pub(crate) commands: HashSet<(u64, u32, u32)>,
    pub(crate) duplicates: u64,
    pub(crate) suback: Durations,
    /// From the intended time of sending to the arrival.
    pub(crate) command: Durations,
    /// From the end of a connection until the device is subscribed again.
    pub(crate) reconnect: Durations,
}

impl Devices {
    pub(crate) fn new(place: &Target, range: DeviceRange, keep: SessionMode, window: usize) -> Self {
        let device = Device { phase: Phase::Offline, attempts: 0, since: 0, lost_at: 0 };
        Self {
            dial: place.any.clone(),
            name: place.name.clone(),
            range,
            keep,
            window,
            timeout: place.timeout.as_nanos() as u64,
            devices: vec![device; range.count],
            offline: (0..range.count).map(|at| (0, at)).collect(),
            connecting: 0,
            last_sweep: 0,
            ready: 0,
            all_ready_at: None,
            failed: 0,
            broken: 0,
            lost_sessions: 0,
            commands: HashSet::new(),
            duplicates: 0,
            suback: Durations::default(),
            command: Durations::default(),
            reconnect: Durations::default(),
        }
    }

    /// Connects offline devices, and handles received packets.
    pub(crate) fn turn(&mut self, fleet: &mut ClientPool) -> Result<(), Failure> {
        let time = now();
        // Devices of a node that has failed all return at the same time.
        let most = if self.all_ready_at.is_some() { usize::MAX } else { self.window }
            .min(self.connecting + MAX_OPENS_PER_TURN);
        while self.connecting < most
            && let Some((_, at)) = self.offline.pop_front_if(|(due, _)| *due <= time)
        {
            self.open(fleet, at)?;
        }
        fleet.turn(POLL_INTERVAL, &mut |at, event, out| match event {
            Event::Packet(packet) => self.handle_packet(at, packet, out),
            Event::Closed(_) => self.handle_close(at),
        })?;
        if time.saturating_sub(self.last_sweep) > self.timeout / 4 {
            self.last_sweep = time;
            self.close_timed_out(fleet, time);
        }
        Ok(())
    }

    fn open(&mut self, fleet: &mut ClientPool, at: usize) -> Result<(), Failure> {
        let (targets, number) = (self.dial.targets.len(), self.range.device_number(at));
        let device = &mut self.devices[at];
        // Devices of one target go to different ones after it has failed.
        let stride = 1 + at / targets % (targets - 1).max(1);
        let moved = if device.attempts == 0 { 0 } else { at + device.attempts as usize * stride };
        let target = (number as usize + moved) % targets;
        (device.phase, device.since, device.attempts) = (Phase::Connecting, now(), device.attempts + 1);
        self.connecting += 1;
        let client = self.dial.open(at / targets * targets + target, &topic(&self.name, number), self.keep);
        match client {
            Ok(client) => fleet.add(at, client),
            Err(Failure::Unreachable(_)) if device.lost_at > 0 => {
                self.handle_close(at); // its node may be down
                Ok(())
            }
            Err(failure) => Err(failure),
        }
    }

    fn handle_packet(&mut self, at: usize, packet: Packet<'_>, out: &mut Vec<u8>) {
        let (version, time) = (self.dial.version, now());
        let device = &mut self.devices[at];
        let expects_session = self.keep == SessionMode::Persistent && device.lost_at > 0;
        match (packet.kind(), device.phase) {
            (2, Phase::Connecting) if expects_session && packet.has_session() => self.mark_ready(at, time),
            (2, Phase::Connecting) if packet.reason() == 0 => {
                self.lost_sessions += u64::from(expects_session);
                (device.phase, device.since) = (Phase::Subscribing, time);
                wire::subscribe(out, version, 1, &[topic(&self.name, self.range.device_number(at))], 1);
            }
            (9, Phase::Subscribing) if packet.refused_count(version) == Some(0) => {
                self.suback.record(time.saturating_sub(device.since));
                self.mark_ready(at, time);
            }
            (3, _) => {
                if let Some(stamp) = packet.publish(version).and_then(|publish| PayloadStamp::read(publish.payload)) {
                    if self.commands.insert((stamp.time, stamp.publisher, stamp.sequence)) {
                        self.command.record(time.saturating_sub(stamp.time));
                    } else {
                        self.duplicates += 1;
                    }
                }
                packet.acknowledge(version, out);
            }
            _ => {} // a refusal: the broker closes the connection, or the device gives up
        }
    }

    fn mark_ready(&mut self, at: usize, time: u64) {
        let device = &mut self.devices[at];
        if device.lost_at > 0 {
            self.reconnect.record(time.saturating_sub(device.lost_at));
        }
        device.phase = Phase::Ready;
        self.connecting -= 1;
        self.ready += 1;
        if self.ready == self.devices.len() {
            self.all_ready_at.get_or_insert(time);
        }
    }

    fn handle_close(&mut self, at: usize) {
        let (device, time) = (&mut self.devices[at], now());
        if device.phase == Phase::Ready {
            self.ready -= 1;
            self.broken += 1;
            device.lost_at = time;
            self.offline.push_front((0, at));
        } else {
            self.connecting -= 1;
            self.failed += 1;
            self.offline.push_back((time + RETRY_DELAY, at));
        }
        device.phase = Phase::Offline;
    }

    fn close_timed_out(&mut self, fleet: &mut ClientPool, time: u64) {
        for at in 0..self.devices.len() {
            let device = self.devices[at];
            let waits = matches!(device.phase, Phase::Connecting | Phase::Subscribing);
            if waits && time.saturating_sub(device.since) > self.timeout {
                fleet.close(at);
                self.handle_close(at);
            }
        }
    }
}
