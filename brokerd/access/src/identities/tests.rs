#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use brokerd_base::registry::Boxed;
use brokerd_base::retain::Buckets;
use proptest::prelude::*;
use prost::Message as _;
use proto::identities::credential::Fate;
use proto::identities::{Ask, Entries, Entry, ask};

use super::merge::merge;
use super::orders::{
    self, add, delete, disable, edit, enable, make, record_first_use, rehash, replace, revoke, roll_back,
};
use super::table::PreparedRow;
use super::*;

const HOUR: u64 = 3_600_000_000;

fn stamp(hlc: u64) -> Stamp {
    Stamp { hlc, node: 1 }
}

fn secret(id: &str, replaces: Option<Overlap>) -> NewCredential {
    NewCredential {
        id: id.into(),
        kind: credential::Kind::Secret,
        check: vec![7],
        replaces,
        ..NewCredential::default()
    }
}

/// An identity created at time 1, with one credential `old`.
fn sensor() -> Row {
    let mut row = Row::default();
    make(&mut row, stamp(1), About::default()).unwrap();
    add(&mut row, stamp(2), secret("old", None)).unwrap();
    row
}

fn valid_ids(row: &Row, now: u64) -> Vec<&str> {
    let standing = row.credentials.iter().filter(|one| is_valid_at(row, one, now));
    standing.filter(|_| row_exists(row) && !is_disabled(row)).map(|one| &*one.id).collect()
}

fn overlap(hours: u64) -> Option<Overlap> {
    Some(Overlap { keep_old: hours * HOUR, until: 0 })
}

#[test]
fn the_old_credential_ends_only_after_the_new_one_was_used() {
    let mut row = sensor();
    add(&mut row, stamp(HOUR), secret("new", overlap(24))).unwrap();
    assert_eq!(valid_ids(&row, 1_000_000 * HOUR), ["old", "new"], "a device from a warehouse is locked out by no date");
    assert!(
        record_first_use(&mut row, stamp(10 * HOUR), "new") && !record_first_use(&mut row, stamp(11 * HOUR), "new")
    );
    assert_eq!(valid_ids(&row, 34 * HOUR - 1), ["old", "new"]);
    assert_eq!(valid_ids(&row, 34 * HOUR), ["new"]);
}

#[test]
fn rotation_rolls_back_for_7_days() {
    let mut row = sensor();
    add(&mut row, stamp(HOUR), secret("new", overlap(1))).unwrap();
    let mut elsewhere = row.clone();
    record_first_use(&mut elsewhere, stamp(2 * HOUR), "new");
    assert_eq!(valid_ids(&elsewhere, 4 * HOUR), ["new"]);
    let mut late = elsewhere.clone();
    assert_eq!(roll_back(&mut late, stamp((3 + 7 * 24) * HOUR)), Err(Refusal::NoRotation));
    assert_eq!(roll_back(&mut row, stamp(4 * HOUR)).unwrap(), "new");
    assert_eq!(valid_ids(&merge(row, elsewhere), 9 * HOUR), ["old"]);
}

#[test]
fn revoking_new_credential_restores_no_old_one() {
    let mut row = sensor();
    add(&mut row, stamp(HOUR), secret("new", overlap(1))).unwrap();
    record_first_use(&mut row, stamp(2 * HOUR), "new");
    revoke(&mut row, Some("new")).unwrap();
    assert_eq!(valid_ids(&row, 4 * HOUR), [""; 0]);
}

#[test]
fn rotations_in_both_partitions_stay_valid() {
    let (mut one, mut other) = (sensor(), sensor());
    add(&mut one, stamp(HOUR), secret("one", overlap(0))).unwrap();
    add(&mut other, stamp(2 * HOUR), secret("other", overlap(0))).unwrap();
    record_first_use(&mut other, stamp(3 * HOUR), "other");
    assert_eq!(valid_ids(&merge(one, other), 4 * HOUR), ["one", "other"]);
}

