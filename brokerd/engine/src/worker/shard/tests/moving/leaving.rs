//! Another node takes a session from this one.

use std::sync::atomic::Ordering;

use brokerd_base::registry::{Loss, Owners, Service};

use super::super::connect_queue::{REPLICAS, View};
use super::super::peers::{Peer, settle as answer};
use super::*;
use crate::worker::parts::takeover::claims::By;
use crate::worker::sessions::entry::Stay;

fn alone(is_outdated: bool) -> (Node, Arc<Others>) {
    let nobody = |_: &str, _: &Fetch| Some(Fetched::NotHere);
    let others = Arc::new(Others { is_outdated, ..Others::new(None, &["old"], nobody) });
    let node = beside(&others, None);
    node.client(panel()).subscribe("t", 1);
    node.until("away", || node.count() == (1, 0));
    (node, others)
}

#[test]
fn a_session_moves_on_once_it_has_its_late_messages() {
    let (node, others) = alone(false);
    node.ask(node.worker_of("panel"), |shard| shard.expect_late_messages(&"panel".into(), "old".into(), 0));
    assert_eq!(take(&node, head(others.clock.above(0))), Fetched::Busy);
}

/// A request for a later page belongs to a transfer, and this node may have an older session.
#[test]
fn only_a_transfer_that_has_begun_gets_the_rest() {
    let (node, others) = alone(false);
    let epoch = others.clock.above(0);
    let rest = || Fetch { is_head: false, ..head(epoch) };
    assert_eq!(take(&node, rest()), Fetched::NotHere);
    for fetch in [head(epoch), rest()] {
        assert!(matches!(take(&node, fetch), Fetched::Page(_)));
    }
}

/// Otherwise, the client repeats the message on its new node, which would route it again.
#[test]
fn a_session_moves_after_its_last_qos_2_message_is_routed() {
    let (others, peer) =
        (Arc::new(Others::new(None, &["old"], |_, _| Some(Fetched::NotHere))), Arc::new(Peer::default()));
    peer.is_up.store(true, Ordering::Relaxed);
    let node = Node::with(&[], |_| peer.clone(), others.clone(), None);
    let mut client = node.client(panel());
    client.send(packets::publish(V5, Qos::ExactlyOnce, 7, "x"));
    node.until("it is on its way", || !peer.routed.lock().is_empty());
    let epoch = others.clock.above(0);
    assert_eq!(take(&node, head(epoch)), Fetched::Busy);
    answer(&node.workers.mailboxes(), &peer.routed);
    let mut received = Vec::new();
    node.until("it has moved", || match take(&node, head(epoch)) {
        Fetched::Page(page) => {
            received = page.received;
            true
        }
        _ => false,
    });
    assert_eq!(received, [7]);
}

/// The new owner never fetches the session.
#[test]
fn an_unclaimed_session_ends_only_if_a_later_one_exists() {
    for (is_outdated, left) in [(false, 1), (true, 0)] {
        let (node, others) = alone(is_outdated);
        let loss = Loss { epoch: Epoch(others.clock.above(0)), ..Loss::default() };
        node.runtime.block_on(node.workers.superseded(&"panel".into(), loss));
        node.ask(node.worker_of("panel"), |shard| {
            let slot = shard.sessions.find("panel").unwrap();
            shard.queue_unclaimed(shard.sessions.handle(slot).unwrap());
        });
        node.until("it is decided", || node.look("panel", |entry| entry.is_departing) != Some(true));
        assert_eq!(node.count().0, left);
    }
}

/// The former node would delete the only complete copy, and the move can still fail.
#[test]
fn arriving_copy_is_no_later_session() {
    let (node, _) = alone(false);
    for (stay, expected) in [(Stay::Incomplete, None), (Stay::Complete, None), (Stay::Settled, Some(true))] {
        node.ask(node.worker_of("panel"), move |shard| {
            let slot = shard.sessions.find("panel").unwrap();
            shard.sessions.at_mut(slot).unwrap().stay = stay;
        });
        let has_later = |epoch| node.runtime.block_on(node.workers.has_later(&"panel".into(), Epoch(epoch)));
        assert_eq!((has_later(1), has_later(u64::MAX)), (expected, Some(false)), "{stay:?}");
    }
}

