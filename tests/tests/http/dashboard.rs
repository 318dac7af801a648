//! What operators do in the dashboard: look at what devices sent, and find the cause of a problem.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::api::Api;
use tests::node::{Node, NodeOptions};

use super::{Logins, api_as, single_node};

const HTTP: &str = "[http]\nlisten = '127.0.0.1:0'\n";

async fn browse(node: &Node, script: &str) {
    let link = node.ctl().run(&["dashboard"]).await.ok()["url"].as_str().unwrap().to_owned();
    tests::npm::run_browser(script, &[&link, &node.mqtt().to_string()]).await;
}

/// The node gets its configuration while it runs.
async fn reload_and_browse(configuration: &str, script: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let node = Node::start(NodeOptions { config_file: Some(file.path().into()), ..NodeOptions::single("n1") }).await;
    std::fs::write(&file, configuration).unwrap();
    node.ctl().run(&["conf", "reload"]).await.ok();
    browse(&node, script).await;
}

#[tokio::test]
async fn json_field_is_charted_in_browser() {
    reload_and_browse(HTTP, "topic_tree.mjs").await;
}

#[tokio::test]
async fn stored_messages_are_searched_in_browser() {
    reload_and_browse(&format!("{HTTP}[history.air]\ntopic = ['sensors/#']\nkeep = '1h'"), "stored_messages.mjs").await;
}

#[tokio::test]
async fn sparkplug_metrics_are_charted_in_browser() {
    reload_and_browse(HTTP, "sparkplug_tree.mjs").await;
}

#[tokio::test]
async fn failing_rules_and_login_sources_are_shown_in_browser() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "hunter2".repeat(8)).unwrap();
    let options = NodeOptions::single("n1")
        .set("http.listen", "127.0.0.1:0")
        .set("listeners.tcp.default.allow_anonymous", "true")
        .set("listeners.tcp.default.sources", "['jwt', 'identities']")
        .set("authz.no_match", "allow")
        .set("auth.identities", "true")
        .set("auth.jwt.secret_file", &secret.path().display().to_string())
        .set("auth.jwt.issuer", "plant")
        .set("auth.jwt.audience", "mqtt")
        .set("auth.postgres.address", &tests::ports::free().to_string())
        .set("auth.postgres.password", "hunter2")
        .set("auth.postgres.query", "SELECT password_hash FROM users WHERE name = ${username}");
    browse(&Node::start(options).await, "diagnosis.mjs").await;
}

/// Logs in with a cookie, as the dashboard does.
async fn page_as(node: &Node, user: &str) -> Api {
    let page = Api::new(node.http()).header("sec-fetch-site", "same-origin");
    let login = page.call("POST", "/api/v5/login", Some(json!({ "username": user, "password": user }))).await;
    page.header("cookie", login.header("set-cookie").unwrap().split(';').next().unwrap())
}

#[tokio::test]
async fn publishing_and_deleting_need_a_role_and_are_audited() {
    let logins = Logins::new();
    let options = logins.enable_http(NodeOptions::single("n1")).set("http.roles", "['anna:operator', 'bob:viewer']");
    let node = Node::start(options).await;
    let message = json!({ "topic": "a/b", "payload": "hunter2", "qos": 1, "retain": true });
    for (caller, expected) in [
        (api_as(&node, "publisher"), (202, 403)),
        (page_as(&node, "bob").await, (403, 403)),
        (page_as(&node, "anna").await, (202, 204)),
    ] {
        let published = caller.call("POST", "/api/v5/publish", Some(message.clone())).await;
        let deleted = caller.call("DELETE", "/api/v5/mqtt/retainer/message/a%2Fb", None).await;
        assert_eq!((published.status, deleted.status), expected);
    }
    let audit = api_as(&node, "security").get("/api/v5/audit?subject=a/b&operation_result=success").await;
    let line = |row: &Value| ["source", "from", "operation_id"].map(|name| row[name].as_str().unwrap()).join(" ");
    let mut lines = Vec::from_iter(audit.json["data"].as_array().unwrap().iter().map(line));
    lines.sort();
    assert_eq!(lines, ["anna dashboard /mqtt/retainer/message/{}", "anna dashboard /publish"]);
    assert!(!audit.text.contains("hunter2"));
}

/// The names in backticks, without arguments.
fn names(markdown: &str) -> impl Iterator<Item = &str> {
    let spans = markdown.lines().flat_map(|line| line.split('`').skip(1).step_by(2));
    let is_word = |name: &&str| name.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '_'));
    spans.filter_map(|span| span.split('(').next()).filter(is_word).filter(|name| !name.is_empty())
}

/// A test of the crate `rules` ensures that the manual names every function and field somewhere.
#[tokio::test]
async fn rule_reference_matches_the_parser() {
    let (_node, api) = single_node().await;
    let (mut functions, mut fields) = (BTreeSet::new(), BTreeSet::new());
    for name in BTreeSet::from_iter(names(include_str!("../../../docs/reference/rules.md"))) {
        let rule = json!({ "sql": format!(r#"SELECT {name}() AS x FROM "t""#) });
        let reply = api.call("POST", "/api/v5/rule_test?details=true", Some(rule)).await;
        if reply.status == 200 || reply.text.contains(&format!("`{name}` takes")) {
            functions.insert(name);
        } else if reply.text.contains("is a field") {
            fields.insert(name);
        }
    }
    assert!(functions.contains("upper") && fields.contains("clientid"));
    let reference = api.get("/api/v5/rule_reference").await.json;
    for (table, known) in [("functions", functions), ("fields", fields)] {
        let groups = reference[table].as_array().unwrap().iter();
        let listed = BTreeSet::from_iter(groups.flat_map(|group| names(group["text"].as_str().unwrap())));
        let wrong = Vec::from_iter(listed.symmetric_difference(&known));
        assert!(wrong.is_empty(), "the table of {table} in docs/reference/rules.md and the parser differ in {wrong:?}");
    }
}
