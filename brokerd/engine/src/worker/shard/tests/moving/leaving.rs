//! Another node takes a session from this one.

use std::sync::atomic::Ordering;

use brokerd_base::registry::batch::Moved;
use brokerd_base::registry::{LocalSessions, Loss, Service};

use super::super::connect_queue::{MockService, REPLICAS};
use super::super::peers::{MockPeer, confirm_tickets as answer};
use super::super::slow_store::SlowBackend;
use super::*;
use crate::worker::parts::takeover::claims::{ClaimKind, ownership_of};
use crate::worker::sessions::entry::MoveState;

fn node_with_session(is_outdated: bool) -> (Node, Arc<MockCluster>) {
    let nobody = |_: &str, _: &Fetch| Some(Fetched::NotHere);
    let others = Arc::new(MockCluster { is_outdated, ..MockCluster::new(None, &["old"], nobody) });
    let node = node_in_cluster(&others, None);
    node.client(persistent_connect()).subscribe("t", 1);
    node.wait_until("away", || node.session_counts() == (1, 0));
    (node, others)
}

#[test]
fn session_awaiting_late_messages_is_busy() {
    let (node, others) = node_with_session(false);
    node.call(node.worker_of("panel"), |shard| shard.expect_late_messages(&"panel".into(), "old".into(), 0));
    assert_eq!(fetch_page(&node, first_page_fetch(others.clock.above(0))), Fetched::Busy);
}

/// A request for a later page belongs to a transfer, and this node may have an older session.
#[test]
fn later_pages_need_a_begun_transfer() {
    let (node, others) = node_with_session(false);
    let epoch = others.clock.above(0);
    let rest = || Fetch { is_head: false, ..first_page_fetch(epoch) };
    assert_eq!(fetch_page(&node, rest()), Fetched::NotHere);
    for fetch in [first_page_fetch(epoch), rest()] {
        assert!(matches!(fetch_page(&node, fetch), Fetched::Page(_)));
    }
}

/// Otherwise, the client repeats the message on its new node, which would route it again.
#[test]
fn move_waits_for_qos_2_routing() {
    let (others, peer) =
        (Arc::new(MockCluster::new(None, &["old"], |_, _| Some(Fetched::NotHere))), Arc::new(MockPeer::default()));
    peer.is_up.store(true, Ordering::Relaxed);
    let node = Node::with_dependencies(&[], |_| peer.clone(), others.clone(), None);
    let mut client = node.client(persistent_connect());
    client.send(packets::publish(V5, Qos::ExactlyOnce, 7, "x"));
    node.wait_until("it is on its way", || !peer.publish_tickets.lock().is_empty());
    let epoch = others.clock.above(0);
    assert_eq!(fetch_page(&node, first_page_fetch(epoch)), Fetched::Busy);
    answer(&node.workers.mailboxes(), &peer.publish_tickets);
    let mut received = Vec::new();
    node.wait_until("it has moved", || match fetch_page(&node, first_page_fetch(epoch)) {
        Fetched::Page(page) => {
            received = page.received;
            true
        }
        _ => false,
    });
    assert_eq!(received, [7]);
}

/// After a failed batch, the new node counts as proof of a later session, although it lacks the last messages.
#[test]
fn outdated_session_stays_while_a_connect_fetches_it() {
    let (node, others) = node_with_session(true);
    let epoch = others.clock.above(0);
    assert!(matches!(fetch_page(&node, first_page_fetch(epoch)), Fetched::Page(_)));
    node.call(node.worker_of("panel"), |shard| {
        let slot = shard.sessions.find("panel").unwrap();
        shard.drop_unclaimed(shard.sessions.handle(slot).unwrap());
    });
    let last = Fetch { is_head: false, is_drained: true, ..first_page_fetch(epoch) };
    assert!(matches!(fetch_page(&node, last), Fetched::Page(_)));
}

/// The new owner never fetches the session.
#[test]
fn unclaimed_session_ends_only_if_outdated() {
    for (is_outdated, left) in [(false, 1), (true, 0)] {
        let (node, others) = node_with_session(is_outdated);
        let loss = Loss { epoch: Epoch(others.clock.above(0)), ..Loss::default() };
        node.runtime.block_on(node.workers.superseded(&"panel".into(), loss));
        node.call(node.worker_of("panel"), |shard| {
            let slot = shard.sessions.find("panel").unwrap();
            shard.queue_unclaimed(shard.sessions.handle(slot).unwrap());
        });
        node.wait_until("it is decided", || node.with_entry("panel", |entry| entry.is_departing) != Some(true));
        assert_eq!(node.session_counts().0, left);
    }
}

/// Two nodes stop together. The first one pauses the cluster, which interrupts a batch of the second.
#[test]
fn interrupted_offer_is_decided_when_the_pause_ends() {
    let others = Arc::new(MockCluster::new(None, &["new"], |_, _| Some(Fetched::NotHere)));
    let store = Arc::new(Store::embedded(store::copied_memory(), <_>::default()).unwrap());
    let view = Arc::new(MockService(Mutex::new(Service::Serving)));
    let node = Node::with_dependencies(&REPLICAS, |_| view.clone(), others.clone(), Some(store));
    drop(node.client(persistent_connect()));
    node.wait_until("away", || node.session_counts() == (1, 0));

    *view.0.lock() = Service::Paused;
    let offered = node.with_entry("panel", ownership_of).unwrap();
    node.call(node.worker_of("panel"), |shard| shard.finish_session_offer(vec![(offered, Moved::Unknown)]));
    run_until_idle(&node);
    assert_eq!(others.count("is outdated"), 0, "the nodes cannot answer during a pause");

    *view.0.lock() = Service::Serving;
    node.wait_until("it is taken back", || node.with_entry("panel", |entry| entry.is_departing) == Some(false));
}

