//! The dashboard's forms for tenants, bridges, histories, users and rules.

use tests::cluster::{Cluster, wait_for_states};
use tests::node::{Node, NodeOptions};
use tests::users::AuthFiles;
use tests::webhook::Recorder;

use super::Logins;

fn with_dashboard(options: NodeOptions) -> NodeOptions {
    options.set("http.listen", "127.0.0.1:0").set("listeners.tcp.default.allow_anonymous", "true")
}

/// The login link is a writer.
fn with_forms(options: NodeOptions) -> NodeOptions {
    with_dashboard(options).set("stored.writers", "brokerctl")
}

async fn browse(node: &Node, script: &str, further: &[&str]) {
    let link = node.ctl().run(&["dashboard"]).await.ok()["url"].as_str().unwrap().to_owned();
    let mqtt = node.mqtt().to_string();
    tests::npm::run_browser(script, &[&[link.as_str(), mqtt.as_str()], further].concat()).await;
}

#[tokio::test]
async fn bridge_is_tested_edited_and_deleted_in_browser() {
    let webhook = Recorder::start(|_| 200).await;
    let closed = tests::ports::free().to_string();
    let options = with_forms(NodeOptions::single("n1"))
        .set("bridges.fixed.address", &format!("http://{closed}"))
        .set("stored.destinations.crm.address", &format!("http://{closed}"));
    let node = Node::start(options).await;
    browse(&node, "bridge_form.mjs", &[&webhook.address().to_string(), &closed]).await;
}

#[tokio::test]
async fn topic_is_recorded_with_one_click_in_browser() {
    let node = Node::start(with_forms(NodeOptions::single("n1"))).await;
    browse(&node, "history_form.mjs", &[]).await;
}

#[tokio::test]
async fn tenant_is_added_edited_and_deleted_in_browser() {
    let options = with_forms(NodeOptions::single("n1")).set("auth.identities", "true");
    let node = Node::start(options.set("tenants.limits.fixed.max_connections", "5")).await;
    browse(&node, "tenant_form.mjs", &[]).await;
}

#[tokio::test]
async fn tenant_deletion_waits_for_absent_node_in_browser() {
    let mut cluster = Cluster::start_with(2, with_forms).await;
    cluster.nodes[1].kill9();
    wait_for_states(&cluster.nodes[0], &[("n1", "up"), ("n2", "down")]).await;
    browse(&cluster.nodes[0], "tenant_waiting.mjs", &[]).await;
}

#[tokio::test]
async fn access_rules_are_edited_without_being_a_writer_in_browser() {
    let options = with_dashboard(NodeOptions::single("n1")).set("auth.identities", "true");
    browse(&Node::start(options.set("authz.no_match", "allow")).await, "access_rule_form.mjs", &[]).await;
}

#[tokio::test]
async fn saving_without_a_change_changes_nothing_in_browser() {
    let node = Node::start(with_forms(NodeOptions::single("n1")).set("auth.identities", "true")).await;
    let lines = [
        "allow ip 127.0.0.0/8 subscribe-within local/#",
        "allow all subscribe-within commands/# status/%c",
        "allow all subscribe-exactly news/+",
        "deny all subscribe-wildcards #",
        "allow all subscribe-shared jobs/#",
        "allow all receive \"a b/#\"",
        "deny client \"pump 7\" publish ${tenant}/%u",
        "deny attribute role=guest all #",
    ];
    let files = AuthFiles::new(&[], &lines.join("\n"));
    node.ctl().run(&["groups", "set", "imported", files.rules().to_str().unwrap()]).await.ok();
    browse(&node, "unchanged_forms.mjs", &[&tests::ports::free().to_string()]).await;
}

#[tokio::test]
async fn stale_page_undoes_nothing_in_browser() {
    let logins = Logins::new();
    let options = |options| logins.enable_http(with_forms(options)).set("auth.identities", "true");
    let cluster = Cluster::start_with(3, options).await;
    browse(&cluster.nodes[1], "stale_pages.mjs", &[&cluster.nodes[2].http().to_string()]).await;
}

#[tokio::test]
async fn groups_are_ordered_and_secrets_replaced_on_page_two_in_browser() {
    let node = Node::start(with_dashboard(NodeOptions::single("n1")).set("auth.identities", "true")).await;
    browse(&node, "user_forms.mjs", &[]).await;
    let decision = node.ctl().run(&["authz", "explain", "pump-55", "publish", "plant/pump"]).await.ok();
    assert_eq!(decision["allowed"], false, "{decision}");
}

#[tokio::test]
async fn client_page_shows_events_and_purges_queue_in_browser() {
    // With a store, the page names the topic of the newer message instead of the dropped one.
    let options = with_dashboard(NodeOptions::single("n1")).set("persistence.backend", "memory");
    let node = Node::start(options.set("persistence.queue_depth", "25")).await;
    browse(&node, "client_page.mjs", &[]).await;
}
