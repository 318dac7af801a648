//! A session that a third node claims while it is still arriving at this one.

use brokerd_base::registry::{Epoch, Fetch, Fetched, Loss};
use mqtt::Message;
use mqtt::session::{Session, Will};

use super::packets::*;
use super::slow_store::SlowBackend;
use super::*;
use crate::worker::journal::records;
use crate::worker::sessions::entry::NEVER;

#[test]
fn unfinished_transfer_keeps_received_messages() {
    let node = Node::new(&[]);
    node.client(Connect { client_id: "panel", ..Connect::persistent(V5) }).subscribe("t", 1);
    node.wait_until("away", || node.session_counts() == (1, 0));
    let epoch = Epoch(node.with_entry("panel", |entry| entry.epoch.0).unwrap() + 1);
    let lose = move |shard: &mut Shard| {
        shard.handle_superseded("panel", Loss { epoch, ..Loss::default() }, tokio::sync::oneshot::channel().0);
    };
    node.call(node.worker_of("panel"), lose);
    let mut pump = node.connect_as("pump");
    for id in 1..=3 {
        pump.send(publish(V5, Q1, id, "x"));
        assert!(pump.line().starts_with(&format!("PUBACK #{id}")));
    }
    let whole = |shard: &mut Shard| {
        let slot = shard.sessions.find("panel").unwrap();
        let session = shard.sessions.handle(slot).unwrap();
        shard.complete_transfer(session);
    };
    node.call(node.worker_of("panel"), whole);
    let client_id = "panel".into();
    let fetch = Fetch { client_id, epoch, after: 0, is_head: true, is_drained: false, offset: 0, form: <_>::default() };
    let Fetched::Page(page) = node.runtime.block_on(node.workers.fetch_page(fetch)) else { panic!("it is here") };
    assert_eq!(page.messages.iter().map(|message| message.seq).collect::<Vec<_>>(), [1, 2, 3]);
}

#[test]
fn departing_session_sets_no_stale_timer() {
    let node = Node::new(&[]);
    drop(node.client(Connect { client_id: "panel", ..Connect::persistent(V5) }));
    node.wait_until("away", || node.session_counts() == (1, 0));
    let armed = node.call(node.worker_of("panel"), |shard| {
        let slot = shard.sessions.find("panel").unwrap();
        let epoch = Epoch(shard.sessions.at(slot).unwrap().epoch.0 + 1);
        shard.handle_superseded("panel", Loss { epoch, ..Loss::default() }, tokio::sync::oneshot::channel().0);
        // Simulate an expired timer.
        shard.sessions.at_mut(slot).unwrap().timer_at = NEVER;
        shard.handle_timeout(slot);
        shard.arm_timer(slot);
        shard.sessions.at(slot).unwrap().timer_at
    });
    assert_eq!(armed, NEVER, "the worker would look at it again at once, and again");
}

/// Its client may be back on another node, and have published something newer.
#[test]
fn starting_node_transfers_session_without_will() {
    let node = Node::new(&[]);
    let mut watcher = node.connect_as("watcher");
    watcher.subscribe("t", 0);
    node.call(node.worker_of("panel"), |shard| {
        shard.wakeup.timers_started = false;
        let clock = shard.shared.clock();
        let record = store::SessionRecord { detached_at: Some(clock.wall), ..super::moving::session("panel") };
        let (identity, mut kept, details) = records::from_record(record, clock);
        kept.will = Some(Will { message: Message::new("t", &[], b"offline"), delay: 0, expiry: None });
        let session = Session::restore("panel".into(), kept, [], [], clock.now);
        shard.insert_offline(
            session,
            identity,
            details,
            None,
            (Epoch(1), crate::worker::sessions::entry::MoveState::Settled),
            clock.wall,
        );
    });
    let fetch = Fetch {
        client_id: "panel".into(),
        epoch: Epoch(2),
        after: 0,
        is_head: true,
        is_drained: false,
        offset: 0,
        form: <_>::default(),
    };
    assert!(matches!(node.runtime.block_on(node.workers.fetch_page(fetch)), Fetched::Page(_)));
    node.call(node.worker_of("panel"), |_| ()); // everything that it published is on its way
    assert_eq!(watcher.until_pong(), [""; 0]);
}

/// The answer to a claim shows the queue as it was at the claim. It lacks the second message.
#[test]
fn superseded_connect_overwrites_no_stored_message() {
    let may = Arc::new(tokio::sync::Semaphore::new(1));
    let backend = SlowBackend { inner: store::shared_memory(), ..SlowBackend::new(may.clone()) };
    let store = Arc::new(store::Store::embedded(Arc::new(backend), store::Settings::default()).unwrap());
    let node = Node::with_store(store.clone());
    let panel = || Connect { client_id: "panel", ..Connect::persistent(V5) };
    node.client(panel()).subscribe("t", 1);
    node.wait_until("away", || node.session_counts() == (1, 0));
    let mut pump = node.connect_as(node.client_id_on_worker(node.worker_of("panel"), "pump"));
    let epoch = || node.with_entry("panel", |entry| entry.epoch.0).unwrap();
    let mut enqueue = |number: u16| {
        pump.send(publish(V5, Q1, number, "x"));
        node.wait_until("queued", || node.with_entry("panel", |entry| entry.session.depths().2) == Some(number.into()));
    };

    let (no_commits, before) = (node.runtime.block_on(may.acquire()), epoch());
    enqueue(1);
    let mut loser = node.unconnected_client(V5);
    loser.send(panel().bytes());
    node.wait_until("the claim has begun", || epoch() > before);
    let loss = Loss { epoch: Epoch(epoch() + 1), ..Loss::default() };
    node.call(node.worker_of("panel"), move |shard| {
        shard.handle_superseded("panel", loss, tokio::sync::oneshot::channel().0)
    });
    enqueue(2);
    drop(no_commits);
    assert_eq!(loser.next(), None);

    pump.send(publish(V5, Q1, 3, "x"));
    assert_eq!([(); 3].map(|()| pump.line()), ["PUBACK #1", "PUBACK #2", "PUBACK #3"]);
    assert_eq!(node.runtime.block_on(store.scan_sessions(None, 1, true)).unwrap().items[0].queue.len(), 3);
}
