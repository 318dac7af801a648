//! The guarantee of a bridge to PostgreSQL when its node or the server is killed under load: each acknowledged message
//! arrives, in order except for duplicates.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use store::contract::servers::{Kind, Server};
use tests::load::rounds;
use tests::node::{Node, NodeOptions};
use tests::seed::Rng;
use tests::wait::{eventually, spawn_all};

use super::kill_bridge::{CATCH_UP_TIMEOUT, DEVICES, run_device};

const ROUNDS: usize = 2;
const STATEMENT: &str = "INSERT INTO log (id, topic, payload) SELECT id, topic, payload::int FROM \
                         json_to_recordset($1) AS m(id uuid, topic text, payload text) ON CONFLICT DO NOTHING";
/// Numbers that came before a smaller one that was still missing.
const COUNT_OUT_OF_ORDER: &str = "SELECT count(*) FROM (SELECT payload, max(payload) OVER (PARTITION BY topic ORDER BY number \
                         ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS last FROM log) rows \
                         WHERE payload > coalesce(last, -1) + 1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bridge_to_postgres_outlives_kill_9_of_both_sides() {
    kill_both_sides(&[("bridges.log.topic", "['devices/+']")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outputs_of_a_rule_outlive_kill_9_of_both_sides() {
    let sql = "SELECT id, topic, payload FROM \"devices/+\"";
    kill_both_sides(&[("rules.log.sql", sql), ("rules.log.actions", "['postgres:log']")]).await;
}

/// `feed` has the keys that give the bridge its messages.
async fn kill_both_sides(feed: &[(&str, &str)]) {
    let mut chance = Rng::from_env("kill a node with a bridge to PostgreSQL");
    let server = tokio::task::spawn_blocking(|| Server::start(Kind::Postgres)).await.unwrap();
    server.tell("CREATE TABLE log (number serial, id uuid PRIMARY KEY, topic text, payload int)").unwrap();
    let ask = |question: &str| server.tell(question).and_then(|count| count.parse::<usize>().ok()).unwrap_or(0);
    let options = NodeOptions::single("n1")
        .set("persistence.backend", "disk")
        .set("bridges.log.address", &format!("postgres:///postgres?host={}", server.address()))
        .set("bridges.log.statement", STATEMENT);
    let mut node = Node::start(feed.iter().fold(options, |options, (key, value)| options.set(key, value))).await;
    let is_over = Arc::new(AtomicBool::new(false));
    let devices: Vec<_> =
        (0..DEVICES).map(|name| tokio::spawn(run_device(name, node.mqtt(), is_over.clone()))).collect();
    for round in 0..rounds(ROUNDS) {
        let enough = ask("SELECT count(*) FROM log") + 100 + chance.below(1000);
        eventually(CATCH_UP_TIMEOUT, "messages arrive between two kills", async || {
            match ask("SELECT count(*) FROM log") {
                arrived if arrived >= enough => Ok(()),
                arrived => Err(format!("{arrived} of {enough}")),
            }
        })
        .await;
        if round % 2 == 0 {
            node.kill9();
            node.restart().await;
        } else {
            server.kill();
            server.go_on();
        }
    }
    is_over.store(true, Ordering::Relaxed);
    let acknowledged = spawn_all(devices.into_iter().map(async |device| device.await.unwrap())).await;
    for (name, wanted) in acknowledged.into_iter().enumerate() {
        let question = format!("SELECT count(DISTINCT payload) FROM log WHERE topic = 'devices/{name}'");
        eventually(CATCH_UP_TIMEOUT, &format!("{wanted} messages of device {name} arrive"), async || {
            match ask(&question) {
                arrived if arrived >= wanted => Ok(()),
                arrived => Err(arrived.to_string()),
            }
        })
        .await;
    }
    assert_eq!(server.tell(COUNT_OUT_OF_ORDER).unwrap(), "0", "in order");
}