#[test]
fn later_duplicate_identity_wins() {
    let mut later = Row::default();
    make(&mut later, stamp(9), About::default()).unwrap();
    add(&mut later, stamp(10), secret("later", None)).unwrap();
    assert_eq!(valid_ids(&merge(sensor(), later.clone()), 20), ["later"]);
    assert_eq!(valid_ids(&merge(later, sensor()), 20), ["later"]);
}

#[test]
fn recreated_identity_rejects_old_credentials() {
    let (before, mut row) = (sensor(), sensor());
    delete(&mut row).unwrap();
    assert_eq!(valid_ids(&merge(before.clone(), row.clone()), 9), [""; 0]);
    make(&mut row, stamp(5), About::default()).unwrap();
    assert_eq!(valid_ids(&merge(before, row), 9), [""; 0]);
}

#[test]
fn stale_edit_is_refused() {
    let mut row = sensor();
    let seen = row.edited;
    edit(&mut row, stamp(5), About { label: "a".into(), ..About::default() }, seen).unwrap();
    let label = About { label: "b".into(), ..About::default() };
    assert_eq!(edit(&mut row, stamp(6), label, seen), Err(Refusal::Changed));
}

#[test]
fn endless_rotation_keeps_row_small() {
    let (mut row, first) = (sensor(), sensor());
    for turn in 1..200 {
        let now = turn * 1000 * HOUR;
        add(&mut row, stamp(now), secret(&format!("{turn}"), overlap(0))).unwrap();
        record_first_use(&mut row, stamp(now + 1), &format!("{turn}"));
    }
    assert!(row.encoded_len() < 1500, "{} bytes", row.encoded_len());
    assert_eq!(valid_ids(&merge(row, first), 200_000 * HOUR), ["199"]);
}

#[test]
fn credentials_and_passwords_are_limited() {
    let mut row = sensor();
    let password = |id: &str| NewCredential { kind: credential::Kind::Password, ..secret(id, None) };
    add(&mut row, stamp(3), password("a")).unwrap();
    add(&mut row, stamp(4), password("b")).unwrap();
    assert_eq!(add(&mut row, stamp(5), password("c")), Err(Refusal::TooMany));
    add(&mut row, stamp(6), secret("d", None)).unwrap();
    assert_eq!(add(&mut row, stamp(7), secret("e", None)), Err(Refusal::TooMany));
    revoke(&mut row, Some("old")).unwrap();
    add(&mut row, stamp(8), secret("e", None)).unwrap();
}

#[test]
fn replaced_passwords_do_not_count_for_the_limit() {
    let mut row = sensor();
    for (now, id) in (10..).zip(["p1", "p2", "p3", "p4", "p5"]) {
        let at_once = Some(Overlap { keep_old: 0, until: now });
        add(&mut row, stamp(now), NewCredential { kind: credential::Kind::Password, ..secret(id, at_once) }).unwrap();
        assert_eq!(valid_ids(&row, now), [id]);
    }
}

#[test]
fn replacing_import_is_idempotent() {
    let mut row = sensor();
    let import = |row: &mut Row, now, id: &str, hash: &[u8]| {
        let new = NewCredential { kind: credential::Kind::Password, check: hash.to_vec(), ..secret(id, None) };
        replace(row, stamp(now), About::default(), Some(new)).unwrap();
        *row = merge::normalize(row.clone());
    };
    import(&mut row, 3, "a", b"foreign");
    assert_eq!(valid_ids(&row, 4), ["a"]);
    import(&mut row, 5, "b", b"foreign");
    assert_eq!(valid_ids(&row, 6), ["a"]);
    assert!(rehash(&mut row, "a", b"better".to_vec()));
    row = merge::normalize(row);
    let kept = &row.credentials.iter().find(|one| one.id == "a").unwrap();
    assert!(kept.check.is_empty() && kept.rehashed == b"better", "the weak hash is gone");
    import(&mut row, 7, "c", b"foreign");
    assert_eq!(valid_ids(&row, 8), ["a"], "also after it was hashed anew");
    import(&mut row, 9, "d", b"another");
    assert_eq!(valid_ids(&row, 10), ["d"]);
    assert!(!rehash(&mut row, "a", b"late".to_vec()), "what was revoked has nothing to hash");
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    Create,
    Delete,
    Add,
    /// A password with the hash of another broker.
    Import,
    Rehash(usize),
    Rotate,
    RollBack,
    Revoke(usize),
    FirstUse(usize),
    Disable,
    Enable,
    Edit(u32),
    /// The node receives the row of another node.
    Receive(usize),
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        2 => Just(Operation::Create),
        1 => Just(Operation::Delete),
        3 => Just(Operation::Add),
        2 => Just(Operation::Import),
        2 => (0..6_usize).prop_map(Operation::Rehash),
        3 => Just(Operation::Rotate),
        1 => Just(Operation::RollBack),
        2 => (0..6_usize).prop_map(Operation::Revoke),
        2 => (0..6_usize).prop_map(Operation::FirstUse),
        1 => Just(Operation::Disable),
        1 => Just(Operation::Enable),
        1 => any::<u32>().prop_map(Operation::Edit),
        4 => (0..3_usize).prop_map(Operation::Receive),
    ]
}

