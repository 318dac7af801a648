//! Lists that are read page by page while rows come and go. Rows that exist throughout are on exactly one page.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tests::api::Api;
use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

use super::{Logins, api_as};

const READINGS: usize = 5;

/// How often each value of a field appears on the pages, for a script that follows `hasnext`.
async fn read_all_pages(api: &Api, path: &str, field: &str) -> BTreeMap<String, usize> {
    let (mut found, mut page) = (BTreeMap::new(), 1);
    loop {
        let answer = api.get(&format!("{path}page={page}")).await.json;
        for row in answer["data"].as_array().unwrap() {
            *found.entry(row[field].as_str().unwrap().to_owned()).or_default() += 1;
        }
        if answer["meta"]["hasnext"] == false {
            return found;
        }
        page += 1;
    }
}

/// Like [`read_all_pages`], for a script that counts the pages first and then reads them from the last one.
async fn read_backwards(api: &Api, path: &str, field: &str, limit: u64) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    let first = api.get(&format!("{path}page=1")).await.json;
    let pages = first["meta"]["count"].as_u64().unwrap().div_ceil(limit);
    let mut all = vec![first];
    for page in (2..=pages).rev() {
        all.push(api.get(&format!("{path}page={page}")).await.json);
    }
    for row in all.iter().flat_map(|page| page["data"].as_array().unwrap()) {
        *found.entry(row[field].as_str().unwrap().to_owned()).or_default() += 1;
    }
    found
}

fn assert_once(found: &BTreeMap<String, usize>, prefix: &str, count: usize, when: &str) {
    let steady: Vec<_> = found.iter().filter(|(name, _)| name.starts_with(prefix)).collect();
    let wrong: Vec<_> = steady.iter().filter(|(_, times)| **times != 1).collect();
    assert!(steady.len() == count && wrong.is_empty(), "{when}: {} of {count}, wrong: {wrong:?}", steady.len());
}

/// Repeats an action until it is dropped.
struct Churn(Arc<AtomicBool>);

impl Churn {
    fn start<F: Future<Output = ()> + Send>(round: impl Fn(usize) -> F + Send + 'static) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let seen = is_over.clone();
        tokio::spawn(async move {
            for number in 0.. {
                if seen.load(Ordering::Relaxed) {
                    return;
                }
                round(number).await;
            }
        });
        Self(is_over)
    }
}

impl Drop for Churn {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_and_topics_appear_once_under_churn() {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1"))).await;
    let (api, mqtt) = (api_as(&node, "administrator"), node.mqtt());
    let mut steady = Vec::new();
    for number in 0..120 {
        let mut client = Raw::connect(mqtt, &Connect::v5(&format!("steady-{number:03}"))).await;
        client.subscribe(&format!("steady/{number:03}"), 0).await;
        steady.push(client);
    }
    let churn = Churn::start(move |number| async move {
        let mut others = Vec::new();
        for name in ["other", "steadier", "zz"].iter().flat_map(|name| [0, 1, 2].map(|at| format!("{name}-{at}"))) {
            let mut client = Raw::connect(mqtt, &Connect::v5(&name)).await;
            client.subscribe(&format!("{name}/{number}"), 0).await;
            others.push(client);
        }
        for other in others {
            other.disconnect().await;
        }
    });
    for reading in 0..READINGS {
        for (list, field, prefix) in [
            ("clients?limit=10", "clientid", "steady-"),
            ("clients?limit=10&conn_state=connected", "clientid", "steady-"),
            ("subscriptions?limit=10", "topic", "steady/"),
            ("topics?limit=10", "topic", "steady/"),
        ] {
            let (path, when) = (format!("/api/v5/{list}&"), format!("{list}, reading {reading}"));
            assert_once(&read_all_pages(&api, &path, field).await, prefix, 120, &when);
            assert_once(&read_backwards(&api, &path, field, 10).await, prefix, 120, &when);
        }
    }
    drop(churn);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bans_and_users_appear_once_under_churn() {
    let doors = Logins::new();
    let options = doors.enable_http(NodeOptions::single("n1")).set("auth.identities", "true");
    let node = Node::start(options).await;
    let api = api_as(&node, "administrator");
    let users = "/api/v5/authentication/password_based:built_in_database/users";
    for number in 0..30 {
        let ban = json!({ "as": "clientid", "who": format!("steady-{number:02}") });
        assert_eq!(api.call("POST", "/api/v5/banned", Some(ban)).await.status, 200);
        let user = json!({ "user_id": format!("steady-{number:02}") });
        assert_eq!(api.call("POST", users, Some(user)).await.status, 201);
    }
    let at = node.http();
    let churn = Churn::start(move |_| async move {
        let api =
            Api::new(at).header("authorization", &format!("Basic {}", super::base64("administrator:administrator")));
        api.call("POST", "/api/v5/banned", Some(json!({ "as": "clientid", "who": "other" }))).await;
        api.call("POST", users, Some(json!({ "user_id": "other" }))).await;
        api.call("DELETE", "/api/v5/banned/clientid/other", None).await;
        api.call("DELETE", &format!("{users}/other"), None).await;
    });
    for reading in 0..READINGS {
        let when = format!("reading {reading}");
        assert_once(&read_all_pages(&api, "/api/v5/banned?limit=4&", "who").await, "steady-", 30, &when);
        assert_once(&read_all_pages(&api, &format!("{users}?limit=4&"), "user_id").await, "steady-", 30, &when);
    }
    drop(churn);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moving_client_appears_once() {
    let doors = Logins::new();
    let cluster = Cluster::start_with(2, |options| doors.enable_http(options)).await;
    let api = api_as(&cluster.nodes[0], "administrator");
    let places = [cluster.nodes[0].mqtt(), cluster.nodes[1].mqtt()];
    let kept = |number: usize| Connect::v5(&format!("steady-{number:02}")).persistent();
    for number in 0..40 {
        Raw::connect(places[number % 2], &kept(number)).await.disconnect().await;
    }
    let churn = Churn::start(move |round| async move {
        let number = round * 7 % 40;
        Raw::connect(places[round / 40 % 2], &kept(number)).await.disconnect().await;
    });
    for reading in 0..READINGS {
        let found = read_all_pages(&api, "/api/v5/clients?limit=5&", "clientid").await;
        assert_once(&found, "steady-", 40, &format!("reading {reading}"));
    }
    drop(churn);
    let page: Value = api.get("/api/v5/clients?limit=5&page=9").await.json;
    assert_eq!(page["meta"]["hasnext"], false);
}
