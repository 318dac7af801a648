//! Runs a plan: starts the threads together and samples their progress.

use std::time::Duration;

use super::outcome::TrafficStats;
use super::plan::{StopCondition, ThreadPartition, TrafficPlan};
use super::shard::Shard;
use crate::batch::{ConnectBatch, ConnectOnly};
use crate::failure::Failure;
use crate::fleet::ClientPool;
use crate::monitor::{Monitor, Sample};
use crate::process::{BrokerProcesses, now, raise_fd_limit};
use crate::progress::Progress;
use crate::subscribing::SubscribeScript;
use crate::target::Target;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Nanoseconds between two points of a plot.
const SAMPLE_INTERVAL: u64 = 250_000_000;

#[derive(Debug)]
pub(crate) struct RunResult {
    pub(crate) outcome: TrafficStats,
    pub(crate) start: u64,
    /// Samples at the start and the end of the measurement.
    pub(crate) from: Sample,
    pub(crate) to: Sample,
    pub(crate) series: Vec<Sample>,
    pub(crate) threads: usize,
}

pub(crate) fn run(plan: &TrafficPlan, place: &Target) -> Result<RunResult, Failure> {
    raise_fd_limit(plan.publishers + plan.subscribers)?;
    let threads = if plan.can_split_across_threads() { place.threads.clamp(1, plan.publishers) } else { 1 };
    let watch = Monitor::new(BrokerProcesses::new(&place.pids)?, threads);
    let work = |index: usize| {
        let done = run_thread(plan, place, plan.partition(index, threads), &watch);
        watch.finish();
        done
    };
    let work = &work;
    std::thread::scope(|scope| {
        let handles: Vec<_> = (0..threads).map(|index| scope.spawn(move || work(index))).collect();
        let seen = collect_samples(plan, &watch, threads);
        let mut outcome = TrafficStats::default();
        for handle in handles {
            let done = handle.join().map_err(|_| Failure::Failed("a thread of the load failed".into()))?;
            outcome.add(&done?);
        }
        let (start, from, to, series) = seen.ok_or_else(|| Failure::Failed("the load never started".into()))?;
        Ok(RunResult { outcome, start, from, to, series, threads })
    })
}

fn run_thread(
    plan: &TrafficPlan,
    place: &Target,
    share: ThreadPartition,
    monitor: &Monitor,
) -> Result<TrafficStats, Failure> {
    let attached = ClientPool::new()
        .and_then(|mut fleet| connect_all(plan, place, share, monitor, &mut fleet).map(|limits| (fleet, limits)));
    let start = monitor.wait_for_start(attached.is_ok());
    let (mut fleet, limits) = attached?;
    let Some(start) = start else {
        return Ok(TrafficStats::default()); // the failed thread reports the reason
    };
    let shard = Shard { plan, share, timeout: place.timeout, monitor };
    shard.run(&mut fleet, &limits, start)
}

/// Connects subscribers, then publishers. Returns the Receive Maximum for each publisher.
fn connect_all(
    plan: &TrafficPlan,
    place: &Target,
    share: ThreadPartition,
    watch: &Monitor,
    fleet: &mut ClientPool,
) -> Result<Vec<u16>, Failure> {
    let filters = |number, round| plan.filters_of(number, round);
    // Each batch counts from 0.
    let new_tick = || {
        let mut attached = 0;
        move |done: usize| {
            watch.add_connected(done.saturating_sub(attached));
            attached = done;
        }
    };
    let first = share.first_subscriber;
    let mut errand = SubscribeScript::new(plan.version, plan.qos as u8, first, &filters);
    let dials = std::slice::from_ref(&plan.subscribe_at);
    let ids = format!("{}-sub-", place.name);
    let visits = ConnectBatch { keep: plan.keep, ..place.batch(dials, &ids, first, share.subscribers) };
    visits.run(fleet, &mut errand, &mut new_tick())?.ensure_complete()?;
    if errand.refused > 0 {
        return Err(Failure::Unauthorised(format!("{} filters were refused in SUBACK", errand.refused)));
    }
    let dials = std::slice::from_ref(&plan.publish_to);
    let ids = format!("{}-pub-", place.name);
    let visits = place.batch(dials, &ids, share.first_publisher, share.publishers);
    let visited = ConnectBatch { base: share.subscribers, ..visits }
        .run(fleet, &mut ConnectOnly, &mut new_tick())?
        .ensure_complete()?;
    Ok(visited.receive_max)
}

type Samples = (u64, Sample, Sample, Vec<Sample>);

fn collect_samples(plan: &TrafficPlan, watch: &Monitor, threads: usize) -> Option<Samples> {
    let mut progress = Progress::new();
    let (mut from, mut to, mut series) = (None, None, Vec::<Sample>::new());
    while watch.finished() < threads {
        pause(POLL_INTERVAL);
        let Some((start, at_start)) = watch.start() else {
            let all = plan.publishers + plan.subscribers;
            progress.draw("connecting", watch.connected() as u64, all as u64);
            continue;
        };
        let measured = plan.measured_range(start);
        let time = now();
        if from.is_none() && measured.start <= start {
            from = Some(at_start);
        } else if from.is_none() && time >= measured.start {
            from = Some(watch.sample());
        }
        if to.is_none() && time >= measured.end {
            to = Some(watch.sample());
        }
        if series.last().is_none_or(|last| time >= last.time + SAMPLE_INTERVAL) {
            series.push(watch.sample());
        }
        let done = series.last().map_or(0, |last| last.sent);
        match plan.until {
            StopCondition::Count(count) => progress.draw("messages", done, count),
            StopCondition::Time { .. } => {
                progress.draw("of the time", time.saturating_sub(start), measured.end - start)
            }
        }
    }
    let (start, at_start) = watch.start()?;
    let to = to.unwrap_or_else(|| watch.sample());
    Some((start, from.unwrap_or(at_start), to, series))
}

pub(crate) fn pause(time: Duration) {
    #[allow(clippy::disallowed_methods, reason = "this process has no worker to stop")]
    std::thread::sleep(time);
}
