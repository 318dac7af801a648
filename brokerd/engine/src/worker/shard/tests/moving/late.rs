//! Messages that reach the previous owner while the session moves here.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Semaphore, SemaphorePermit};

use super::super::peers::{MockPeer, confirm_tickets as answer};
use super::super::slow_store::SlowBackend;
use super::*;

fn session_with_late_message() -> RemoteSession {
    RemoteSession { queue: vec![message(1, "early")], late: vec![message(2, "late")], ..RemoteSession::default() }
}

fn previous_owner(old: RemoteSession) -> MockCluster {
    MockCluster::new(Some("old"), &["old"], move |node, fetch| match node {
        "old" => old.page(fetch),
        _ => Some(Fetched::NotHere),
    })
}

#[test]
fn late_messages_need_a_subscription() {
    let late = vec![message_to("u", 2, "unwanted"), message(3, "late")];
    let others = Arc::new(previous_owner(RemoteSession { late, ..session_with_late_message() }));
    assert_eq!(texts(&node_in_cluster(&others, None)), ["early", "late"]);
}

#[test]
fn busy_owner_keeps_late_messages() {
    let (old, was_asked) = (session_with_late_message(), AtomicBool::new(false));
    let answers = move |node: &str, fetch: &Fetch| match node {
        "old" if fetch.is_drained && !was_asked.swap(true, Ordering::Relaxed) => None,
        "old" => old.page(fetch),
        _ => Some(Fetched::NotHere),
    };
    let others = Arc::new(MockCluster::new(Some("old"), &["old"], answers));
    let node = node_in_cluster(&others, None);
    let mut client = node.client(persistent_connect());
    assert_eq!(
        node.call(node.worker_of("panel"), |shard| shard.counters.get(brokerd_base::metrics::Counter::TakeoverFailed)),
        0,
        "CONNACK has waited"
    );
    assert_eq!([client.line(), client.line()].map(|line| text(&line)), ["early", "late"]);
    node.wait_until("the old owner may delete the session", || others.count("old may delete") > 0);
    let log = others.log.lock().clone();
    let last = log.iter().rposition(|said| said == "old late");
    assert!(last < log.iter().position(|said| said == "old may delete"), "{log:?}");
}

/// Messages that are published before all nodes know the new route still reach the old owner.
#[test]
fn late_fetch_waits_for_routes() {
    let (others, peer) = (Arc::new(previous_owner(session_with_late_message())), Arc::new(MockPeer::default()));
    let node = Node::with_dependencies(&[], |_| peer.clone(), others.clone(), None);
    let mut client = node.unconnected_client(V5);
    client.send(persistent_connect().bytes());
    node.wait_until("the route is on its way", || !peer.suback_tickets.lock().is_empty());
    run_until_idle(&node);
    assert_eq!(others.count("old late"), 0);
    answer(&node.workers.mailboxes(), &peer.suback_tickets);
    assert_eq!(client.line(), "CONNACK 0x00");
    assert_eq!([client.line(), client.line()].map(|line| text(&line)), ["early", "late"]);
}

#[test]
fn old_owner_deletes_only_after_commit() {
    let may = Arc::new(Semaphore::new(1));
    let (old, hangs, has_hung) = (session_with_late_message(), may.clone(), AtomicBool::new(false));
    let answers = move |node: &str, fetch: &Fetch| {
        if fetch.is_drained && !has_hung.swap(true, Ordering::Relaxed) {
            while hangs.try_acquire().map(SemaphorePermit::forget).is_err() {}
        }
        if node == "old" { old.page(fetch) } else { Some(Fetched::NotHere) }
    };
    let others = Arc::new(MockCluster::new(Some("old"), &["old"], answers));
    let store = Store::embedded(Arc::new(SlowBackend::new(may.clone())), Settings::default()).unwrap();
    let node = node_in_cluster(&others, Some(Arc::new(store)));
    let mut client = node.unconnected_client(V5);
    client.send(persistent_connect().bytes());
    node.wait_until("the late messages are here", || others.count("old late") > 0);
    run_until_idle(&node);
    let deleted = others.count("old may delete");
    may.add_permits(1); // the end of a failed test needs the store too
    assert_eq!(deleted, 0);
    node.wait_until("the old owner may delete the session", || others.count("old may delete") > 0);
}