fn apply(row: &mut Row, order: Operation, stamp: Stamp) {
    let id_at = |row: &Row, at: usize| row.credentials.get(at).map(|one| one.id.clone()).unwrap_or_default();
    let name = format!("{}", stamp.hlc);
    let _ = match order {
        Operation::Create => make(row, stamp, About::default()),
        Operation::Delete => delete(row),
        Operation::Add => add(row, stamp, secret(&name, None)),
        Operation::Import => add(row, stamp, NewCredential { kind: credential::Kind::Password, ..secret(&name, None) }),
        Operation::Rehash(at) => {
            let id = id_at(row, at);
            rehash(row, &id, name.into_bytes());
            Ok(())
        }
        Operation::Rotate => add(row, stamp, secret(&name, overlap(0))),
        Operation::RollBack => roll_back(row, stamp).map(drop),
        Operation::Revoke(at) => revoke(row, Some(&id_at(row, at))),
        Operation::FirstUse(at) => {
            let id = id_at(row, at);
            record_first_use(row, stamp, &id);
            Ok(())
        }
        Operation::Disable => disable(row, stamp),
        Operation::Enable => enable(row),
        Operation::Edit(rate) => edit(row, stamp, About { messages_rate: rate, ..About::default() }, None),
        Operation::Receive(_) => Ok(()),
    };
}

proptest! {
    /// Three nodes write a row, and receive it from each other, in any order. In the end they must have the same row,
    /// and nothing revoked or deleted anywhere may be valid.
    #[test]
    fn concurrent_identity_writes_converge(
        story in prop::collection::vec((0..3_usize, operation()), 1..60),
        orders in prop::collection::vec(0..3_usize, 6),
    ) {
        let mut nodes = [Row::default(), Row::default(), Row::default()];
        let (mut revoked, mut deleted) = (Vec::new(), Vec::new());
        for (at, (node, order)) in story.into_iter().enumerate() {
            if let Operation::Receive(from) = order {
                nodes[node] = merge(nodes[node].clone(), nodes[from].clone());
                continue;
            }
            let before = nodes[node].clone();
            let stamp = Stamp { hlc: (at as u64 + 1) * 1000, node: node as u64 };
            apply(&mut nodes[node], order, stamp);
            nodes[node] = merge::normalize(nodes[node].clone());
            match order {
                Operation::Delete if row_exists(&before) => deleted.push(before.made),
                Operation::Revoke(_) => {
                    let gone = nodes[node].credentials.iter().filter(|one| one.fate == Fate::Revoked as i32);
                    revoked.extend(gone.map(|one| one.id.clone()));
                }
                _ => {}
            }
        }
        // Every node receives all rows, each in its own order, and some of them twice.
        let known = nodes.clone();
        for (node, row) in nodes.iter_mut().enumerate() {
            for from in orders.iter().map(|from| (from + node) % 3).chain(0..3) {
                *row = merge(row.clone(), known[from].clone());
            }
        }
        prop_assert_eq!(&nodes[0], &nodes[1]);
        prop_assert_eq!(&nodes[1], &nodes[2]);
        let standing = valid_ids(&nodes[0], 1_000_000_000);
        prop_assert!(standing.iter().all(|id| !revoked.iter().any(|gone| gone == id)), "{:?} of {:?}", standing, revoked);
        prop_assert!(!row_exists(&nodes[0]) || !deleted.contains(&nodes[0].made));
    }
}

