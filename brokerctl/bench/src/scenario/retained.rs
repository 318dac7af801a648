//! `retained`: publishes retained messages, then subscribes to all of them with a wildcard.

use clap::Args;
use mqtt::Version;

use crate::batch::{ClientScript, ConnectBatch, ScriptStatus};
use crate::dial::SessionMode;
use crate::failure::Failure;
use crate::fleet::ClientPool;
use crate::histogram::Durations;
use crate::process::{BrokerProcesses, now, raise_fd_limit};
use crate::progress::Progress;
use crate::report::Report;
use crate::target::{Target, TargetArgs};
use crate::template::{PayloadStamp, topic};
use crate::traffic::{Filter, FilterLayout, Pace, StopCondition, TrafficPlan, run, summary};
use crate::wire::{self, Packet};

/// Publish retained messages, then receive them all at once
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example: brokerctl bench retained --messages 100000 --subscribers 10")]
pub struct Retained {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    /// Number of retained messages, each with its own topic
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=99_999_999))]
    messages: u32,
    /// Number of subscribers, which subscribe at the same time
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    subscribers: u32,
    /// QoS of messages and subscriptions
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=2))]
    qos: u8,
    /// Size of a payload in bytes
    #[arg(short, long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(16..=200_000_000))]
    size: u32,
    /// Maximum in-flight messages
    #[arg(short, long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=65_535))]
    window: u32,
    /// Keep the retained messages afterwards
    #[arg(long)]
    leave: bool,
}

/// Receives the retained messages, and disconnects after the last.
struct ReceiveScript {
    version: Version,
    qos: u8,
    filter: String,
    messages: u32,
    /// By subscriber: the time of SUBSCRIBE, a bit for each message, and the number of messages.
    received: Vec<(u64, Vec<bool>, u32)>,
    delivered: u64,
    duplicates: u64,
    durations: Durations,
}

impl ClientScript for ReceiveScript {
    fn on_connack(&mut self, number: usize, _: Packet<'_>, out: &mut Vec<u8>) -> ScriptStatus {
        wire::subscribe(out, self.version, 1, std::slice::from_ref(&self.filter), self.qos);
        let had = vec![false; self.messages as usize];
        self.received.resize(self.received.len().max(number + 1), (0, vec![], 0));
        self.received[number] = (now(), had, 0);
        ScriptStatus::More
    }

    fn on_packet(&mut self, number: usize, packet: Packet<'_>, out: &mut Vec<u8>) -> ScriptStatus {
        packet.acknowledge(self.version, out);
        let publish = packet.publish(self.version).filter(|_| packet.kind() == 3);
        let (since, had, count) = &mut self.received[number];
        if let Some(stamp) = publish.and_then(|publish| PayloadStamp::read(publish.payload)) {
            match had.get_mut(stamp.sequence as usize) {
                Some(had) if !*had => {
                    *had = true;
                    *count += 1;
                    self.delivered += 1;
                }
                _ => self.duplicates += 1,
            }
            if *count == self.messages {
                self.durations.record(now() - *since);
                return ScriptStatus::Done;
            }
        }
        ScriptStatus::More
    }
}

impl Retained {
    fn plan(&self, place: &Target) -> TrafficPlan {
        TrafficPlan {
            scenario: "retained",
            publishers: 1,
            subscribers: 0,
            filters: FilterLayout::Paired(Filter::Exact),
            topics: self.messages,
            prefix: place.name.clone(),
            qos: mqtt::Qos::from_bits(self.qos).unwrap_or_default(),
            size: self.size as usize,
            retain: true,
            acks_only: false,
            ack_delay: 0,
            pace: Pace::Window(self.window),
            until: StopCondition::Count(self.messages.into()),
            keep: SessionMode::Clean,
            publish_to: place.publish_to.clone(),
            subscribe_at: place.subscribe_at.clone(),
            version: place.any.version,
        }
    }

    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        raise_fd_limit(self.subscribers as usize)?;
        let broker = BrokerProcesses::new(&place.pids)?;
        let plan = self.plan(place);
        let report = summary(&plan, &run(&plan, place)?);
        let asked = self.receive(place, &broker, report);
        if !self.leave {
            self.clear(place)?;
        }
        asked
    }

    fn receive(&self, place: &Target, broker: &BrokerProcesses, report: Report) -> Result<Report, Failure> {
        let (messages, all) = (self.messages, u64::from(self.messages) * u64::from(self.subscribers));
        let mut asking = ReceiveScript {
            version: place.any.version,
            qos: self.qos,
            filter: format!("{}/+", place.name),
            messages,
            received: vec![],
            delivered: 0,
            duplicates: 0,
            durations: Durations::default(),
        };
        let (mut fleet, mut progress) = (ClientPool::new()?, Progress::new());
        let (dials, ids) = (std::slice::from_ref(&place.subscribe_at), format!("{}-sub-", place.name));
        let count = self.subscribers as usize;
        let visits = ConnectBatch { disconnects: true, window: count, ..place.batch(dials, &ids, 0, count) };
        let before = broker.cpu();
        let mut tick = |done| progress.draw("subscribers", done as u64, count as u64);
        let visited = visits.run(&mut fleet, &mut asking, &mut tick)?;
        let cpu = broker.cpu_since(before);
        let report = report
            .with("askers", self.subscribers)
            .with("delivered", asking.delivered)
            .with_rate("delivered_per_s", asking.delivered, visited.elapsed())
            .with_fault("lost", all.saturating_sub(asking.delivered), true)
            .with_fault("duplicates", asking.duplicates, true)
            .with_percentiles("all_received", &asking.durations);
        Ok(report.with_cpu("cpu_us_per_delivery", cpu, asking.delivered))
    }

    /// An empty payload deletes a retained message.
    fn clear(&self, place: &Target) -> Result<(), Failure> {
        let (mut fleet, ids) = (ClientPool::new()?, format!("{}-clear-", place.name));
        let mut clearing =
            ClearScript { version: place.any.version, prefix: &place.name, next: 0, messages: self.messages };
        let dials = std::slice::from_ref(&place.publish_to);
        let visits = ConnectBatch { disconnects: true, ..place.batch(dials, &ids, 0, 1) };
        visits.run(&mut fleet, &mut clearing, &mut |_| {})?.ensure_complete().map(drop)
    }
}

struct ClearScript<'a> {
    version: Version,
    prefix: &'a str,
    next: u32,
    messages: u32,
}

impl ClientScript for ClearScript<'_> {
    fn on_connack(&mut self, _: usize, _: Packet<'_>, out: &mut Vec<u8>) -> ScriptStatus {
        /// Only the last message of a batch asks for an acknowledgement.
        const BATCH_SIZE: u32 = 500;
        let to = (self.next + BATCH_SIZE).min(self.messages);
        for number in self.next..to {
            let name = topic(self.prefix, number);
            let qos = if number + 1 == to { mqtt::Qos::AtLeastOnce } else { mqtt::Qos::AtMostOnce };
            let packet_id = std::num::NonZeroU16::new(1);
            let (topic, retain) = (name.as_bytes(), true);
            let packet = mqtt::codec::PublishOut { topic, retain, qos, packet_id, ..Default::default() };
            mqtt::codec::publish(out, self.version, &packet);
        }
        self.next = to;
        ScriptStatus::More
    }

    fn on_packet(&mut self, number: usize, packet: Packet<'_>, out: &mut Vec<u8>) -> ScriptStatus {
        match packet.kind() {
            4 if self.next == self.messages => ScriptStatus::Done,
            4 => self.on_connack(number, packet, out),
            _ => ScriptStatus::More,
        }
    }
}
