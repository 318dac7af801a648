//! The owner of a session is gone. Nodes hold copies of it, and some have an older part.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::*;

fn copy(epoch: u64, text: &str) -> Part {
    Part { epoch, copy_of: "dead", queue: vec![message(1, text)], ..Part::default() }
}

#[test]
fn refused_client_gets_latest_copy_later() {
    let is_late = Arc::new(AtomicBool::new(false));
    let knows = is_late.clone();
    let answers = move |node: &str, fetch: &Fetch| match node {
        _ if !knows.load(Ordering::Relaxed) => None,
        "here" => copy(2, "latest").page(fetch),
        _ => copy(1, "older").page(fetch),
    };
    let others = Arc::new(Others { silent: &["here", "older"], ..Others::new(Some("older"), &["older"], answers) });
    let node = beside(&others, None);
    let mut refused = node.unconnected_client(V5);
    refused.send(panel().bytes());
    assert!(refused.line().starts_with("CONNACK 0x88"), "its session is on another node");
    is_late.store(true, Ordering::Relaxed);
    *others.owner.lock() = Some("here");
    assert_eq!(texts(&node), ["latest"]);
}

#[test]
fn client_waits_for_the_busy_holder_of_the_latest_copy() {
    let unanswered = AtomicU64::new(3);
    let is_busy =
        move || unanswered.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
    let answers = move |node: &str, fetch: &Fetch| match node {
        "holder" if is_busy() => None,
        "holder" => copy(2, "latest").page(fetch),
        "older" => copy(1, "older").page(fetch),
        _ => Some(Fetched::NotHere),
    };
    let others = Arc::new(Others::new(Some("here"), &["holder", "older"], answers));
    assert_eq!(texts(&beside(&others, None)), ["latest"]);
}

#[test]
fn the_latest_of_all_copies_counts() {
    let answers = |node: &str, fetch: &Fetch| match node {
        "first" => copy(2, "first").page(fetch),
        "second" => copy(3, "second").page(fetch),
        "third" => copy(1, "third").page(fetch),
        _ => Some(Fetched::NotHere),
    };
    let others = Arc::new(Others::new(Some("here"), &["first", "second", "third"], answers));
    assert_eq!(texts(&beside(&others, None)), ["second"]);
}

#[test]
fn the_copy_replaces_an_owner_that_does_not_answer() {
    let answers = |node: &str, fetch: &Fetch| match node {
        "old" => None,
        "holder" => copy(1, "copied").page(fetch),
        _ => Some(Fetched::NotHere),
    };
    let others = Arc::new(Others { silent: &["old"], ..Others::new(Some("old"), &["old", "holder"], answers) });
    assert_eq!(texts(&beside(&others, None)), ["copied"]);
}

/// Only the holder is cut off from the owner, and its copy lacks the subscription.
#[test]
fn a_copy_does_not_count_if_its_owner_answers() {
    let early = message(1, "early");
    let original = Part { marks: vec![early.id], queue: vec![early, message(2, "late")], ..Part::default() };
    let outdated = Part { copy_of: "old", ..copy(0, "early") };
    let answers = move |node: &str, fetch: &Fetch| match (node, outdated.page(fetch)) {
        ("old", _) => original.page(fetch),
        ("holder", Some(Fetched::Page(mut page))) if fetch.is_head => {
            let mut written = Vec::new();
            store::encode_session(&session("panel"), &mut written);
            page.record = written.into();
            Some(Fetched::Page(page))
        }
        ("holder", page) => page,
        _ => Some(Fetched::NotHere),
    };
    let others = Arc::new(Others::new(Some("holder"), &["old", "holder"], answers));
    assert_eq!(texts(&beside(&others, None)), ["early", "late"]);
}

/// The holder still hears the owner, and gives its copy only to a node that does not.
#[test]
fn a_node_that_is_cut_off_from_the_owner_gets_its_copy() {
    let is_asked = AtomicBool::new(false);
    let answers = move |node: &str, fetch: &Fetch| {
        is_asked.fetch_or(node == "copies of holder", Ordering::Relaxed);
        match node {
            "holder" | "copies of holder" if is_asked.load(Ordering::Relaxed) => copy(1, "copied").page(fetch),
            _ => Some(Fetched::NotHere),
        }
    };
    let others = Arc::new(Others::new(Some("here"), &["holder"], answers));
    assert_eq!(texts(&beside(&others, None)), ["copied"]);
}

#[test]
fn the_copy_has_the_rest_of_an_owner_that_dies_meanwhile() {
    let whole = Part { queue: vec![message(1, "early"), message(2, "late")], ..copy(1, "") };
    let answers = move |node: &str, fetch: &Fetch| match node {
        "old" if fetch.is_head => Part { queue: vec![message(1, "early")], ..Part::default() }.page(fetch),
        "old" => None,
        "holder" => whole.page(fetch),
        _ => Some(Fetched::NotHere),
    };
    let others = Arc::new(Others { silent: &["old"], ..Others::new(Some("old"), &["old", "holder"], answers) });
    assert_eq!(texts(&beside(&others, None)), ["early", "late"]);
}

/// Some had reached that node before it died. A second copy would push an older message out of the queue.
#[test]
fn the_client_gets_what_other_nodes_kept_for_the_dead_one() {
    let copied = Part { queue: vec![message(1, "first"), message(2, "second")], ..copy(1, "") };
    let answers = move |node: &str, fetch: &Fetch| match node {
        "holder" => copied.page(fetch),
        _ => Some(Fetched::NotHere),
    };
    let kept = vec![message(2, "second"), message(3, "kept")];
    let others = Arc::new(Others { kept, ..Others::new(Some("here"), &["holder"], answers) });
    assert_eq!(texts(&beside(&others, memory())), ["first", "second", "kept"]);
}