pub(crate) fn table(name: &str) -> Identities {
    Identities::new(name, Arc::new(Clock::new(0, Duration::from_secs(60))))
}

#[tokio::test]
async fn identity_changes_survive_restart() {
    let directory = tempfile::tempdir().unwrap();
    let key = Key::new(Kind::Identity, "sensor/17+#").unwrap();
    {
        let table = table("a");
        table.open(directory.path()).await.unwrap();
        let (_, told) = table
            .change(&key, |row, stamp| {
                make(row, stamp, About::default())?;
                add(row, stamp, secret("one", None))?;
                add(row, stamp, secret("two", None))
            })
            .await
            .unwrap();
        assert_eq!(told, [NodeResult { node: "a".into(), error: None, closed: 0 }]);
        table.change(&key, |row, _| revoke(row, Some("one"))).await.unwrap();
    }
    let table = table("a");
    assert_eq!(table.open(directory.path()).await.unwrap(), 1);
    assert_eq!(valid_ids(&table.get(&key).unwrap(), table.now()), ["two"]);
}

#[tokio::test]
async fn identity_pages_are_complete() {
    let table = table("a");
    let names: Vec<String> = (0..25).map(|number| format!("n{number:02}")).collect();
    let keys = names.iter().map(|name| Key::new(Kind::Identity, name).unwrap());
    let others = [Key::new(Kind::Group, "g").unwrap(), Key::of_tenant(Kind::Identity, "acme", "n").unwrap()];
    let keys: Vec<Key> = keys.chain(others).collect();
    let (done, _) = table.change_all(&keys, |_, row, stamp| make(row, stamp, About::default())).await;
    assert!(done.iter().all(Result::is_ok));
    table.change(&keys[3], |row, _| delete(row)).await.unwrap();
    let (mut found, mut after) = (Vec::new(), String::new());
    loop {
        let (rows, next) = table.page(Kind::Identity, "", &after, 7);
        found.extend(rows.into_iter().map(|(key, _)| key.name.to_string()));
        match next {
            Some(next) => after = next,
            None => break,
        }
    }
    assert_eq!(found, names.into_iter().filter(|name| name != "n03").collect::<Vec<_>>());
}

#[test]
fn newer_version_row_is_kept_but_unusable() {
    let (table, mut row) = (table("a"), sensor());
    row.version = VERSION + 1;
    let key = key::key_text(Kind::Identity, "", "ann");
    assert!(table.0.table.write().merge_row(&key, PreparedRow::new(&key, row.encode_to_vec()), 1));
    assert_eq!(table.identity("ann"), None);
    assert!(
        !table.0.table.write().merge_row(&key, PreparedRow::new(&key, sensor().encode_to_vec()), 1),
        "an earlier version took its place"
    );
    let refused = table.change_locally(&key, |row, _| orders::delete(row));
    assert_eq!(refused, Err(Refusal::Later));
}

#[test]
fn duplicate_identity_is_reported() {
    let made = |hlc: u64| {
        let mut row = Row::default();
        make(&mut row, stamp(hlc), About::default()).unwrap();
        row
    };
    let table = table("a");
    let take = |name: &str, row: &Row| {
        let key = key::key_text(Kind::Identity, "", name);
        table.0.table.write().merge_row(&key, PreparedRow::new(&key, row.encode_to_vec()), table.now());
    };
    take("twice", &made(5));
    take("twice", &made(7));
    let mut again = made(5);
    take("again", &again);
    delete(&mut again).unwrap();
    make(&mut again, stamp(9), About::default()).unwrap();
    take("again", &again);
    assert_eq!(table.made_twice(), ["twice"]);
}

/// A review that takes as long as the test wants.
#[derive(Default)]
struct SlowReview {
    started: Notify,
    resume: Notify,
    done: Notify,
}

