use std::sync::Arc;

use store::contract::pairs::{Pair, Replicated};
use store::contract::redis::Server;
use store::contract::sentinel::Watched;
use store::{Backend, RedisSettings, StoreError};

use super::faults::{claim, enqueue, queued_seqs};
use crate::failover::{self, retry};

async fn backend<S: Replicated>(pair: &Pair<S>) -> Arc<dyn Backend> {
    store::redis(&RedisSettings::new(format!("unix://{}", pair.socket().display()))).await.unwrap()
}

#[tokio::test]
async fn redis_reads_follow_failover() {
    let pair = Pair::<Server>::start();
    let backend = backend(&pair).await;
    failover::assert_reads_follow_failover(pair, backend).await;
}

#[tokio::test]
async fn read_only_redis_is_retried() {
    let mut server = Server::start();
    let backend = store::redis(&RedisSettings::new(server.address())).await.unwrap();
    backend.apply(&[&[]], false).await.unwrap();
    server.tell("REPLICAOF 127.0.0.1 1");
    let asked = backend.apply(&[&[]], false).await;
    assert!(matches!(&asked, Err(StoreError::Unavailable(_))), "a change of nothing tells: {asked:?}");
    let asked = backend.apply(&[&[]], false).await;
    assert!(matches!(&asked, Err(StoreError::Unavailable(why)) if why.contains("is a replica")), "{asked:?}");
    let opened = store::redis(&RedisSettings::new(server.address())).await.map(|_| ());
    assert!(matches!(&opened, Err(StoreError::Unavailable(why)) if why.contains("is a replica")), "{opened:?}");
    server.tell("REPLICAOF NO ONE");
    backend.apply(&[&[]], false).await.unwrap();
    server.kill();
}

#[tokio::test]
async fn emptied_redis_reuses_no_session_number() {
    let mut server = Server::with(&["--appendonly", "no"]);
    let backend =
        store::redis(&RedisSettings { allow_unsafe: true, ..RedisSettings::new(server.address()) }).await.unwrap();
    backend.fence("a").await.unwrap();
    let before = backend.claim(&claim("one")).await.unwrap().sid;
    backend.apply(&[&[enqueue(before, 1)]], true).await.unwrap();
    server.kill();
    server.start_again();
    let lost = retry(async || backend.apply(&[&[enqueue(before, 2)]], true).await).await;
    assert_eq!(lost[0].fenced, [before], "the server does not know the session");
    let other = backend.claim(&claim("other")).await.unwrap().sid;
    assert!(other > before, "{other:?} after {before:?}");
    backend.apply(&[&[enqueue(before, 3)]], true).await.unwrap();
    assert_eq!(queued_seqs(&backend, other).await, [0u64; 0], "what was for the session of before is not another's");
}

#[tokio::test]
async fn later_process_wins_on_new_primary() {
    let server = Server::start();
    let open = async || store::redis(&RedisSettings::new(server.address())).await.unwrap();
    let (before, now) = (open().await, open().await);
    before.fence("a").await.unwrap();
    let older = server.tell("GET {brokerd}:process:a").lines().nth(1).unwrap().to_owned();
    now.fence("a").await.unwrap();
    let sid = now.claim(&claim("one")).await.unwrap().sid;
    // Simulates a replica that was promoted before it received the later process.
    for known in [&*older, "0123456789abcdef", ""] {
        server.tell(
            if known.is_empty() {
                "DEL {brokerd}:process:a".into()
            } else {
                format!("SET {{brokerd}}:process:a {known}")
            }
            .as_str(),
        );
        assert!(now.apply(&[&[enqueue(sid, 1)]], true).await.unwrap()[0].fenced.is_empty(), "{known:?}");
        let late = before.apply(&[&[enqueue(sid, 2)]], true).await;
        assert!(matches!(&late, Err(StoreError::Unavailable(why)) if why.contains("LATE")), "{known:?}: {late:?}");
    }
    now.fence("a").await.unwrap();
    now.apply(&[&[enqueue(sid, 3)]], true).await.unwrap();
}

#[tokio::test]
async fn reads_follow_sentinel_failover() {
    let pair = Pair::<Watched>::start();
    let backend = backend(&pair).await;
    failover::assert_reads_follow_failover(pair, backend).await;
}
