//! For which sessions a node answers that holds copies.
#![allow(clippy::unwrap_used)]

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use store::{Claim, Settings, Store};

use super::*;
use crate::broker::expiry::tests::leave;
use crate::metrics::Metrics;
use crate::registry::{Boxed, Owned};

#[derive(Default)]
pub(in crate::broker::copies) struct Heard {
    pub(in crate::broker::copies) nodes: &'static [&'static str],
    /// Whether live nodes take sessions.
    pub(in crate::broker::copies) takes: AtomicBool,
}

impl Others for Heard {
    fn hears(&self, node: &str) -> bool {
        self.nodes.contains(&node)
    }

    fn lost_for(&self, _: &str) -> Duration {
        Duration::ZERO
    }

    fn names(&self) -> Vec<String> {
        Vec::new()
    }

    fn give(&self, _: Owned, _: u32) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(self.takes.load(Relaxed)))
    }

    fn is_back<'a>(&'a self, _: &'a Arc<str>, _: Epoch) -> Boxed<'a, bool> {
        Box::pin(std::future::ready(false))
    }
}

fn keeper(nodes: &'static [&'static str]) -> (Keeper, tempfile::TempDir) {
    keeper_beside(Heard { nodes, ..Heard::default() })
}

pub(in crate::broker::copies) fn keeper_beside(others: Heard) -> (Keeper, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let settings = DiskSettings { reserve: 0, ..DiskSettings::new(directory.path().join("copies")) };
    (Keeper::new(settings, Box::new(others), Metrics::default().block()), directory)
}

/// The store of a node with one session, which has this epoch.
pub(in crate::broker::copies) async fn owner(client_id: &str, epoch: u64) -> Store {
    let store = Store::embedded(store::copied_memory(), Settings::default()).unwrap();
    leave(&store, client_id, 3600, 1).await;
    let claim = Claim { client_id: client_id.into(), epoch, node: "gone".into(), is_clean: false, held: None };
    store.claim(claim).await.unwrap();
    store
}

/// Returns the length of the stream.
pub(in crate::broker::copies) async fn copy(keeper: &Keeper, node: &str, store: &Store, number: u64) -> u64 {
    let copies = store.copies().unwrap();
    copies.start();
    loop {
        let piece = copies.next().await;
        let (at, rows, ends, whole) = (piece.at, piece.rows, piece.ends, piece.is_whole);
        let part = CopyPart { copy: number, at, rows, ends, whole, ..CopyPart::default() };
        let taken = keeper.take_part(node, &part).unwrap();
        copies.acked(taken.up_to);
        if whole {
            return taken.up_to;
        }
    }
}

fn epoch(keeper: &Keeper, client_id: &str) -> Option<u64> {
    keeper.find(client_id).map(|(_, head)| head.epoch)
}

#[tokio::test]
async fn a_copy_counts_until_the_next_one_is_whole() {
    let (keeper, _directory) = keeper(&[]);
    let store = owner("panel", 2).await;
    copy(&keeper, "n1", &store, 1).await;
    keeper.take_part("n1", &CopyPart { copy: 2, ..CopyPart::default() }).unwrap();
    assert_eq!(epoch(&keeper, "panel"), Some(2));
    let claim = Claim { client_id: "panel".into(), epoch: 3, node: "n1".into(), is_clean: false, held: None };
    store.claim(claim).await.unwrap();
    copy(&keeper, "n1", &store, 3).await;
    assert_eq!(epoch(&keeper, "panel"), Some(3));
}

#[tokio::test]
async fn unreadable_copy_is_dropped_and_sent_anew() {
    let (keeper, _directory) = keeper(&[]);
    let store = owner("panel", 2).await;
    let at = copy(&keeper, "n1", &store, 1).await;
    let junk = CopyPart { copy: 1, at, rows: vec![0xff; 9].into(), ends: true, ..CopyPart::default() };
    assert!(matches!(keeper.take_part("n1", &junk), Err(StoreError::Damaged(..))));
    assert_eq!((epoch(&keeper, "panel"), keeper.counters.lock().get(Metric::CopiesDropped)), (None, 1));
    copy(&keeper, "n1", &store, 2).await;
    assert_eq!(epoch(&keeper, "panel"), Some(2));
}

#[tokio::test]
async fn of_two_nodes_that_are_gone_the_later_owner_has_the_session() {
    let (keeper, _directory) = keeper(&[]);
    for (node, epoch) in [("n1", 2), ("n2", 4), ("n3", 3)] {
        copy(&keeper, node, &owner("panel", epoch).await, 1).await;
    }
    assert_eq!(epoch(&keeper, "panel"), Some(4));
}

