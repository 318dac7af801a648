//! When a session leaves the copy of a node that is gone.
#![allow(clippy::unwrap_used)]

use std::sync::atomic::Ordering::Relaxed;

use super::super::keeper::tests::{Heard, copy, keeper_beside, owner};
use super::*;

/// Whether `n1` has given its only session away, and whether the copy still has it.
async fn given(others: Heard, ends: bool) -> (bool, bool) {
    let (keeper, _directory) = keeper_beside(others);
    let keeper = Arc::new(keeper);
    copy(&keeper, "n1", &owner("panel", 2).await, 1).await;
    let copy = keeper.copy_of("n1").unwrap();
    let mut head = copy.held.find("panel").unwrap().unwrap();
    if ends {
        let record = head.record.as_mut().unwrap();
        (record.expiry, record.detached_at) = (0, Some(0));
    }
    let is_given = give(keeper, "n1", copy.clone(), head, false).await;
    (is_given, copy.held.find("panel").unwrap().is_some())
}

#[tokio::test]
async fn a_session_stays_in_the_copy_until_a_live_node_has_it() {
    assert_eq!(given(Heard::default(), false).await, (false, true));
    let others = Heard::default();
    others.takes.store(true, Relaxed);
    assert_eq!(given(others, false).await, (true, false));
}

#[tokio::test]
async fn a_node_that_is_back_keeps_its_sessions() {
    let others = Heard { nodes: &["n1"], ..Heard::default() };
    others.takes.store(true, Relaxed);
    assert_eq!(given(others, false).await, (false, true));
}

#[tokio::test]
async fn an_expired_session_goes_to_nobody() {
    assert_eq!(given(Heard::default(), true).await, (true, false));
}
