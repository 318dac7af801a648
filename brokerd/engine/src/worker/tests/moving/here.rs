//! This node has a session, or a part of it, from before.

use std::sync::atomic::{AtomicBool, Ordering};

use store::{Batch, Op};

use super::*;
use crate::worker::Restored;

/// It was the owner before the node that is gone, and messages still reach it while it takes the session back.
#[test]
fn what_reached_this_node_as_an_earlier_owner_is_not_lost() {
    let copy = Arc::new(Mutex::new(None::<MovingPage>));
    let goes_on = Arc::new(AtomicBool::new(false));
    let (copied, may_go_on) = (copy.clone(), goes_on.clone());
    let answers = move |node: &str, fetch: &Fetch| {
        let copied = copied.lock().clone().filter(|page| node == "holder" && page.epoch < fetch.epoch);
        let Some(page) = copied else { return Some(Fetched::NotHere) };
        match fetch.is_head {
            true => Some(Fetched::Page(Box::new(page))),
            false if !may_go_on.load(Ordering::Relaxed) => Some(Fetched::Busy),
            false => Some(Fetched::Page(Box::new(MovingPage { is_last: true, ..MovingPage::default() }))),
        }
    };
    let others = Arc::new(Others::new(None, &["holder"], answers));
    let node = beside(&others, memory());
    node.client(panel()).subscribe("t", 1);
    node.until("away", || node.count() == (1, 0));
    let mut pump = node.id("pump");
    let mut publish = |id: u16, text: &str| {
        pump.send(packets::publish(V5, Q1, id, text));
        assert!(pump.line().starts_with(&format!("PUBACK #{id}")));
    };
    publish(1, "early");
    // The node that dies soon takes the session. Its copy has what was here until then.
    let epoch = others.clock.above(0);
    let Fetched::Page(page) = take(&node, head(epoch)) else { panic!("it is here") };
    let (epoch, lacking) = (Epoch(epoch), "dead".to_owned());
    *copy.lock() = Some(MovingPage { epoch, lacking, marks: Vec::new(), is_last: false, ..*page });
    publish(2, "late");
    *others.owner.lock() = Some("here");
    let mut client = node.unconnected_client(V5);
    client.send(panel().bytes());
    node.until("the session is coming", || others.count("holder rest") > 0);
    publish(3, "latest");
    goes_on.store(true, Ordering::Relaxed);
    assert_eq!(client.line(), "CONNACK 0x00");
    let came: Vec<String> = client.until_pong().iter().map(|line| text(line)).collect();
    assert_eq!(came, ["early", "late", "latest"]);
}

/// The node restarts with this session, which has one message.
fn restart(node: &Node, store: &Store, epoch: u64) {
    let claim = store::Claim { client_id: "panel".into(), epoch, node: "here".into(), is_clean: false, held: None };
    let restored = node.runtime.block_on(async {
        let sid = store.claim(claim).await.unwrap().sid;
        let record = Box::new(store::SessionRecord { next_seq: 2, ..subscribed("panel") });
        let queued = Op::Enqueue { sid, epoch, seq: 1, entry: entry(message(1, "own")) };
        let ops = vec![Op::SaveSession { sid, epoch, record }, queued];
        assert!(store.submit(Batch { ops, done: Box::new(|_| ()) }).is_ok());
        store.flush().await.unwrap();
        let sessions = store.scan_sessions(None, 10, true).await.unwrap().items;
        Restored { sessions, ..Restored::default() }
    });
    node.ask(node.worker_of("panel"), |shard| shard.restore(restored));
}

/// What the client gets from a node that has restarted with its session, while another node has this part.
fn after_restart(epoch: u64, part: Part) -> (Vec<String>, Arc<Others>) {
    let answers = move |node: &str, fetch: &Fetch| match node {
        "other" => part.page(fetch),
        _ => Some(Fetched::NotHere),
    };
    let (others, store) = (Arc::new(Others::new(None, &["other"], answers)), memory().unwrap());
    let node = beside(&others, Some(store.clone()));
    restart(&node, &store, epoch);
    let texts = texts(&node);
    node.until("the other node may delete its part", || others.count("other may delete") > 0);
    (texts, others)
}

/// This node was killed before it had everything.
#[test]
fn a_restarted_node_fetches_what_the_owner_before_still_has() {
    let part = Part { epoch: 4, late: vec![message(2, "late")], ..Part::default() };
    let (texts, _) = after_restart(5, part);
    assert_eq!(texts, ["own", "late"]);
}

/// The registrar may have restarted too, and name no owner.
#[test]
fn a_restarted_node_looks_for_a_later_session() {
    let part = Part { epoch: 6, queue: vec![message(2, "later")], ..Part::default() };
    let (texts, _) = after_restart(5, part);
    assert_eq!(texts, ["later"]);
}
