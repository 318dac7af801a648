#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::step::Story;
use super::{FaultLevel, generate};

#[test]
fn story_round_trips_through_text() {
    for seed in 0..300 {
        let story = generate(seed, 3 + seed as usize % 3, FaultLevel::Storm);
        assert_eq!(story.to_string().parse::<Story>().unwrap(), story);
    }
}

#[test]
fn seed_determines_the_story() {
    assert_eq!(generate(7, 3, FaultLevel::Storm), generate(7, 3, FaultLevel::Storm));
    assert_ne!(generate(7, 3, FaultLevel::Storm), generate(8, 3, FaultLevel::Storm));
}

#[test]
fn parse_error_names_the_line() {
    let error = "nodes 3\nc1 flies".parse::<Story>().unwrap_err();
    assert!(error.contains("c1 flies"), "{error}");
}