impl Review for SlowReview {
    fn review(&self, _: std::collections::HashSet<Box<str>>) -> Boxed<'_, u64> {
        Box::pin(async {
            self.started.notify_one();
            self.resume.notified().await;
            self.done.notify_one();
            1
        })
    }
    fn review_banned(&self) -> Boxed<'_, u64> {
        Box::pin(std::future::ready(0))
    }
    fn review_all(&self) -> Boxed<'_, u64> {
        Box::pin(std::future::ready(0))
    }
}

#[tokio::test]
async fn revocation_completes_after_caller_gives_up() {
    let (one, other) = (table("one"), table("other"));
    let slow = Arc::new(SlowReview::default());
    let key = Key::new(Kind::Identity, "ann").unwrap();
    let new =
        |row: &mut Row, stamp| make(row, stamp, About::default()).and_then(|()| add(row, stamp, secret("a", None)));
    one.change(&key, new).await.unwrap();
    let entry = |table: &Identities| {
        let row = table.0.table.read().bytes(&key.to_text()).unwrap().to_vec();
        let entries = Entries { entries: vec![Entry { key: key.to_text(), row }], next: String::new() };
        Ask { what: Some(ask::What::Keep(entries)) }
    };
    other.answer(entry(&one)).await;
    for table in [&one, &other] {
        table.review_with(slow.clone()).await;
    }
    let late = Duration::from_secs(30);
    tokio::select! {
        _ = one.change(&key, |row, _| revoke(row, None)) => panic!("it waits"),
        () = slow.started.notified() => {} // the caller has gone
    }
    slow.resume.notify_one();
    tokio::time::timeout(late, slow.done.notified()).await.expect("by the node that was asked");
    tokio::select! {
        _ = other.answer(entry(&one)) => panic!("it waits"),
        () = slow.started.notified() => {}
    }
    slow.resume.notify_one();
    tokio::time::timeout(late, slow.done.notified()).await.expect("by another node");
}

struct Link {
    to: Identities,
    is_partitioned: AtomicBool,
}

impl Peers for Link {
    fn up(&self) -> Vec<String> {
        vec!["other".into()]
    }
    fn ask<'a>(
        &'a self,
        _: &'a str,
        question: proto::identities::Ask,
        _: Duration,
    ) -> Boxed<'a, Result<bytes::Bytes, String>> {
        Box::pin(async move {
            if self.is_partitioned.load(Ordering::Acquire) {
                return Err("cut".to_owned());
            }
            Ok(self.to.answer(question).await)
        })
    }
    fn changed(&self) -> Boxed<'_, ()> {
        Box::pin(std::future::pending())
    }
}

#[tokio::test]
async fn missed_identity_rows_are_resent() {
    let (one, other) = (table("one"), table("other"));
    let link = Arc::new(Link { to: other.clone(), is_partitioned: AtomicBool::new(true) });
    one.share_with(link.clone());
    let keys: Vec<Key> = (0..3000).map(|number| Key::new(Kind::Identity, &format!("s{number}")).unwrap()).collect();
    let label = || About { label: "x".repeat(200), ..About::default() };
    let (_, told) = one.change_all(&keys, |_, row, stamp| make(row, stamp, label())).await;
    assert_eq!((told.len(), told[1].error.as_deref()), (2, Some("cut")));
    assert!(other.is_empty());

    link.is_partitioned.store(false, Ordering::Release);
    let peers: Arc<dyn Peers> = link;
    one.resend_missed(&peers).await;
    assert_eq!(other.0.table.read().digests, one.0.table.read().digests, "some 700 KB in several questions");

    // A third node has none of these rows, and one of its own.
    let third = table("third");
    third.change(&Key::new(Kind::Group, "own").unwrap(), |row, stamp| make(row, stamp, label())).await.unwrap();
    let to_one = Link { to: one.clone(), is_partitioned: AtomicBool::new(false) };
    third.compare(&to_one, "one", &Buckets::all()).await.unwrap();
    one.compare(&Link { to: third.clone(), is_partitioned: AtomicBool::new(false) }, "third", &Buckets::all())
        .await
        .unwrap();
    assert_eq!(third.len(), 3001);
    assert_eq!(third.0.table.read().digests, one.0.table.read().digests);
}

