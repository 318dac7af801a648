//! Messages that reach the previous owner while the session moves here.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Semaphore, SemaphorePermit};

use super::super::peers::{Peer, settle as answer};
use super::super::slow_store::Slow;
use super::*;
use crate::registry::{Holder, Owned, Owners};

fn early_and_late() -> Part {
    Part { queue: vec![message(1, "early")], late: vec![message(2, "late")], ..Part::default() }
}

fn from(old: Part) -> Others {
    Others::new(Some("old"), &["old"], move |node, fetch| match node {
        "old" => old.page(fetch),
        _ => Some(Fetched::NotHere),
    })
}

/// The copy of a node that died while it took the session over from `older`.
fn from_copy(copied: Vec<SharedMessage>, older: Part) -> Others {
    let copy = Part { epoch: 2, copy_of: "dead", queue: copied, ..Part::default() };
    Others::new(Some("here"), &["holder", "older"], move |node, fetch| match node {
        "holder" => copy.page(fetch),
        "older" => older.page(fetch),
        _ => Some(Fetched::NotHere),
    })
}

/// A second copy of a message would push an older one out of the queue.
#[test]
fn messages_that_reach_the_owner_before_a_dead_one_are_not_lost() {
    let older = Part { queue: vec![message(2, "second")], late: vec![message(3, "late")], ..Part::default() };
    let others = Arc::new(from_copy(vec![message(1, "first"), message(2, "second")], older));
    assert_eq!(texts(&beside(&others, memory())), ["first", "second", "late"]);
}

#[test]
fn a_session_that_arrives_without_its_client_is_in_order() {
    let older = Part { late: vec![message(1, "first")], ..Part::default() };
    let others = Arc::new(from_copy(vec![message(2, "second")], older));
    let node = beside(&others, memory());
    let owned = Owned { client_id: "panel".into(), epoch: Epoch(2), holder: Holder::default() };
    assert!(node.runtime.block_on(node.workers.inherited(owned, 3600, "holder".to_owned())));
    node.ask(node.worker_of("panel"), |shard| shard.arrivals.clear()); // as after a while
    *others.owner.lock() = None;
    assert_eq!(texts(&node), ["first", "second"]);
}

#[test]
fn late_messages_need_a_subscription() {
    let late = vec![message_to("u", 2, "unwanted"), message(3, "late")];
    let others = Arc::new(from(Part { late, ..early_and_late() }));
    assert_eq!(texts(&beside(&others, None)), ["early", "late"]);
}

#[test]
fn a_busy_owner_keeps_the_late_messages() {
    let (old, was_asked) = (early_and_late(), AtomicBool::new(false));
    let answers = move |node: &str, fetch: &Fetch| match node {
        "old" if fetch.is_drained && !was_asked.swap(true, Ordering::Relaxed) => None,
        "old" => old.page(fetch),
        _ => Some(Fetched::NotHere),
    };
    let others = Arc::new(Others::new(Some("old"), &["old"], answers));
    let node = beside(&others, None);
    let mut client = node.client(panel());
    assert_eq!([client.line(), client.line()].map(|line| text(&line)), ["early", "late"]);
    node.until("the old owner may delete the session", || others.count("old may delete") > 0);
    let log = others.log.lock().clone();
    let last = log.iter().rposition(|said| said == "old late");
    assert!(last < log.iter().position(|said| said == "old may delete"), "{log:?}");
}

/// Messages that are published before all nodes know the new route still reach the old owner.
#[test]
fn late_messages_are_fetched_once_all_nodes_know_the_route() {
    let (others, peer) = (Arc::new(from(early_and_late())), Arc::new(Peer::default()));
    let node = Node::with(&[], |_| peer.clone(), others.clone(), None);
    let mut client = node.unconnected_client(V5);
    client.send(panel().bytes());
    node.until("the route is on its way", || !peer.live.lock().is_empty());
    settle(&node);
    assert_eq!(others.count("old late"), 0);
    answer(&node.workers.mailboxes(), &peer.live);
    assert_eq!(client.line(), "CONNACK 0x00");
    assert_eq!([client.line(), client.line()].map(|line| text(&line)), ["early", "late"]);
}

