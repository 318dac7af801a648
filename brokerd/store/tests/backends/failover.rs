//! Failover of all kinds of server, while the old primary still answers.

use std::sync::Arc;

use store::contract::pairs::{Demoted, Pair, Replicated};
use store::contract::replicas::{Mariadb, Postgres};
use store::contract::servers::{Kind, Server};
use store::{Backend, ServerSettings, StoreError};

use crate::redis::faults::{claim, enqueue, queued_seqs};
use crate::sql;

/// The time limit for actions that the server does in the background.
const WAIT_LIMIT: std::time::Duration = std::time::Duration::from_secs(20);

/// Repeats a request like the committer, while the server is unavailable.
pub(crate) async fn retry<T>(mut ask: impl AsyncFnMut() -> Result<T, StoreError>) -> T {
    for _ in 0..10 {
        match ask().await {
            Err(StoreError::Unavailable(_)) => {}
            answer => return answer.unwrap(),
        }
    }
    panic!("ten times without an answer: {:?}", ask().await.err())
}

/// After a failover, results from older connections do not count.
pub(crate) async fn assert_reads_follow_failover<S: Replicated>(mut pair: Pair<S>, backend: Arc<dyn Backend>) {
    let sid = backend.claim(&claim("one")).await.unwrap().sid;
    backend.apply(&[&[enqueue(sid, 1)]], true).await.unwrap();
    assert_eq!(queued_seqs(&backend, sid).await, [1], "there is a connection for reads");
    pair.fail_over(Demoted::IsCutOff);
    retry(async || backend.apply(&[&[enqueue(sid, 2)]], true).await).await;
    let found = retry(async || backend.fetch(sid, 0, 10, usize::MAX).await).await;
    assert_eq!(found.iter().map(|one| one.seq).collect::<Vec<_>>(), [1, 2]);
    let two = retry(async || backend.claim(&claim("two")).await).await.sid;
    let heads = retry(async || backend.scan_sessions(None, 10, false).await).await.items;
    assert_eq!(heads.iter().map(|head| head.sid).collect::<Vec<_>>(), [sid, two]);
}

async fn check_failover<S: Replicated>(pair: Pair<S>, server: impl Fn(&S) -> &Server) {
    let settings = sql::settings(server(pair.primary()));
    let timeout = std::time::Duration::from_secs(1);
    let settings = ServerSettings { address: pair.socket().display().to_string(), timeout, ..settings };
    let backend = sql::open(settings).await.unwrap();
    assert_reads_follow_failover(pair, backend).await;
}

/// After a lost answer, a repeated change may find its work done. It must still wait for the replica.
async fn assert_retry_waits_for_replica<S: Replicated>(mut pair: Pair<S>, server: impl Fn(&S) -> &Server) {
    let settings = sql::settings(server(pair.primary()));
    let timeout = std::time::Duration::from_secs(1);
    let settings = ServerSettings { address: pair.socket().display().to_string(), timeout, ..settings };
    let backend = sql::open(settings).await.unwrap();
    let sid = backend.claim(&claim("one")).await.unwrap().sid;
    pair.lose_replica();
    for attempt in 1..=3 {
        let applied = backend.apply(&[&[enqueue(sid, 1)]], true).await;
        assert!(matches!(&applied, Err(StoreError::Unavailable(_))), "attempt {attempt}: {applied:?}");
        let probed = backend.probe().await;
        assert!(probed.is_err(), "it takes no changes");
    }
}

#[tokio::test]
#[ignore = "long: `tests/run failover` runs it"]
async fn retried_change_waits_for_postgres_replica() {
    assert_retry_waits_for_replica(Pair::start(), |primary: &Postgres| &primary.0).await;
}

#[tokio::test]
#[ignore = "long: `tests/run failover` runs it"]
async fn retried_change_waits_for_mariadb_replica() {
    assert_retry_waits_for_replica(Pair::start(), |primary: &Mariadb| &primary.0).await;
}

#[tokio::test]
#[ignore = "long: `tests/run failover` runs it"]
async fn postgres_reads_follow_failover() {
    check_failover(Pair::start(), |primary: &Postgres| &primary.0).await;
}

#[tokio::test]
#[ignore = "long: `tests/run failover` runs it"]
async fn mariadb_reads_follow_failover() {
    check_failover(Pair::start(), |primary: &Mariadb| &primary.0).await;
}

