//! `devices`: keeps devices connected while nodes come and go, and counts the commands that reach them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use files::durations::duration;
use tokio::signal::unix::{SignalKind, signal};

use crate::devices::{DeviceRange, Devices as DeviceSet};
use crate::dial::SessionMode;
use crate::failure::Failure;
use crate::fleet::ClientPool;
use crate::process::{now, raise_fd_limit};
use crate::progress::Progress;
use crate::report::Report;
use crate::target::{Target, TargetArgs};

/// Keep devices connected: each fails over to another target when its connection drops
///
/// Each device subscribes to a topic of its own, PREFIX/NUMBER. `bench pub` with the same --name
/// sends commands to these topics. Runs until Ctrl+C or --duration, then prints the report.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  brokerctl bench devices --name d --target b1:1883,b2:1883,b3:1883
  brokerctl bench pub --name d --topics 10000 --qos 1 --target b1:1883,b2:1883")]
pub struct Devices {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    /// Number of devices
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    devices: u32,
    /// Number of the first device, if several processes share the devices
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=99_999_999))]
    first: u32,
    /// Increment between device numbers
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    step: u32,
    /// Devices that connect concurrently at startup. If a target fails later, its devices all
    /// reconnect at once
    #[arg(short, long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    window: u32,
    /// Give devices persistent sessions, and count those that a reconnect does not find
    #[arg(long)]
    persistent: bool,
    /// Stop after this time [default: run until Ctrl+C]
    #[arg(long, value_parser = duration)]
    duration: Option<Duration>,
}

impl Devices {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        raise_fd_limit(self.devices as usize)?;
        let (mut fleet, mut progress, is_over) = (ClientPool::new()?, Progress::new(), stop_flag()?);
        let which = DeviceRange { first: self.first, step: self.step, count: self.devices as usize };
        let keep = if self.persistent { SessionMode::Persistent } else { SessionMode::Clean };
        let mut crowd = DeviceSet::new(place, which, keep, self.window as usize);
        let (start, all) = (now(), u64::from(self.devices));
        let end = self.duration.map_or(u64::MAX, |time| start.saturating_add(time.as_nanos() as u64));
        while now() < end && !is_over.load(Ordering::Relaxed) {
            crowd.turn(&mut fleet)?;
            progress.draw("devices", crowd.ready as u64, all);
        }
        let missing = all - crowd.ready as u64;
        let report = Report::new("devices")
            .with("devices", all)
            .with_float("all_ready_after_seconds", crowd.all_ready_at.map_or(0.0, |at| (at - start) as f64 / 1e9))
            .with_fault("not_connected", missing, true)
            .with_fault("lost_sessions", crowd.lost_sessions, true)
            .with("attempts_that_failed", crowd.failed)
            .with("broken_connections", crowd.broken)
            .with("commands", crowd.commands.len())
            .with("repeated_commands", crowd.duplicates)
            .with_percentiles("suback", &crowd.suback)
            .with_percentiles("command", &crowd.command);
        Ok(report.with_percentiles("back", &crowd.reconnect))
    }
}

/// Becomes true with Ctrl+C or SIGTERM.
fn stop_flag() -> Result<Arc<AtomicBool>, Failure> {
    let failed = |error: std::io::Error| Failure::Failed(format!("cannot listen for signals: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().map_err(failed)?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt()).map_err(failed)?, signal(SignalKind::terminate()).map_err(failed)?)
    };
    let is_over = Arc::new(AtomicBool::new(false));
    let told = is_over.clone();
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        told.store(true, Ordering::Relaxed);
    });
    Ok(is_over)
}
