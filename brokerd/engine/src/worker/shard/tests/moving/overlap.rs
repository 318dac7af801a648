//! A clean start or a drain while a client's CONNECT is in progress.

use std::sync::atomic::Ordering;

use tokio::sync::Semaphore;

use super::super::slow_store::SlowBackend;
use super::late::busy_owner;
use super::*;
use crate::worker::manage::redirect_clients::RedirectCursor;
use crate::worker::shard::operate::Redirect;

#[test]
fn clean_start_ends_session_being_fetched() {
    let (others, goes_on) = busy_owner(|_| true);
    let node = node_in_cluster(&others, None);
    let mut first = node.unconnected_client(V5);
    first.send(persistent_connect().bytes());
    node.wait_until("the session is under way", || others.count("old head") > 0);
    drop(node.client(Connect { client_id: "panel", clean: true, ..Connect::new(V5) }));
    let has_session = || node.call(node.worker_of("panel"), |shard| shard.sessions.find("panel").is_some());
    node.wait_until("the clean session has ended", || !has_session());
    goes_on.store(true, Ordering::Relaxed);
    assert_eq!(first.next(), None);
    assert!(!has_session());
}

/// [MQTT-3.14.0-1]
#[test]
fn drain_sends_no_disconnect_before_connack() {
    let may = Arc::new(Semaphore::new(1));
    let store = Store::embedded(Arc::new(SlowBackend::new(may.clone())), Settings::default()).unwrap();
    let node = node_in_cluster(&Arc::new(MockCluster::new(None, &[], |_, _| None)), Some(Arc::new(store)));
    let mut first = node.client(persistent_connect());
    let _hangs = node.runtime.block_on(may.acquire());
    let mut second = node.unconnected_client(V5);
    second.send(persistent_connect().bytes());
    assert!(first.line().starts_with("DISCONNECT"));
    let to = Arc::new(Redirect { reason: mqtt::ReasonCode::UseAnotherServer, references: Vec::new() });
    assert_eq!(node.runtime.block_on(node.workers.send_away(&mut RedirectCursor::default(), 100, &to)), 1);
    assert_eq!(second.next(), None);
}