/// An owner that is busy until the test sets the flag.
pub(super) fn busy_owner(is_busy: fn(&Fetch) -> bool) -> (Arc<MockCluster>, Arc<AtomicBool>) {
    let goes_on = Arc::new(AtomicBool::new(false));
    let (old, may_go_on) = (session_with_late_message(), goes_on.clone());
    let answers = move |node: &str, fetch: &Fetch| match node {
        "old" if is_busy(fetch) && !may_go_on.load(Ordering::Relaxed) => Some(Fetched::Busy),
        "old" => old.page(fetch),
        _ => Some(Fetched::NotHere),
    };
    (Arc::new(MockCluster::new(Some("old"), &["old"], answers)), goes_on)
}

#[test]
fn missing_late_messages_block_next_move() {
    let (others, goes_on) = busy_owner(|fetch| fetch.is_drained);
    let node = node_in_cluster(&others, None);
    let mut client = node.unconnected_client(V5);
    client.send(persistent_connect().bytes());
    node.wait_until("only the late messages are missing", || others.count("old late") > 0);
    let epoch = others.clock.above(0);
    assert_eq!(fetch_page(&node, first_page_fetch(epoch)), Fetched::Busy);
    assert!(!node.call(node.worker_of("panel"), move |shard| shard.try_finish_departure(
        "panel",
        Epoch(epoch),
        &mut None
    )));
    goes_on.store(true, Ordering::Relaxed);
}

/// The registrar names the old owner only to the first CONNECT.
#[test]
fn second_connect_waits_for_transfer() {
    let (others, goes_on) = busy_owner(|_| true);
    let node = node_in_cluster(&others, None);
    let [mut first, mut second] = [(), ()].map(|()| node.unconnected_client(V5));
    first.send(persistent_connect().bytes());
    node.wait_until("the session is under way", || others.count("old head") > 0);
    *others.owner.lock() = None;
    second.send(persistent_connect().bytes());
    run_until_idle(&node);
    goes_on.store(true, Ordering::Relaxed);
    assert_eq!(second.line(), "CONNACK 0x00");
    assert_eq!([second.line(), second.line()].map(|line| text(&line)), ["early", "late"]);
}

/// Messages that the session received before it moved may still reach this node.
#[test]
fn old_owners_messages_are_not_repeated() {
    let others =
        Arc::new(previous_owner(RemoteSession { watermarks: vec![message(5, "").id], ..RemoteSession::default() }));
    let node = node_in_cluster(&others, None);
    let mut client = node.client(persistent_connect());
    for (number, text) in [(5, "known"), (6, "new")] {
        node.call(node.worker_of("panel"), move |shard| {
            shard.begin_turn();
            let mut matches = brokerd_base::router::Matches::default();
            shard.shared.index.matches("t", &mut matches);
            shard.deliver_local(&message(number, text), &matches.local, None, true);
            shard.flush();
        });
    }
    assert_eq!(text(&client.line()), "new");
}

#[test]
fn event_of_earlier_connection_is_dropped() {
    let node = node_in_cluster(&Arc::new(previous_owner(RemoteSession::default())), None);
    let mut client = node.client(persistent_connect());
    for (epoch, number, text) in [(2, Some(1), "connected"), (1, None, "late"), (2, None, "disconnected")] {
        node.call(node.worker_of("panel"), move |shard| {
            shard.begin_turn();
            let (mut message, mut matches) = (message(0, text), brokerd_base::router::Matches::default());
            Arc::make_mut(&mut message).id = brokerd_base::registry::event_id("pump", Epoch(epoch), number);
            shard.shared.index.matches("t", &mut matches);
            let subscribers = matches.local[..].into();
            shard.handle_deliveries(
                vec![brokerd_base::router::Delivery { message, subscribers, shared: None, publisher: 0 }],
                None,
                None,
            );
            shard.flush();
        });
    }
    assert_eq!([client.line(), client.line()].map(|line| text(&line)), ["connected", "disconnected"]);
}
