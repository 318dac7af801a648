//! Finds the member that holds up a view change, from the polls of a coordinator. Pure.
//! docs/contributing/decisions/0062-a-stalled-member-is-fenced.md

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::progress::ProgressReport;
use super::view::{Member, View};
use super::wire::{Status, Step};

/// An overloaded member may miss the deadline of a request once or twice in a long step.
const TOLERATED_FAILURES: u64 = 2;

/// Only unbroken observation in one view counts. A new view may be what a member has waited for.
#[derive(Default)]
pub(super) struct Watchdog {
    /// The cluster and the number of the view, and the time of the last poll.
    last_poll: Option<((u64, u64), Instant)>,
    silent_since: BTreeMap<String, Instant>,
    /// The last step that all members have finished, and the members that have not finished the next one.
    step: Step,
    lagging: BTreeMap<String, Lagging>,
}

struct Lagging {
    report: ProgressReport,
    advanced_at: Instant,
    /// The failed attempts at this step, and the times of the first and the last one.
    failures: u64,
    failed: Option<(Instant, Instant)>,
}

impl Lagging {
    fn update(&mut self, report: &ProgressReport, now: Instant) {
        if report.advances != self.report.advances {
            self.advanced_at = now;
        }
        if report.failures > self.report.failures {
            self.failures = self.failures.saturating_add(report.failures - self.report.failures);
            self.failed.get_or_insert((now, now)).1 = now;
        }
        self.report.clone_from(report);
    }

    fn is_stalled(&self, limit: Duration, now: Instant) -> bool {
        // Each attempt advances before it fails.
        let keeps_failing =
            self.failures > TOLERATED_FAILURES && self.failed.is_some_and(|(first, last)| last - first >= limit);
        keeps_failing || now - self.advanced_at >= limit
    }
}

impl Watchdog {
    /// Takes a poll that a majority has answered. Returns the member to fence, if one has been stalled for `limit`.
    pub(super) fn observe<'v>(
        &mut self,
        view: &'v View,
        statuses: &[Status],
        limit: Duration,
        now: Instant,
    ) -> Option<&'v Member> {
        let id = (view.cluster, view.number);
        if self.last_poll.is_none_or(|(polled, at)| polled != id || now - at > limit / 2) {
            *self = Self::default();
        }
        self.last_poll = Some((id, now));
        let mut answers = Vec::new();
        for member in &view.members {
            if let Some(status) = statuses.iter().find(|status| status.name == member.name) {
                self.silent_since.remove(&member.name);
                answers.push(status);
            } else if now - *self.silent_since.entry(member.name.clone()).or_insert(now) >= limit {
                return Some(member);
            }
        }
        if view.is_settled() || view.members.len() == 1 || answers.len() < view.members.len() {
            return None;
        }
        self.update_lagging(&answers, now)?;
        // The others may be waiting for a member that still advances.
        if self.lagging.values().all(|member| member.is_stalled(limit, now)) { self.find_cause(view) } else { None }
    }

    /// `None` if the steps are complete.
    fn update_lagging(&mut self, answers: &[&Status], now: Instant) -> Option<()> {
        let step = answers.iter().map(|status| status.step).min()?;
        step.next()?;
        let mut before = std::mem::take(&mut self.lagging);
        if std::mem::replace(&mut self.step, step) != step {
            before.clear();
        }
        for status in answers.iter().filter(|status| status.step == step) {
            let report = &status.progress;
            let new = || Lagging { report: report.clone(), advanced_at: now, failures: 0, failed: None };
            let mut member = before.remove(&status.name).unwrap_or_else(new);
            member.update(report, now);
            self.lagging.insert(status.name.clone(), member);
        }
        Some(())
    }

    /// A member that waits for nobody is the cause itself. Otherwise, either end of a wait may be broken, so the member
    /// with the most waits goes. On a tie, a joiner goes first, and then the member that does not answer.
    fn find_cause<'v>(&self, view: &'v View) -> Option<&'v Member> {
        view.members.iter().max_by_key(|member| {
            let awaits = self.lagging.get(&member.name).map(|own| own.report.awaited.len());
            let awaited_by = self.lagging.values().filter(|other| other.report.awaited.contains(&member.name)).count();
            (awaits == Some(0), awaits.unwrap_or(0) + awaited_by, member.joined > view.served_round, awaited_by)
        })
    }
}
