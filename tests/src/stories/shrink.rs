//! Shortens a failing story: omits steps while it still breaks the same guarantee. Takes limited time.

use std::time::{Duration, Instant};

use guarantees::{Guarantee, Violation};

use super::Abilities;
use super::play::replay;
use super::step::Story;

pub async fn shrink(
    story: &Story,
    broken: &[Violation],
    patience: Duration,
    abilities: Abilities,
) -> (Story, Vec<Violation>) {
    let until = Instant::now() + patience;
    let (mut best, mut breaks) = (story.clone(), broken.to_vec());
    let guarantees: Vec<Guarantee> = broken.iter().map(|one| one.guarantee).collect();
    let mut chunk = best.steps.len() / 2;
    while chunk > 0 {
        let mut at = 0;
        while at < best.steps.len() && Instant::now() < until {
            let mut shorter = best.clone();
            shorter.steps.drain(at..(at + chunk).min(best.steps.len()));
            let found = replay(&shorter, abilities).await;
            if found.iter().any(|one| guarantees.contains(&one.guarantee)) {
                (best, breaks) = (shorter, found);
            } else {
                at += chunk;
            }
        }
        chunk /= 2;
    }
    (best, breaks)
}
