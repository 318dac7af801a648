//! A clean start or a drain while a client's CONNECT is in progress.

use std::sync::atomic::Ordering;

use tokio::sync::Semaphore;

use super::super::slow_store::Slow;
use super::late::busy;
use super::*;
use crate::worker::manage::redirect_clients::Places;
use crate::worker::shard::operate::Redirect;

#[test]
fn a_clean_start_ends_the_session_that_an_earlier_connect_is_fetching() {
    let (others, goes_on) = busy(|_| true);
    let node = beside(&others, None);
    let mut first = node.unconnected_client(V5);
    first.send(panel().bytes());
    node.until("the session is under way", || others.count("old head") > 0);
    drop(node.client(Connect { client_id: "panel", clean: true, ..Connect::new(V5) }));
    let has_session = || node.ask(node.worker_of("panel"), |shard| shard.sessions.find("panel").is_some());
    node.until("the clean session has ended", || !has_session());
    goes_on.store(true, Ordering::Relaxed);
    assert_eq!(first.next(), None);
    assert!(!has_session());
}

/// [MQTT-3.14.0-1]
#[test]
fn a_drain_sends_no_disconnect_before_the_connack() {
    let may = Arc::new(Semaphore::new(1));
    let store = Store::embedded(Arc::new(Slow::new(may.clone())), Settings::default()).unwrap();
    let node = beside(&Arc::new(Others::new(None, &[], |_, _| None)), Some(Arc::new(store)));
    let mut first = node.client(panel());
    let _hangs = node.runtime.block_on(may.acquire());
    let mut second = node.unconnected_client(V5);
    second.send(panel().bytes());
    assert!(first.line().starts_with("DISCONNECT"));
    let to = Arc::new(Redirect { reason: mqtt::ReasonCode::UseAnotherServer, references: Vec::new() });
    assert_eq!(node.runtime.block_on(node.workers.send_away(&mut Places::default(), 100, &to)), 1);
    assert_eq!(second.next(), None);
}