#[tokio::test]
async fn a_node_that_is_heard_answers_for_itself() {
    let (keeper, _directory) = keeper(&["n1"]);
    copy(&keeper, "n1", &owner("panel", 2).await, 1).await;
    assert_eq!(epoch(&keeper, "panel"), None);
}

/// Otherwise, the copy would bring the session back when its node returns, or after the next failure.
#[tokio::test]
async fn a_session_that_another_node_has_taken_is_gone() {
    let (keeper, _directory) = keeper(&[]);
    copy(&keeper, "n1", &owner("panel", 2).await, 1).await;
    let (client_id, epoch_of_taker) = (Arc::from("panel"), Epoch(3));
    let fetch = Fetch { client_id, epoch: epoch_of_taker, after: 0, is_head: true, is_drained: false, offset: 0 };
    assert!(matches!(keeper.page(&fetch, None), Fetched::Page(_)));
    keeper.drop_session("panel");
    assert_eq!(epoch(&keeper, "panel"), None);
    let mut ask = CopyAsk::default();
    let last = loop {
        let back = keeper.rows("n1", &ask).unwrap();
        let Some(table) = back.table else { break back };
        ask = CopyAsk { table, after: back.after };
    };
    assert_eq!(last.gone.len(), 1, "its node does not take it back either");
}

#[tokio::test]
async fn a_node_forgets_its_copy_when_another_one_has_a_later() {
    let (keeper, _directory) = keeper(&[]);
    copy(&keeper, "n1", &owner("panel", 2).await, 1).await;
    keeper.take_part("n1", &CopyPart { elsewhere: true, ..CopyPart::default() }).unwrap();
    assert_eq!(epoch(&keeper, "panel"), None);
}

fn first_page(keeper: &Keeper, epoch: u64, heard: Option<&[String]>) -> Fetched {
    let fetch =
        Fetch { client_id: "panel".into(), epoch: Epoch(epoch), after: 0, is_head: true, is_drained: false, offset: 0 };
    keeper.page(&fetch, heard)
}

#[tokio::test]
async fn a_part_that_is_sent_twice_begins_one_copy() {
    let (keeper, _directory) = keeper(&[]);
    let part = CopyPart { copy: 1, whole: true, ..CopyPart::default() };
    std::thread::scope(|scope| {
        (0..4).for_each(|_| drop(scope.spawn(|| keeper.take_part("n1", &part).unwrap())));
    });
    assert_eq!(keeper.directories.load(Relaxed), 1);
}

/// The calendars of nodes differ. This one is in 1970.
#[tokio::test]
async fn the_times_of_a_copy_refer_to_the_calendar_of_its_node() {
    let (keeper, _directory) = keeper(&[]);
    copy(&keeper, "n1", &owner("panel", 2).await, 1).await;
    let copy = keeper.of_silent_nodes().remove(0).1;
    *copy.calendar.lock() = (5_000, Instant::now().checked_sub(Duration::from_secs(10)).unwrap());
    let Fetched::Page(page) = first_page(&keeper, 3, None) else { panic!("it has the session") };
    assert!((15_000..3_600_000).contains(&page.wall), "{}", page.wall);
}

#[tokio::test]
async fn a_node_that_returns_ends_the_reading_of_its_copy() {
    let (mut keeper, _directory) = keeper(&[]);
    copy(&keeper, "n1", &owner("panel", 2).await, 1).await;
    assert!(matches!(first_page(&keeper, 3, None), Fetched::Page(_)));
    keeper.others = Box::new(Heard { nodes: &["n1"], ..Heard::default() });
    keeper.take_part("n1", &CopyPart { copy: 1, ..CopyPart::default() }).unwrap();
    assert_eq!(first_page(&keeper, 3, None), Fetched::NotHere);
}

#[tokio::test]
async fn only_a_later_owner_gets_a_copy() {
    let (keeper, _directory) = keeper(&[]);
    copy(&keeper, "n1", &owner("panel", 2).await, 1).await;
    assert_eq!(first_page(&keeper, 2, None), Fetched::NotHere);
}

/// This node hears the owner of the session, but the asking one does not.
#[tokio::test]
async fn a_cut_off_node_gets_the_copies_of_nodes_that_it_does_not_hear() {
    let (keeper, _directory) = keeper(&["n1"]);
    copy(&keeper, "n1", &owner("panel", 2).await, 1).await;
    assert_eq!(first_page(&keeper, 3, Some(&["n1".to_owned()])), Fetched::NotHere);
    assert!(matches!(first_page(&keeper, 3, Some(&[])), Fetched::Page(_)));
}
