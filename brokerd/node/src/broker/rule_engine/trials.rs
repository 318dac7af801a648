//! Starts and ends trials on this node, and keeps their results until the caller has read them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::rulebook::{Sample, Trial};
use brokerd_base::time::wall_millis;
use parking_lot::Mutex;
use proto::admin::trial_order::What;
use proto::admin::{TrialOrder, TrialResult, TrialSample};
use proto::rules::MAX_TRIAL;
use rules::Definition;
use tokio_util::sync::CancellationToken;

use super::{Rules, counts, json, patch_definition};

/// How long the results of an ended trial wait for their caller.
const RETENTION: Duration = Duration::from_secs(30);
/// Includes ended trials whose results wait.
const MAX_TRIALS: usize = 32;
const BUSY: &str = "too many rules are on trial: try again when one of these trials has ended";
const UNKNOWN: &str = "the node does not know this trial, because it has joined or restarted meanwhile";

/// Trials by the numbers that their callers have chosen. The token cancels the timer of a trial.
pub(super) type Trials = Mutex<BTreeMap<u64, (Arc<Trial>, CancellationToken)>>;

impl Rules {
    pub(super) async fn trial(self: &Arc<Self>, order: &TrialOrder) -> TrialResult {
        let found = match order.what() {
            What::Start => return self.start_trial(order).await.err().unwrap_or_default(),
            What::Read => self.trials.lock().get(&order.trial).cloned(),
            What::End => self.trials.lock().remove(&order.trial),
        };
        let Some((trial, ended)) = found else { return refused(UNKNOWN) };
        if order.what() == What::Read {
            return TrialResult { counts: Some(counts(trial.tried().counts)), ..TrialResult::default() };
        }
        ended.cancel();
        self.end_trial(&trial).await;
        let tried = trial.tried();
        let sample = |Sample { topic, report }: &Sample| {
            let mut report = report.clone();
            self.rulebook.hide_secrets(&mut report);
            TrialSample { topic: topic.clone(), report: json(&report) }
        };
        let samples = tried.samples.iter().map(sample).collect();
        TrialResult { counts: Some(counts(tried.counts)), samples, ..TrialResult::default() }
    }

    async fn start_trial(self: &Arc<Self>, order: &TrialOrder) -> Result<(), TrialResult> {
        let mistake = |why: String| TrialResult { why, is_mistake: true, ..TrialResult::default() };
        if !(1..=MAX_TRIAL).contains(&order.lasts_ms) {
            return Err(mistake(format!("a trial lasts at most {} s: choose a shorter time", MAX_TRIAL / 1000)));
        }
        let base = Definition { id: "trial".into(), ..Definition::default() };
        let definition = patch_definition(&base, &order.definition).map_err(mistake)?;
        let rule = self.rulebook.compile(definition).map_err(|why| mistake(why.to_string()))?;
        let ended = CancellationToken::new();
        let trial = {
            let mut trials = self.trials.lock();
            if trials.len() >= MAX_TRIALS || trials.contains_key(&order.trial) {
                return Err(refused(BUSY));
            }
            let trial = self.rulebook.begin_trial(rule, wall_millis() + order.lasts_ms).ok_or_else(|| refused(BUSY))?;
            trials.insert(order.trial, (trial.clone(), ended.clone()));
            trial
        };
        // Weak, because the timer must not keep the parts of a stopped node.
        let (rules, number, lasts) = (Arc::downgrade(self), order.trial, Duration::from_millis(order.lasts_ms));
        let timer = async move {
            tokio::time::sleep(lasts).await;
            if let Some(rules) = rules.upgrade() {
                rules.end_trial(&trial).await;
            }
            tokio::time::sleep(RETENTION).await;
            rules.upgrade().map(|rules| rules.trials.lock().remove(&number))
        };
        tokio::spawn(brokerd_base::boxed(async move { drop(ended.run_until_cancelled(timer).await) }));
        self.bridges.follow_rules().await;
        Ok(())
    }

    /// Uses a separate task, which finishes even if the timer is cancelled meanwhile.
    async fn end_trial(&self, trial: &Arc<Trial>) {
        self.rulebook.end_trial(trial);
        let bridges = self.bridges.clone();
        let _ = tokio::spawn(brokerd_base::boxed(async move { bridges.follow_rules().await })).await; // a panic is in the log
    }
}

fn refused(why: &str) -> TrialResult {
    TrialResult { why: why.to_owned(), ..TrialResult::default() }
}
