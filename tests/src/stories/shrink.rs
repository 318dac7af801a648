//! Shortens a failing story: omits steps while it still violates the same guarantee. Takes limited time.

use std::time::{Duration, Instant};

use guarantees::{Guarantee, Violation};

use super::ClusterSetup;
use super::play::replay;
use super::step::Story;

pub async fn shrink(
    story: &Story,
    violations: &[Violation],
    time_limit: Duration,
    setup: ClusterSetup,
) -> (Story, Vec<Violation>) {
    let until = Instant::now() + time_limit;
    let (mut best, mut best_violations) = (story.clone(), violations.to_vec());
    let guarantees: Vec<Guarantee> = violations.iter().map(|one| one.guarantee).collect();
    let mut chunk = best.steps.len() / 2;
    while chunk > 0 {
        let mut at = 0;
        while at < best.steps.len() && Instant::now() < until {
            let mut shorter = best.clone();
            shorter.steps.drain(at..(at + chunk).min(best.steps.len()));
            let found = replay(&shorter, setup).await;
            if found.iter().any(|one| guarantees.contains(&one.guarantee)) {
                (best, best_violations) = (shorter, found);
            } else {
                at += chunk;
            }
        }
        chunk /= 2;
    }
    (best, best_violations)
}
