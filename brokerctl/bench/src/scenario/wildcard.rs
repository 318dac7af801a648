use clap::Args;

use super::steps::wait_for_memory_to_settle;
use crate::batch::ConnectBatch;
use crate::failure::Failure;
use crate::fleet::ClientPool;
use crate::process::{BrokerProcesses, raise_fd_limit};
use crate::progress::Progress;
use crate::report::Report;
use crate::scenario::messages::P2p;
use crate::subscribing::SubscribeScript;
use crate::target::Target;

const BATCH_SIZE: usize = 100;

/// Point to point, alongside wildcard subscriptions that never match
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Example: brokerctl bench wildcard --held 1000000 --holders 100 --rate 20000 --pid $(pidof brokerd)"
)]
pub struct Wildcard {
    #[command(flatten)]
    pub(crate) p2p: P2p,
    /// Number of distinct wildcard subscriptions
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    held: u32,
    /// Number of connections that hold them
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    holders: u32,
}

impl Wildcard {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        raise_fd_limit((self.holders + 2 * self.p2p.pairs) as usize)?;
        let (broker, mut fleet, mut progress) =
            (BrokerProcesses::new(&place.pids)?, ClientPool::new()?, Progress::new());
        let (dials, ids) = (std::slice::from_ref(&place.subscribe_at), format!("{}-hold-", place.name));
        let (held, holders) = (self.held as usize, self.holders as usize);
        let filters = |number: usize, round: usize| {
            let (from, to) = (held * number / holders, held * (number + 1) / holders);
            let from = (from + round * BATCH_SIZE).min(to);
            let each =
                (from..(from + BATCH_SIZE).min(to)).map(|at| format!("{}-held/{}/+/{at}/#", place.name, at % 1000));
            Some(each.collect())
        };
        let mut errand = SubscribeScript::new(place.any.version, 0, 0, &filters);
        let before = broker.memory();
        let visits = ConnectBatch { window: 50, ..place.batch(dials, &ids, 0, holders) };
        let mut tick = |done| progress.draw("holders", done as u64, holders as u64);
        let visited = visits.run(&mut fleet, &mut errand, &mut tick)?.ensure_complete()?;
        wait_for_memory_to_settle(&mut fleet, std::time::Duration::from_secs(1))?;
        let after = broker.memory();
        drop(progress);
        let mut report = self.p2p.run_as("wildcard", place)?;
        report = report
            .with("held", held)
            .with_rate("subscriptions_per_s", errand.subscribed, visited.elapsed())
            .with_fault("refused_filters", errand.refused, true);
        if let (Some(before), Some(after)) = (before, after) {
            let each = (after.resident - before.resident) as f64 / held as f64;
            report = report.with_float("bytes_per_subscription", each);
        }
        Ok(report)
    }
}
