//! A proxy or the server's own cluster refuses requests for a while. No change may fail because of that.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use store::contract::servers::{Kind, Server};
use store::{Backend, Batch, Op, Outcome, ServerSettings, Settings, State, Store, StoreError};

use crate::redis::faults::{claim, enqueue, queued_seqs};
use crate::relay::{Relay, mysql_error, postgres_error};
use crate::sql;

fn start_proxy(server: &Server) -> (Relay, ServerSettings) {
    let settings = sql::settings(server);
    let relay = match server.user() {
        "brokerd" => Relay::start(&Path::new(&server.address()).join(".s.PGSQL.5432")),
        _ => Relay::start(Path::new(&server.address())),
    };
    let address = if server.user() == "brokerd" { relay.directory() } else { relay.socket() };
    (relay, ServerSettings { address, ..settings })
}

pub(crate) async fn assert_change_retries(backend: Arc<dyn Backend>, fail: impl FnOnce(), mend: impl FnOnce()) {
    let settings = Settings { timeout: Duration::from_millis(100), ..Settings::default() };
    let store = Store::remote(backend.clone(), settings, &tokio::runtime::Handle::current());
    let sid = store.claim(claim("one")).await.unwrap().sid;
    fail();
    let (done, answer) = tokio::sync::oneshot::channel();
    let ops: Vec<Op> = vec![enqueue(sid, 1)];
    store.submit(Batch { ops, done: Box::new(move |result| drop(done.send(result))) }).unwrap();
    let tried = async {
        while !matches!(store.state(), State::Down(_)) || store.stats().retries < 4 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(20), tried).await.is_ok(), "{:?}", store.stats());
    mend();
    assert_eq!(answer.await.unwrap(), Ok(Outcome::default()));
    assert_eq!(queued_seqs(&backend, sid).await, [1]);
}

#[tokio::test]
async fn postgres_pooler_errors_are_retried() {
    let server = Server::start(Kind::Postgres);
    let (relay, settings) = start_proxy(&server);
    let (bouncer, supavisor) =
        (postgres_error("08P01", "server login has been failing"), postgres_error("XX000", "DbHandler exited"));
    for said in [&bouncer, &supavisor] {
        let said = said.clone();
        relay.intercept(move |_| Some(said.clone()));
        let opened = sql::open(settings.clone()).await.map(|_| ());
        assert!(matches!(&opened, Err(StoreError::Unavailable(_))), "a node that starts waits: {opened:?}");
    }
    relay.pass_all();
    let backend = sql::open(settings).await.unwrap();
    assert_change_retries(backend, || relay.intercept(move |_| Some(supavisor.clone())), || relay.pass_all()).await;
}

fn contains(text: &'static str) -> impl Fn(&[u8]) -> bool {
    move |asked| asked.windows(text.len()).any(|part| part == text.as_bytes())
}

#[tokio::test]
async fn group_replication_errors_are_retried() {
    let server = Server::start(Kind::Mariadb);
    let (relay, settings) = start_proxy(&server);
    let backend = sql::open(settings).await.unwrap();
    let said = mysql_error(3100, "Error on observer while running replication hook 'before_commit'.");
    let fail = || relay.intercept(move |asked| contains("COMMIT")(asked).then(|| said.clone()));
    assert_change_retries(backend, fail, || relay.pass_all()).await;
}

#[tokio::test]
async fn galera_tables_are_created_concurrently() {
    let server = Server::start(Kind::Mariadb);
    let (relay, settings) = start_proxy(&server);
    for (code, why) in [
        (1105, "Percona-XtraDB-Cluster prohibits use of GET_LOCK with pxc_strict_mode = ENFORCING"),
        (1235, "This version of MariaDB doesn't yet support 'GET_LOCK in cluster (WSREP_ON=ON)'"),
    ] {
        relay.intercept(move |asked| contains("_LOCK(")(asked).then(|| mysql_error(code, why)));
        let settings = ServerSettings { database: server.database(), ..settings.clone() };
        let starts: Vec<_> = (0..8).map(|_| tokio::spawn(sql::open(settings.clone()))).collect();
        for start in starts {
            let backend = start.await.unwrap().expect("every node finds the tables");
            backend.probe().await.unwrap();
        }
    }
}

/// Other nodes wait for this lock while they create the tables.
#[test]
fn open_waits_for_schema_lock() {
    let server = Server::start(Kind::Mariadb);
    let settings = sql::settings(&server);
    let name = format!("brokerd.{}", settings.database);
    std::thread::scope(|scope| {
        let held = scope.spawn(|| server.ask(&format!("SELECT GET_LOCK('{name}', 0), SLEEP(30)")));
        while server.tell(&format!("SELECT IS_FREE_LOCK('{name}')")).as_deref() != Some("0") {}
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let opened = runtime.block_on(sql::open(settings)).map(|_| ());
        assert!(matches!(&opened, Err(StoreError::Unavailable(why)) if why.contains("another node")), "{opened:?}");
        let sleeps =
            "SELECT id FROM information_schema.processlist WHERE info LIKE '%SLEEP(30)%' AND id <> CONNECTION_ID()";
        server.ask(&format!("KILL {}", server.tell(sleeps).unwrap()));
        held.join().unwrap();
    });
}