#[test]
fn the_old_owner_deletes_nothing_before_it_is_stored_here() {
    let may = Arc::new(Semaphore::new(1));
    let (old, hangs, has_hung) = (early_and_late(), may.clone(), AtomicBool::new(false));
    let answers = move |node: &str, fetch: &Fetch| {
        if fetch.is_drained && !has_hung.swap(true, Ordering::Relaxed) {
            while hangs.try_acquire().map(SemaphorePermit::forget).is_err() {}
        }
        if node == "old" { old.page(fetch) } else { Some(Fetched::NotHere) }
    };
    let others = Arc::new(Others::new(Some("old"), &["old"], answers));
    let store = Store::embedded(Arc::new(Slow::new(may.clone())), Settings::default()).unwrap();
    let node = beside(&others, Some(Arc::new(store)));
    let mut client = node.unconnected_client(V5);
    client.send(panel().bytes());
    node.until("the late messages are here", || others.count("old late") > 0);
    settle(&node);
    let deleted = others.count("old may delete");
    may.add_permits(1); // the end of a failed test needs the store too
    assert_eq!(deleted, 0);
    node.until("the old owner may delete the session", || others.count("old may delete") > 0);
}

/// This node could die before its copy has them.
#[test]
fn the_old_owner_deletes_nothing_before_it_is_copied() {
    let store = Arc::new(Store::embedded(store::copied_memory(), Settings::default()).unwrap());
    let copies = store.copies().unwrap().clone();
    copies.start();
    let others = Arc::new(from(early_and_late()));
    let node = beside(&others, Some(store));
    let mut client = node.unconnected_client(V5);
    client.send(panel().bytes());
    let next = || {
        node.runtime.block_on(async {
            tokio::select! {
                biased;
                piece = copies.next() => Some(piece.at + piece.rows.len() as u64),
                () = tokio::task::yield_now() => None,
            }
        })
    };
    let mut held = 0;
    node.until("the late messages are on their way to the copy", || {
        let Some(end) = next() else { return false };
        if others.count("old late") == 0 {
            copies.acked(end);
            return false;
        }
        held = end;
        true
    });
    settle(&node);
    assert_eq!(others.count("old may delete"), 0);
    copies.acked(held);
    node.until("the old owner may delete the session", || {
        next().map(|end| copies.acked(end));
        others.count("old may delete") > 0
    });
}

/// An owner that is busy until the test lets it go on.
fn busy(is_busy: fn(&Fetch) -> bool) -> (Arc<Others>, Arc<AtomicBool>) {
    let goes_on = Arc::new(AtomicBool::new(false));
    let (old, may_go_on) = (early_and_late(), goes_on.clone());
    let answers = move |node: &str, fetch: &Fetch| match node {
        "old" if is_busy(fetch) && !may_go_on.load(Ordering::Relaxed) => Some(Fetched::Busy),
        "old" => old.page(fetch),
        _ => Some(Fetched::NotHere),
    };
    (Arc::new(Others::new(Some("old"), &["old"], answers)), goes_on)
}

#[test]
fn a_session_that_lacks_its_late_messages_does_not_move_on() {
    let (others, goes_on) = busy(|fetch| fetch.is_drained);
    let node = beside(&others, None);
    let mut client = node.unconnected_client(V5);
    client.send(panel().bytes());
    node.until("only the late messages are missing", || others.count("old late") > 0);
    let epoch = others.clock.above(0);
    assert_eq!(take(&node, head(epoch)), Fetched::Busy);
    assert!(!node.ask(node.worker_of("panel"), move |shard| shard.has_gone("panel", Epoch(epoch), &mut None)));
    goes_on.store(true, Ordering::Relaxed);
}

/// The registrar names the old owner only to the first one.
#[test]
fn a_client_that_connects_twice_waits_for_its_session() {
    let (others, goes_on) = busy(|_| true);
    let node = beside(&others, None);
    let [mut first, mut second] = [(), ()].map(|()| node.unconnected_client(V5));
    first.send(panel().bytes());
    node.until("the session is under way", || others.count("old head") > 0);
    *others.owner.lock() = None;
    second.send(panel().bytes());
    settle(&node);
    goes_on.store(true, Ordering::Relaxed);
    assert_eq!(second.line(), "CONNACK 0x00");
    assert_eq!([second.line(), second.line()].map(|line| text(&line)), ["early", "late"]);
}

/// What the session had before it moved may still reach this node.
#[test]
fn messages_that_the_old_owner_had_do_not_come_again() {
    let others = Arc::new(from(Part { marks: vec![message(5, "").id], ..Part::default() }));
    let node = beside(&others, None);
    let mut client = node.client(panel());
    for (number, text) in [(5, "known"), (6, "new")] {
        node.ask(node.worker_of("panel"), move |shard| {
            shard.begin_turn();
            let mut matches = crate::router::Matches::default();
            shard.shared.index.matches("t", &mut matches);
            shard.deliver_here(&message(number, text), &matches.local, None, true);
            shard.flush();
        });
    }
    assert_eq!(text(&client.line()), "new");
}
