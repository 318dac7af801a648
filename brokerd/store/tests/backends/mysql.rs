use store::contract::run_side_by_side;
use store::contract::servers::{Kind, Server};
use store::{Batch, Claim, Settings, State, Store};

use crate::sql;

#[test]
fn mysql_keeps_the_contract() {
    let server = Server::start(Kind::Mariadb);
    run_side_by_side(|| sql::place(&server));
}

#[test]
fn mysql_killed_under_load_loses_nothing() {
    sql::kill_under_load(&Server::start(Kind::Mariadb));
}

#[test]
fn mysql_tables_are_created_concurrently() {
    sql::open_concurrently(&Server::start(Kind::Mariadb));
}

#[test]
fn mysql_certificate_is_verified() {
    sql::assert_certificate_is_verified(Kind::Mariadb);
}

#[tokio::test]
async fn a_message_above_max_allowed_packet_is_refused_alone() {
    let server = Server::start(Kind::Mariadb);
    assert!(server.ask("SET GLOBAL max_allowed_packet = 1048576"));
    let backend = sql::open(sql::settings(&server)).await.unwrap();
    let store = Store::remote(backend.clone(), Settings::default(), &tokio::runtime::Handle::current());
    let claim =
        |client: &str| Claim { client_id: client.into(), epoch: 1, node: "a".into(), is_clean: false, held: None };
    let sid = store.claim(claim("one")).await.unwrap().sid;
    let sizes = [10, 500 << 10, 600 << 10, 10, 2 << 20, 500 << 10];
    let mut answers = Vec::new();
    for (seq, size) in (1..).zip(sizes) {
        let (done, answer) = tokio::sync::oneshot::channel();
        let ops = vec![sql::enqueue_bytes(sid, seq, &vec![7; size])];
        store.submit(Batch { ops, done: Box::new(move |result| drop(done.send(result))) }).unwrap();
        answers.push(answer);
    }
    let mut refused = Vec::new();
    for answer in answers {
        refused.push(answer.await.unwrap().unwrap().is_full);
    }
    assert_eq!(refused, [false, false, true, false, true, false], "twice its bytes have to fit");
    assert_eq!((store.state(), store.stats().failed), (State::Ok, 2));
    let kept = store.fetch(sid, 0, 10, usize::MAX).await.unwrap();
    assert_eq!(kept.iter().map(|one| one.seq).collect::<Vec<_>>(), [1, 2, 4, 6]);
}