#[tokio::test]
async fn partial_identity_sync_is_kept() {
    /// Fails after this number of requests.
    struct FailingLink(Identities, AtomicUsize);
    impl Peers for FailingLink {
        fn up(&self) -> Vec<String> {
            Vec::new()
        }
        fn ask<'a>(
            &'a self,
            _: &'a str,
            question: proto::identities::Ask,
            _: Duration,
        ) -> Boxed<'a, Result<bytes::Bytes, String>> {
            Box::pin(async move {
                let is_open =
                    self.1.try_update(Ordering::AcqRel, Ordering::Acquire, |left| left.checked_sub(1)).is_ok();
                if is_open { Ok(self.0.answer(question).await) } else { Err("broken".to_owned()) }
            })
        }
        fn changed(&self) -> Boxed<'_, ()> {
            Box::pin(std::future::pending())
        }
    }
    let (full, new) = (table("full"), table("new"));
    let keys: Vec<Key> = (0..3000).map(|number| Key::new(Kind::Identity, &format!("s{number}")).unwrap()).collect();
    full.change_all(&keys, |_, row, stamp| make(row, stamp, About::default())).await;
    let link = |questions: usize| FailingLink(full.clone(), questions.into());
    let all = new.compare(&link(1), "full", &Buckets::default()).await.unwrap();
    assert!(new.is_empty() && all.len() > 1000, "it differs for the first time");

    assert_eq!(new.compare(&link(2), "full", &all).await, Err("broken".to_owned()));
    let left = new.compare(&link(1), "full", &Buckets::default()).await.unwrap();
    assert!(!new.is_empty() && left.len() + 500 < all.len(), "{} of {} are left", left.len(), all.len());
    assert!(new.compare(&link(100), "full", &left).await.unwrap().is_empty());
    assert_eq!(new.0.table.read().digests, full.0.table.read().digests);
}

#[tokio::test]
async fn peer_without_user_database_is_reported() {
    struct DisabledPeer;
    impl Peers for DisabledPeer {
        fn up(&self) -> Vec<String> {
            vec!["off".into()]
        }
        fn ask<'a>(&'a self, _: &'a str, _: Ask, _: Duration) -> Boxed<'a, Result<bytes::Bytes, String>> {
            Box::pin(std::future::ready(Ok(disabled_response())))
        }
        fn changed(&self) -> Boxed<'_, ()> {
            Box::pin(std::future::pending())
        }
    }
    let table = table("a");
    table.share_with(Arc::new(DisabledPeer));
    let key = Key::new(Kind::Identity, "ann").unwrap();
    let (_, told) = table.change(&key, |row, stamp| make(row, stamp, About::default())).await.unwrap();
    assert_eq!(told[1].error.as_deref(), Some("`auth.identities` is false on that node"));
    table.compare(&DisabledPeer, "off", &Buckets::all()).await.unwrap();
}

#[tokio::test]
async fn unknown_row_kinds_are_passed_on() {
    let (one, other, directory) = (table("one"), table("other"), tempfile::tempdir().unwrap());
    one.open(directory.path()).await.unwrap();
    let key = Key { kind: Kind::Later('z'), ..Key::new(Kind::Group, "of tomorrow").unwrap() };
    let entries = vec![Entry { key: key.to_text(), row: sensor().encode_to_vec() }];
    let kept = Ask { what: Some(ask::What::Keep(Entries { entries, next: String::new() })) };
    one.answer(kept).await;
    other
        .compare(&Link { to: one.clone(), is_partitioned: AtomicBool::new(false) }, "one", &Buckets::all())
        .await
        .unwrap();
    assert_eq!(
        (other.get(&key), other.0.table.read().digests.total),
        (Some(sensor()), one.0.table.read().digests.total)
    );
    while Arc::strong_count(&one.0) > 1 {
        tokio::task::yield_now().await; // the task that answered keeps the store open until it ends
    }
    drop(one);
    let again = table("one");
    assert_eq!(again.open(directory.path()).await.unwrap(), 1, "it is on the disk");
}