#[test]
fn unclaimed_session_stays_if_its_client_was_back_during_the_question() {
    let (node, others) = alone(true);
    let depart = || {
        let loss = Loss { epoch: Epoch(others.clock.above(0)), is_awaited: true, ..Loss::default() };
        node.runtime.block_on(node.workers.superseded(&"panel".into(), loss));
    };
    let answer = others.outdated_answer.try_lock().unwrap();
    depart();
    node.ask(node.worker_of("panel"), |shard| {
        let slot = shard.sessions.find("panel").unwrap();
        shard.queue_unclaimed(shard.sessions.handle(slot).unwrap());
    });
    node.until("the others are asked", || others.count("is outdated") == 1);
    drop(node.client(panel()));
    depart();
    drop(answer);
    node.until("it is decided", || !node.ask(node.worker_of("panel"), |shard| shard.takeovers.is_settling()));
    assert_eq!(node.count().0, 1);
}

/// The later claim may have moved the session to a node that had already answered.
#[test]
fn empty_search_starts_no_session_after_a_later_claim() {
    for (has_later_claim, sessions) in [(false, 1), (true, 0)] {
        let nobody = Others::new(Some("old"), &["old", "new"], |_, _| Some(Fetched::NotHere));
        let store = Arc::new(Store::embedded(store::memory(), <_>::default()).unwrap());
        let view = Arc::new(View(Mutex::new(Service::Serving)));
        let node = Node::with(&REPLICAS, |_| view, Arc::new(Others { has_later_claim, ..nobody }), Some(store));
        node.client(panel());
        assert_eq!(node.count().0, sessions);
    }
}

#[test]
fn late_claim_of_a_replicated_session_publishes_the_will() {
    let store = Arc::new(Store::embedded(store::memory(), <_>::default()).unwrap());
    let node = Node::with(&REPLICAS, |_| Arc::new(View(Mutex::new(Service::Serving))), here(), Some(store));
    let mut watcher = node.id("watcher");
    watcher.subscribe("will", 0);
    let _panel = node.client(panel().will(0));
    let epoch = Epoch(node.look("panel", |entry| entry.epoch.0).unwrap() + 1);
    node.ask(0, move |shard| shard.shared.hybrid.above(epoch.0 + 5_000_000));
    node.runtime.block_on(node.workers.superseded(&"panel".into(), Loss { epoch, ..Loss::default() }));
    assert!(watcher.line().starts_with("PUBLISH will="));
}

#[test]
fn group_member_moves_only_after_its_changes_are_committed() {
    let may = Arc::new(tokio::sync::Semaphore::new(1));
    let store =
        Arc::new(Store::embedded(Arc::new(super::super::slow_store::Slow::new(may.clone())), <_>::default()).unwrap());
    let node = Node::with(&REPLICAS, |_| Arc::new(View(Mutex::new(Service::Serving))), here(), Some(store));
    let mut member = node.client(panel());
    member.subscribe("$share/g/t", 1);
    let (held, epoch) = (node.runtime.block_on(may.acquire()), node.look("panel", |entry| entry.epoch.0).unwrap());
    let workers = node.workers.clone();
    let page = node.runtime.spawn(async move { workers.page_of(head(epoch + 1)).await });
    node.until("the page waits", || node.ask(node.worker_of("panel"), |shard| !shard.journal.awaited.is_empty()));
    assert!(!page.is_finished());
    drop(held);
    assert!(matches!(node.runtime.block_on(page), Ok(Fetched::Page(_))));
}

/// A client that reconnects constantly would delay the messages that peers kept for the sessions of a failed node.
#[test]
fn messages_for_a_dead_node_wait_only_for_sessions_that_are_arriving() {
    let (node, _others) = alone(false);
    let workers = node.workers.clone();
    let begin = || workers.ask(0, |shard| shard.takeovers.begin_claim(&"restless".into(), By::Client));
    node.runtime.block_on(async {
        let first = begin().await.unwrap();
        // Polled here and first, so that the worker gets this request before the later ones.
        let mut rematched = workers.rematched(Vec::new());
        // Each answer takes a batch of mail, so the worker starts the request's task within `MAX_STREAK` answers.
        for _ in 0..50 {
            tokio::select! {
                biased;
                _ = &mut rematched => panic!("it did not wait for the arriving session"),
                answer = workers.ask(0, |_| ()) => answer.unwrap(),
            }
        }
        begin().await.unwrap();
        workers
            .ask(0, move |shard| shard.takeovers.end_claim(&"restless".into(), By::Client, first, None))
            .await
            .unwrap()
            .unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(10), rematched).await.unwrap());
    });
}
