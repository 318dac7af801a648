//! `sub`: the speed and cost of subscribing, and the messages that arrive afterwards.

use std::time::Duration;

use clap::Args;
use files::durations::duration;

use super::steps::wait_for_memory_to_settle;
use crate::batch::ConnectBatch;
use crate::failure::Failure;
use crate::fleet::{ClientPool, Event};
use crate::process::{BrokerProcesses, now, raise_fd_limit};
use crate::progress::Progress;
use crate::report::Report;
use crate::subscribing::SubscribeScript;
use crate::target::{Target, TargetArgs};

/// Subscribe; measure SUBACK latency and memory per subscription
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  brokerctl bench sub --connections 1000 --filters 100 --pid $(pidof brokerd)
  brokerctl bench sub --connections 3 --filters 1000 --window 1 --batch 1 \\
    --target b1:1883,b2:1883,b3:1883
  brokerctl bench sub --connections 10 --filter 'sensors/#' --listen 1m")]
pub struct Sub {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    /// Number of subscribers
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    connections: u32,
    /// Number of distinct filters per subscriber
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    filters: u32,
    /// Use this filter for all subscribers instead
    #[arg(long, conflicts_with = "filters")]
    filter: Option<String>,
    /// End filters with this wildcard
    #[arg(long, value_parser = ["+", "#"])]
    wildcard: Option<String>,
    /// Number of filters in one SUBSCRIBE
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    batch: u32,
    /// QoS of the subscriptions
    #[arg(short, long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: u8,
    /// Subscribers that connect and subscribe at the same time
    #[arg(short, long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    window: u32,
    /// Count incoming messages for this long
    #[arg(long, value_parser = duration)]
    listen: Option<Duration>,
    /// Time for memory usage to settle before the measurement
    #[arg(long, default_value = "1s", value_parser = duration)]
    rest: Duration,
}

impl Sub {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        raise_fd_limit(self.connections as usize)?;
        let (broker, mut fleet, mut progress) =
            (BrokerProcesses::new(&place.pids)?, ClientPool::new()?, Progress::new());
        let (dials, ids) = (std::slice::from_ref(&place.subscribe_at), format!("{}-sub-", place.name));
        let filters = |number: usize, round: usize| self.filters_of(&place.name, number, round);
        let mut errand = SubscribeScript::new(place.any.version, self.qos, 0, &filters);
        let (before, all) = (broker.memory(), u64::from(self.connections));
        let visits =
            ConnectBatch { window: self.window as usize, ..place.batch(dials, &ids, 0, self.connections as usize) };
        let mut tick = |done| progress.draw("subscribers", done as u64, all);
        let visited = visits.run(&mut fleet, &mut errand, &mut tick)?.ensure_complete()?;
        let mut report = Report::new("sub")
            .with("connections", self.connections)
            .with("subscriptions", errand.subscribed)
            .with_float("seconds", visited.elapsed() as f64 / 1e9)
            .with_rate("subscriptions_per_s", errand.subscribed, visited.elapsed())
            .with_fault("refused_filters", errand.refused, true)
            .with_percentiles("suback", &errand.durations);
        if let Some(before) = before {
            wait_for_memory_to_settle(&mut fleet, self.rest)?;
            let after = broker.memory().unwrap_or(before);
            let each = (after.resident - before.resident) as f64 / errand.subscribed.max(1) as f64;
            report = report.with("resident", after.resident).with_float("bytes_per_subscription", each);
        }
        match self.listen {
            Some(time) => self.listen(&mut fleet, time, report),
            None => Ok(report),
        }
    }

    fn filters_of(&self, prefix: &str, number: usize, round: usize) -> Option<Vec<String>> {
        if let Some(filter) = &self.filter {
            return (round == 0).then(|| vec![filter.clone()]);
        }
        let batch = self.batch as usize;
        let from = (round * batch).min(self.filters as usize);
        let to = (from + batch).min(self.filters as usize);
        let last = self.wildcard.as_ref().map_or(String::new(), |wildcard| format!("/{wildcard}"));
        Some((from..to).map(|filter| format!("{prefix}/{number}/{filter}{last}")).collect())
    }

    fn listen(&self, fleet: &mut ClientPool, time: Duration, report: Report) -> Result<Report, Failure> {
        let (start, mut messages, mut bytes, mut broken) = (now(), 0_u64, 0_u64, 0_u64);
        let version = self.place.version();
        let until = start + time.as_nanos() as u64;
        while now() < until {
            let left = Duration::from_nanos(until.saturating_sub(now()).min(100_000_000));
            fleet.turn(left, &mut |_, event, out| match event {
                Event::Closed(_) => broken += 1,
                Event::Packet(packet) => {
                    messages += u64::from(packet.kind() == 3);
                    let publish = packet.publish(version).filter(|_| packet.kind() == 3);
                    bytes += publish.map_or(0, |one| one.payload.len() as u64);
                    packet.acknowledge(version, out);
                }
            })?;
        }
        let elapsed = now() - start;
        Ok(report
            .with("delivered", messages)
            .with_rate("delivered_per_s", messages, elapsed)
            .with_rate("payload_bytes_per_s", bytes, elapsed)
            .with_fault("broken_connections", broken, true))
    }
}
