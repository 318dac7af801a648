use mqtt::{Qos, Version};

use super::plan::{Pace, StopCondition, TrafficPlan};
use super::run::RunResult;
use crate::report::Report;

/// Above this share of its threads' time, the load generator is the bottleneck.
const BUSY_THRESHOLD: f64 = 0.9;

pub(crate) fn summary(plan: &TrafficPlan, ran: &RunResult) -> Report {
    let report = settings(plan).with("threads", ran.threads);
    let report = add_rates(report, plan, ran);
    let report = add_faults(report, plan, ran);
    let mut report = report
        .with_percentiles("latency", &ran.outcome.latency)
        .with_percentiles("ack", &ran.outcome.ack)
        .with_float("late_max_us", ran.outcome.max_send_delay as f64 / 1000.0);
    report.plot.add_series(&ran.series);
    add_costs(report, plan, ran)
}

fn settings(plan: &TrafficPlan) -> Report {
    let report = Report::new(plan.scenario)
        .with("mqtt", if plan.version == Version::V5 { "5" } else { "3.1.1" })
        .with("qos", plan.qos as u8)
        .with("size", plan.size)
        .with("publishers", plan.publishers)
        .with("subscribers", plan.subscribers);
    let report =
        if plan.ack_delay > 0 { report.with_float("ack_delay_us", plan.ack_delay as f64 / 1000.0) } else { report };
    match plan.pace {
        Pace::Rate(rate) => report.with("rate", rate),
        Pace::Window(window) => report.with("window", window),
    }
}

fn elapsed(plan: &TrafficPlan, ran: &RunResult) -> u64 {
    match plan.until {
        StopCondition::Count(_) => ran.outcome.last_event.saturating_sub(ran.start),
        StopCondition::Time { .. } => ran.to.time - ran.from.time,
    }
}

fn add_rates(report: Report, plan: &TrafficPlan, ran: &RunResult) -> Report {
    let (sent, done) = (ran.to.sent - ran.from.sent, ran.to.done - ran.from.done);
    let elapsed = elapsed(plan, ran);
    let mut report = report.with_float("seconds", elapsed as f64 / 1e9).with("sent", ran.outcome.sent);
    report = report.with_rate("sent_per_s", sent, elapsed);
    if plan.qos != Qos::AtMostOnce {
        report = report.with("acknowledged", ran.outcome.acknowledged);
    }
    if plan.fan_out() > 0 {
        return report.with("delivered", ran.outcome.delivered).with_rate("delivered_per_s", done, elapsed);
    }
    if plan.qos == Qos::AtMostOnce { report } else { report.with_rate("acknowledged_per_s", done, elapsed) }
}

/// Adds the counts that must be 0. The QoS decides which counts these are.
fn add_faults(report: Report, plan: &TrafficPlan, ran: &RunResult) -> Report {
    let outcome = &ran.outcome;
    let is_promised = plan.qos != Qos::AtMostOnce;
    report
        .with_fault("lost", outcome.lost, is_promised)
        .with_fault("duplicates", outcome.duplicates, plan.qos != Qos::AtLeastOnce)
        .with_fault("out_of_order", outcome.out_of_order, true)
        .with_fault("unanswered", outcome.unacked, true)
        .with("refused", outcome.refused)
        .with("foreign", outcome.foreign)
        .with_fault("broken_connections", outcome.broken, true)
        .with("unsent", outcome.unsent)
}

fn add_costs(report: Report, plan: &TrafficPlan, ran: &RunResult) -> Report {
    let looked = (ran.to.time - ran.from.time).max(1) as f64;
    let done = if plan.fan_out() > 0 || plan.qos != Qos::AtMostOnce {
        ran.to.done - ran.from.done
    } else {
        ran.to.sent - ran.from.sent
    };
    let mut report = report;
    if let (Some(before), Some(after)) = (ran.from.cpu, ran.to.cpu) {
        let cpu = after.saturating_sub(before) as f64;
        let name = if plan.fan_out() > 0 { "cpu_us_per_delivery" } else { "cpu_us_per_message" };
        report = report.with_float(name, cpu / 1000.0 / done.max(1) as f64).with_float("cpu_cores", cpu / looked);
    }
    if let Some(memory) = ran.to.memory {
        report = report.with("resident", memory.resident).with("anonymous", memory.anonymous);
    }
    let own = (ran.to.own_cpu - ran.from.own_cpu) as f64 / looked;
    let is_limit = own > BUSY_THRESHOLD * ran.threads as f64;
    report.with_float("load_cpu_cores", own).with("load_may_be_the_limit", is_limit)
}
