//! Scenarios whose connections carry no messages: `conn`, `idle` and `storm`.

use std::time::Duration;

use clap::Args;
use files::durations::duration;

use super::steps::wait_for_memory_to_settle;
use crate::batch::{BatchResult, ConnectBatch, ConnectOnly};
use crate::failure::Failure;
use crate::fleet::ClientPool;
use crate::process::{BrokerProcesses, raise_fd_limit};
use crate::progress::Progress;
use crate::report::Report;
use crate::target::{Target, TargetArgs};

/// Open and hold connections; measure the connection rate and cost per connection
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example: brokerctl bench conn --connections 10000 --rate 1000 --pid $(pidof brokerd)")]
pub struct Conn {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    /// Number of connections
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    connections: u32,
    /// Connections to open per second [default: as fast as the window allows]
    #[arg(short, long, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    rate: Option<u64>,
    /// Concurrent connection attempts
    #[arg(short, long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    window: u32,
}

/// Hold idle connections; measure memory per connection and broker CPU usage
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example: brokerctl bench idle --connections 15000 --pid $(pidof brokerd)")]
pub struct Idle {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    /// Number of connections
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    connections: u32,
    /// Time for memory usage to settle before each measurement
    #[arg(long, default_value = "2s", value_parser = duration)]
    rest: Duration,
}

/// Drop all connections at once; measure the time until all have reconnected
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example: brokerctl bench storm --connections 10000")]
pub struct Storm {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    /// Number of connections
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    connections: u32,
}

fn add_connect_stats(report: Report, visited: &BatchResult) -> Report {
    report
        .with_float("seconds", visited.elapsed() as f64 / 1e9)
        .with_rate("connections_per_s", visited.done as u64, visited.elapsed())
        .with_percentiles("connect", &visited.connect)
}

impl Conn {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        raise_fd_limit(self.connections as usize)?;
        let (broker, mut fleet, mut progress) =
            (BrokerProcesses::new(&place.pids)?, ClientPool::new()?, Progress::new());
        let (dials, ids, all) = (std::slice::from_ref(&place.any), format!("{}-", place.name), self.connections);
        let visits =
            ConnectBatch { rate: self.rate, window: self.window as usize, ..place.batch(dials, &ids, 0, all as usize) };
        let before = broker.cpu();
        let mut tick = |done| progress.draw("connections", done as u64, all.into());
        let visited = visits.run(&mut fleet, &mut ConnectOnly, &mut tick)?.ensure_complete()?;
        let cpu = broker.cpu_since(before);
        let report = add_connect_stats(Report::new("conn").with("connections", all), &visited);
        Ok(report.with_cpu("cpu_us_per_connection", cpu, all.into()))
    }
}

impl Idle {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        /// Connections opened before measuring, so that the broker's one-time allocations do not count.
        const WARM_UP: usize = 100;
        raise_fd_limit(self.connections as usize)?;
        let (broker, mut fleet, mut progress) =
            (BrokerProcesses::new(&place.pids)?, ClientPool::new()?, Progress::new());
        let dials = std::slice::from_ref(&place.any);
        let memory =
            || broker.memory().ok_or_else(|| Failure::Usage("give --pid to measure the broker's memory".into()));
        memory()?;
        let ids = format!("{}-warm-", place.name);
        place.batch(dials, &ids, 0, WARM_UP).run(&mut fleet, &mut ConnectOnly, &mut |_| {})?.ensure_complete()?;
        fleet.close_all();
        wait_for_memory_to_settle(&mut fleet, self.rest)?;
        let before = memory()?;
        let (ids, all) = (format!("{}-idle-", place.name), self.connections);
        let mut tick = |done| progress.draw("connections", done as u64, all.into());
        let visits = place.batch(dials, &ids, 0, all as usize);
        let visited = visits.run(&mut fleet, &mut ConnectOnly, &mut tick)?.ensure_complete()?;
        let mut broken = wait_for_memory_to_settle(&mut fleet, self.rest)?;
        let (after, cpu) = (memory()?, broker.cpu());
        broken += wait_for_memory_to_settle(&mut fleet, self.rest)?;
        let idle = broker.cpu_since(cpu).unwrap_or(0);
        fleet.close_all();
        wait_for_memory_to_settle(&mut fleet, self.rest)?;
        let gone = memory()?;
        let each = |bytes: i64| bytes as f64 / f64::from(all);
        Ok(add_connect_stats(Report::new("idle").with("connections", all), &visited)
            .with("resident_before", before.resident)
            .with("resident_after", after.resident)
            .with("resident_when_they_left", gone.resident)
            .with_float("bytes_per_connection", each(after.resident - before.resident))
            .with_float("anonymous_per_connection", each(after.anonymous - before.anonymous))
            .with_float("cpu_cores_idle", idle as f64 / self.rest.as_nanos() as f64)
            .with_fault("broken_connections", broken, true))
    }
}

impl Storm {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        // The old connections are closed before the new ones open, so the limit need not cover both.
        raise_fd_limit(self.connections as usize)?;
        let (broker, mut fleet, mut progress) =
            (BrokerProcesses::new(&place.pids)?, ClientPool::new()?, Progress::new());
        let (dials, ids, all) = (std::slice::from_ref(&place.any), format!("{}-", place.name), self.connections);
        let mut tick = |done| progress.draw("connections", done as u64, all.into());
        let visits = place.batch(dials, &ids, 0, all as usize);
        visits.run(&mut fleet, &mut ConnectOnly, &mut tick)?.ensure_complete()?;
        fleet.close_all();
        let before = broker.cpu();
        let mut tick = |done| progress.draw("back", done as u64, all.into());
        let visits = ConnectBatch { window: all as usize, retries: true, ..visits };
        let visited = visits.run(&mut fleet, &mut ConnectOnly, &mut tick)?;
        let cpu = broker.cpu_since(before);
        let nearly_all = (visited.p99_done_at - visited.from) as f64 / 1e6;
        let report = add_connect_stats(Report::new("storm").with("connections", all), &visited)
            .with_float("back_99_percent_ms", nearly_all)
            .with_float("back_all_ms", visited.elapsed() as f64 / 1e6)
            .with("attempts_that_failed", visited.failed)
            .with_fault("never_back", (all as usize - visited.done) as u64, true);
        Ok(report.with_cpu("cpu_us_per_connection", cpu, all.into()))
    }
}
