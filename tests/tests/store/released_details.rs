//! The data of 0.5.0 opens whole, with every kind of state that its records can hold. The node `n1` of three wrote it, and
//! was killed. Each session is named after what it has:
//!
//! | client | what it has done |
//! |---|---|
//! | `cursor` | subscribed to the 300 retained messages below `r/`, and acknowledged none |
//! | `former` | left the group `$share/g/jobs` with a job. `other` is still a member |
//! | `unsent` | read none of eight large jobs at QoS 2 |
//! | `digest`, `archived` | sent a QoS 2 message without its PUBREL. The second came from an archive |
//! | `gap` | moved while `n3` was unreachable, with the message `before` |
//! | `drops` | missed a QoS 0 message |
//! | `tenant` | retained a message for the tenant `acme` |
//! | `user` | logged in as `ann`, and sent one message to the bridge `shop`. `late` awaits its will and its delayed message |

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::Arc;

use mqtt::session::EndCause;
use store::contract::redis;
use store::contract::servers::{Kind, Server};
use store::{Backend, DiskSettings, RedisSettings, ServerSettings};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::webhook::Webhook;

use crate::released::options;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released/7acfea4");

async fn assert_typed(store: Arc<dyn Backend>) {
    let heads = store.scan_sessions(None, 100, false).await.unwrap().items;
    let records: BTreeMap<_, _> = heads.iter().filter_map(|it| Some((&*it.client_id, it.record.as_ref()?))).collect();
    assert!(records.values().flat_map(|it| &it.subscriptions).all(|it| !it.filter.starts_with("$full-queue/")));
    let details = |client: &str| &records[client].details;
    assert!(matches!(&details("cursor").retained_cursors[..], [only] if only.after.is_some()));
    assert!(matches!(&details("former").former_groups[..], [only] if &*only.group == "$share/g/jobs"));
    assert!(details("unsent").unsent_jobs.iter().map(|id| id.get()).eq(1..=8));
    assert_eq!((details("digest").digests.len(), details("archived").archived_ids.len()), (1, 1));
    assert!(!details("gap").gap_marks.is_empty());
    assert_eq!(details("drops").drops.as_ref().unwrap().by_cause().collect::<Vec<_>>(), [("qos0_msg", 1)]);
    assert_eq!((details("tenant").tenant.as_deref(), details("user").user_stamp), (Some("acme"), Some(u64::MAX)));
    let times = details("user").times.unwrap();
    assert!(
        0 < times.created_at && times.created_at <= times.connected_at && times.connected_at <= times.disconnected_at
    );
    assert_eq!(times.end_cause, Some(EndCause::Lost));

    let first_of = async |client: &str| {
        let head = heads.iter().find(|it| it.client_id.ends_with(client)).unwrap();
        store.fetch(head.sid, 0, 1, usize::MAX).await.unwrap().remove(0)
    };
    let (for_bridge, job) = (first_of("shop").await, first_of("former").await);
    assert!(for_bridge.entry.tags.receipt().is_some() && for_bridge.message.properties().is_empty());
    assert_eq!(first_of("cursor").await.entry.tags.subscription_ids(), [7]);
    assert!(job.message.metadata().job_key.is_some());
    let delayed = store.scan_delayed(None, 10).await.unwrap().items;
    assert!(delayed[0].message.metadata().login.is_some());
    assert!(records["user"].will.as_ref().unwrap().message.metadata().login.is_some());
    let retained = store.scan_retained(None, 1000).await.unwrap().items;
    let state = retained.iter().find(|it| &*it.topic == "acme/state").unwrap();
    assert_eq!(state.message.as_ref().unwrap().tenant(), "acme");
}

async fn resume(node: &Node, client: &str) -> Raw {
    let (raw, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5(client).persistent()).await;
    assert!(connack.session_present, "{client}");
    raw
}

async fn assert_delivered(options: NodeOptions) {
    let mut shop = Webhook::start().await;
    let options = options.set("bridges.shop.address", &format!("http://{}/in", shop.address()));
    let node = Node::start(options.set("bridges.shop.topic", "['shop/#']")).await;
    let posted = &shop.messages().await[0];
    assert_eq!([&posted["payload"], &posted["clientid"], &posted["username"]], ["one", "user", "ann"]);
    shop.respond(200).await;

    let mut cursor = resume(&node, "cursor").await;
    for number in 0..300 {
        assert_eq!(cursor.receive().await.text(), number.to_string());
    }
    node.ctl().run(&["sessions", "delete", "former", "--yes"]).await.ok();
    assert_eq!(resume(&node, "other").await.receive().await.text(), "job");
    assert_eq!(resume(&node, "gap").await.receive().await.text(), "before");
    let mut unsent = resume(&node, "unsent").await;
    let mut jobs = Vec::new();
    for _ in 0..8 {
        jobs.push(unsent.expect_publish().await);
    }
    assert!(jobs.iter().zip('0'..).all(|(job, number)| !job.dup && job.text().starts_with(number)));
    let mut late = resume(&node, "late").await;
    let topics = BTreeSet::from([late.receive().await.topic, late.receive().await.topic]);
    assert_eq!(topics, ["late/delayed", "late/will"].map(String::from).into());
}

#[tokio::test]
async fn disk_store_of_last_release_opens() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().display().to_string();
    assert!(
        Command::new("tar").args(["xzf", &format!("{FOLDER}/disk.tar.gz"), "-C", &data]).status().unwrap().success()
    );
    assert_typed(store::disk(&DiskSettings::new(directory.path().join("store"))).unwrap()).await;
    assert_delivered(options("disk", &[]).set("node.data_dir", &data)).await;
}

#[tokio::test]
async fn redis_keys_of_last_release_open() {
    let server = redis::Server::start();
    for command in std::fs::read_to_string(format!("{FOLDER}/redis.txt")).unwrap().lines() {
        let answer = server.tell(command);
        assert!(!answer.starts_with('-'), "{command}: {answer}");
    }
    assert_typed(store::redis(&RedisSettings::new(server.address())).await.unwrap()).await;
    assert_delivered(options("redis", &[("address", &server.address())])).await;
}

#[tokio::test]
async fn postgres_tables_of_last_release_open() {
    let server = Server::start(Kind::Postgres);
    assert!(server.ask(&format!("\\i '{FOLDER}/postgres.sql'")));
    let settings = ServerSettings { database: "postgres".into(), ..ServerSettings::new(server.address()) };
    assert_typed(store::postgres(&settings).await.unwrap()).await;
    assert_delivered(options("postgres", &[("address", &server.address()), ("database", "postgres")])).await;
}

#[tokio::test]
async fn mysql_tables_of_last_release_open() {
    let server = Server::start(Kind::Mariadb);
    assert!(server.ask("CREATE DATABASE released"));
    // The whole file is too long for one argument.
    for statement in std::fs::read_to_string(format!("{FOLDER}/mysql.sql")).unwrap().split_inclusive(";\n") {
        assert!(server.ask(&format!("USE released; {statement}")), "{statement:.60}");
    }
    let settings =
        ServerSettings { database: "released".into(), user: "root".into(), ..ServerSettings::new(server.address()) };
    assert_typed(store::mysql(&settings).await.unwrap()).await;
    assert_delivered(options("mysql", &[("address", &server.address()), ("user", "root"), ("database", "released")]))
        .await;
}
