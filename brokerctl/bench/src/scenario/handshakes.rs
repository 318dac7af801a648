//! Scenarios that open and close connections: `churn`, and `tls`, which counts full and resumed handshakes.

use std::time::Duration;

use clap::Args;
use files::durations::duration;

use crate::batch::{BatchResult, ConnectBatch, ConnectOnly};
use crate::dial::Dialer;
use crate::failure::Failure;
use crate::fleet::ClientPool;
use crate::process::{BrokerProcesses, now, raise_fd_limit};
use crate::progress::Progress;
use crate::report::Report;
use crate::target::{Target, TargetArgs};

/// Connect and disconnect repeatedly
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example: brokerctl bench churn --window 50 --duration 10s --pid $(pidof brokerd)")]
pub struct Churn {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    #[command(flatten)]
    pace: PaceArgs,
}

/// Repeat TLS handshakes: full ones, or resumed ones with --resume
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example: brokerctl bench tls --target localhost:8883 --tls-ca cert.pem --resume")]
pub struct Tls {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    #[command(flatten)]
    pace: PaceArgs,
    /// Resume the TLS session of the previous connection
    #[arg(long)]
    resume: bool,
}

#[derive(Args, Clone, Debug)]
struct PaceArgs {
    /// Concurrent connections
    #[arg(short, long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    window: u32,
    /// Maximum number of connections per second
    #[arg(short, long, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    rate: Option<u64>,
    /// Time before the measurement starts
    #[arg(long, default_value = "1s", value_parser = duration)]
    warm_up: Duration,
    /// Duration of the measurement
    #[arg(short, long, default_value = "10s", value_parser = duration)]
    duration: Duration,
    /// Open this many connections instead
    #[arg(short, long, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    count: Option<u64>,
}

impl PaceArgs {
    fn run_connect_cycles(
        &self,
        place: &Target,
        dials: &[Dialer],
        fleet: &mut ClientPool,
    ) -> Result<(BatchResult, Option<u64>), Failure> {
        raise_fd_limit(self.window as usize)?;
        let (broker, mut progress, ids) =
            (BrokerProcesses::new(&place.pids)?, Progress::new(), format!("{}-", place.name));
        let nanoseconds = |time: Duration| time.as_nanos() as u64;
        let visits = ConnectBatch {
            disconnects: true,
            window: self.window as usize,
            rate: self.rate,
            ..place.batch(dials, &ids, 0, usize::MAX)
        };
        if self.count.is_none() {
            let until = now() + nanoseconds(self.warm_up);
            ConnectBatch { until, ..visits }.run(fleet, &mut ConnectOnly, &mut |_| {})?.ensure_complete()?;
        }
        let (start, before) = (now(), broker.cpu());
        let visits = match self.count {
            Some(count) => ConnectBatch { count: count as usize, ..visits },
            None => ConnectBatch { until: start + nanoseconds(self.duration), ..visits },
        };
        let mut tick = |done: usize| match self.count {
            Some(count) => progress.draw("connections", done as u64, count),
            None => progress.draw("of the time", now() - start, nanoseconds(self.duration)),
        };
        let visited = visits.run(fleet, &mut ConnectOnly, &mut tick)?.ensure_complete()?;
        let cpu = broker.cpu_since(before);
        Ok((visited, cpu))
    }
}

fn report(scenario: &str, window: u32, (visited, cpu): &(BatchResult, Option<u64>)) -> Report {
    Report::new(scenario)
        .with("window", window)
        .with_float("seconds", visited.elapsed() as f64 / 1e9)
        .with("connections", visited.done)
        .with_rate("connections_per_s", visited.done as u64, visited.elapsed())
        .with_percentiles("connect", &visited.connect)
        .with_cpu("cpu_us_per_connection", *cpu, visited.done as u64)
}

impl Churn {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        let done = self.pace.run_connect_cycles(place, std::slice::from_ref(&place.any), &mut ClientPool::new()?)?;
        Ok(report("churn", self.pace.window, &done))
    }
}

impl Tls {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        if place.any.tls.is_none() {
            return Err(Failure::Usage("give --tls-ca with the certificates to trust".into()));
        }
        // A session ticket is used only once, so each slot in the window has its own TLS configuration.
        let dial = |_| Ok(Dialer { tls: self.place.tls_options(self.resume)?, ..place.any.clone() });
        let dials = (0..self.pace.window).map(dial).collect::<Result<Vec<_>, Failure>>()?;
        let mut fleet = ClientPool::new()?;
        let done = self.pace.run_connect_cycles(place, &dials, &mut fleet)?;
        let handshakes = fleet.handshakes();
        Ok(report("tls", self.pace.window, &done)
            .with("full_handshakes", handshakes.full)
            .with("resumed_handshakes", handshakes.resumed))
    }
}