/// `switch` changes the server as an administrator would. The server may apply the change a little later.
async fn check_read_only(kind: Kind, switch: impl Fn(&Server, bool)) {
    let server = Server::start(kind);
    let settings = sql::settings(&server);
    let backend = sql::open(settings.clone()).await.unwrap();
    let sid = backend.claim(&claim("one")).await.unwrap().sid;
    assert_eq!(queued_seqs(&backend, sid).await, [0u64; 0], "there is a connection for reads");
    let until = async |is_so: bool| {
        let asked = async { while backend.probe().await.is_ok() != is_so {} };
        assert!(tokio::time::timeout(WAIT_LIMIT, asked).await.is_ok(), "{kind:?} takes changes: {is_so}");
    };
    switch(&server, true);
    until(false).await;
    for _ in 0..2 {
        let probed = backend.probe().await;
        assert!(matches!(&probed, Err(StoreError::Unavailable(why)) if why.contains("is read-only")), "{probed:?}");
        let flushed = backend.apply(&[&[]], true).await;
        assert!(matches!(&flushed, Err(StoreError::Unavailable(_))), "{flushed:?}");
        let read = backend.fetch(sid, 0, 10, usize::MAX).await;
        assert!(matches!(&read, Err(StoreError::Unavailable(_))), "what it has may be of before: {read:?}");
    }
    let opened = sql::open(settings).await.map(|_| ());
    assert!(matches!(&opened, Err(StoreError::Unavailable(_))), "a node that starts waits: {opened:?}");
    switch(&server, false);
    until(true).await;
    backend.apply(&[&[enqueue(sid, 1)]], true).await.unwrap();
}

#[tokio::test]
#[ignore = "long: `tests/run failover` runs it"]
async fn read_only_postgres_is_retried() {
    let switch = |server: &Server, is_on| {
        assert!(server.ask(&format!("ALTER SYSTEM SET default_transaction_read_only = {is_on}")));
        assert!(server.ask("SELECT pg_reload_conf()"));
    };
    check_read_only(Kind::Postgres, switch).await;
}

#[tokio::test]
#[ignore = "long: `tests/run failover` runs it"]
async fn read_only_mariadb_is_retried() {
    check_read_only(Kind::Mariadb, |server, is_on| assert!(server.ask(&format!("SET GLOBAL read_only = {is_on}"))))
        .await;
}

#[tokio::test]
#[ignore = "long: `tests/run failover` runs it"]
async fn idle_closed_connections_are_replaced() {
    let server = Server::start(Kind::Mariadb);
    let backend = sql::open(sql::settings(&server)).await.unwrap();
    let sid = backend.claim(&claim("one")).await.unwrap().sid;
    backend.apply(&[&[enqueue(sid, 1)]], true).await.unwrap();
    let fetch = || backend.fetch(sid, 0, 10, usize::MAX);
    let ours = "SELECT COUNT(*) FROM information_schema.processlist WHERE db LIKE 'database%'";
    let (one, two, three) = tokio::join!(fetch(), fetch(), fetch());
    assert!(one.is_ok() && two.is_ok() && three.is_ok());
    assert_eq!(server.tell(ours).as_deref(), Some("4"), "three for reads, and one for changes");
    // Closes the connections, as the server does after `wait_timeout`.
    let ids = server.tell(&ours.replace("COUNT(*)", "id")).unwrap();
    ids.lines().for_each(|id| assert!(server.ask(&format!("KILL {id}"))));
    assert_eq!(queued_seqs(&backend, sid).await, [1]);
    backend.apply(&[&[enqueue(sid, 2)]], true).await.unwrap();
}

#[tokio::test]
#[ignore = "long: `tests/run failover` runs it"]
async fn session_ids_exceed_those_of_earlier_servers() {
    for kind in [Kind::Postgres, Kind::Mariadb] {
        let server = Server::start(kind);
        let settings = sql::settings(&server);
        let begun = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_micros() as u64;
        let (one, two) = (sql::open(settings.clone()).await.unwrap(), sql::open(settings).await.unwrap());
        let mut last = begun - 1_000_000;
        for (number, backend) in [&one, &two, &one, &two].into_iter().enumerate() {
            let sid = backend.claim(&claim(&format!("client-{number}"))).await.unwrap().sid.0;
            assert!(sid > last, "{kind:?}: {sid} after {last}");
            last = sid;
        }
    }
}