/// The former node would delete the only complete copy, and the move can still fail.
#[test]
fn arriving_copy_is_not_a_later_session() {
    let (node, _) = node_with_session(false);
    for (stay, expected) in
        [(MoveState::Incomplete, None), (MoveState::Complete, None), (MoveState::Settled, Some(true))]
    {
        node.call(node.worker_of("panel"), move |shard| {
            let slot = shard.sessions.find("panel").unwrap();
            shard.sessions.at_mut(slot).unwrap().move_state = stay;
        });
        let has_later = |epoch| node.runtime.block_on(node.workers.has_later(&"panel".into(), Epoch(epoch)));
        assert_eq!((has_later(1), has_later(u64::MAX)), (expected, Some(false)), "{stay:?}");
    }
}

#[test]
fn unclaimed_session_survives_reconnect_during_query() {
    let (node, others) = node_with_session(true);
    let depart = || {
        let loss = Loss { epoch: Epoch(others.clock.above(0)), is_awaited: true, ..Loss::default() };
        node.runtime.block_on(node.workers.superseded(&"panel".into(), loss));
    };
    let answer = others.outdated_answer.try_lock().unwrap();
    depart();
    node.call(node.worker_of("panel"), |shard| {
        let slot = shard.sessions.find("panel").unwrap();
        shard.queue_unclaimed(shard.sessions.handle(slot).unwrap());
    });
    node.wait_until("the others are asked", || others.count("is outdated") == 1);
    drop(node.client(persistent_connect()));
    depart();
    drop(answer);
    node.wait_until("it is decided", || !node.call(node.worker_of("panel"), |shard| shard.takeovers.is_resolving()));
    assert_eq!(node.session_counts().0, 1);
}

/// The later claim may have moved the session to a node that had already answered.
#[test]
fn later_claim_invalidates_empty_search() {
    for (has_later_claim, sessions) in [(false, 1), (true, 0)] {
        let nobody = MockCluster::new(Some("old"), &["old", "new"], |_, _| Some(Fetched::NotHere));
        let store = Arc::new(Store::embedded(store::copied_memory(), <_>::default()).unwrap());
        let view = Arc::new(MockService(Mutex::new(Service::Serving)));
        let node = Node::with_dependencies(
            &REPLICAS,
            |_| view,
            Arc::new(MockCluster { has_later_claim, ..nobody }),
            Some(store),
        );
        node.client(persistent_connect());
        assert_eq!(node.session_counts().0, sessions);
    }
}

#[test]
fn late_claim_publishes_replicated_will() {
    let store = Arc::new(Store::embedded(store::copied_memory(), <_>::default()).unwrap());
    let node = Node::with_dependencies(
        &REPLICAS,
        |_| Arc::new(MockService(Mutex::new(Service::Serving))),
        standalone(),
        Some(store),
    );
    let mut watcher = node.connect_as("watcher");
    watcher.subscribe("will", 0);
    let _panel = node.client(persistent_connect().will(0));
    let epoch = Epoch(node.with_entry("panel", |entry| entry.epoch.0).unwrap() + 1);
    node.call(0, move |shard| shard.shared.hybrid_clock.above(epoch.0 + 5_000_000));
    node.runtime.block_on(node.workers.superseded(&"panel".into(), Loss { epoch, ..Loss::default() }));
    assert!(watcher.line().starts_with("PUBLISH will="));
}

#[test]
fn group_member_moves_only_after_commit() {
    let may = Arc::new(tokio::sync::Semaphore::new(1));
    let backend = SlowBackend { inner: store::copied_memory(), ..SlowBackend::new(may.clone()) };
    let store = Arc::new(Store::embedded(Arc::new(backend), <_>::default()).unwrap());
    let node = Node::with_dependencies(
        &REPLICAS,
        |_| Arc::new(MockService(Mutex::new(Service::Serving))),
        standalone(),
        Some(store),
    );
    let mut member = node.client(persistent_connect());
    member.subscribe("$share/g/t", 1);
    let (held, epoch) =
        (node.runtime.block_on(may.acquire()), node.with_entry("panel", |entry| entry.epoch.0).unwrap());
    let workers = node.workers.clone();
    let page = node.runtime.spawn(async move { workers.fetch_page(first_page_fetch(epoch + 1)).await });
    node.wait_until("the page waits", || {
        node.call(node.worker_of("panel"), |shard| !shard.journal.commit_waiters.is_empty())
    });
    assert!(!page.is_finished());
    drop(held);
    assert!(matches!(node.runtime.block_on(page), Ok(Fetched::Page(_))));
}

/// A client that reconnects constantly would delay the messages that peers kept for the sessions of a failed node.
#[test]
fn rematch_ignores_later_claims() {
    let (node, _others) = node_with_session(false);
    let workers = node.workers.clone();
    let begin =
        || workers.call(0, |shard| shard.takeovers.begin_claim(&"restless".into(), ClaimKind::Client, mqtt::Time(0)));
    node.runtime.block_on(async {
        let first = begin().await.unwrap();
        // Polled here and first, so that the worker gets this request before the later ones.
        let mut rematched = workers.rematched(Vec::new());
        // Each answer takes a batch of mail, so the worker starts the request's task within `MAX_CONSECUTIVE_BATCHES` answers.
        for _ in 0..50 {
            tokio::select! {
                biased;
                _ = &mut rematched => panic!("it did not wait for the arriving session"),
                answer = workers.call(0, |_| ()) => answer.unwrap(),
            }
        }
        begin().await.unwrap();
        workers
            .call(0, move |shard| shard.takeovers.end_claim(&"restless".into(), ClaimKind::Client, first, None))
            .await
            .unwrap()
            .unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(10), rematched).await.unwrap());
    });
}
