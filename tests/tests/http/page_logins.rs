//! What an open dashboard does when its login ends.

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

use super::Logins;

#[tokio::test]
async fn watch_ends_with_its_login_in_browser() {
    let logins = Logins::new();
    let cluster = Cluster::start_with(2, |options| {
        let options = logins.enable_http(options).set("auth.identities", "true");
        options.set("listeners.tcp.default.allow_anonymous", "true").set("authz.no_match", "allow")
    })
    .await;
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    let addresses = [first.http(), second.http(), second.mqtt()].map(|address| address.to_string());
    tests::npm::run_browser("withdrawn_login.mjs", &addresses.each_ref().map(String::as_str)).await;
}

#[tokio::test]
async fn logout_is_completed_and_leaves_nothing_in_browser() {
    let logins = Logins::new();
    let options = logins.enable_http(NodeOptions::single("north-node"));
    let node = Node::start(options.set("http.roles", "['anna:administrator', 'bob:publisher']")).await;
    let _device = Raw::connect(node.mqtt(), &Connect::v5("pump-7")).await;
    tests::npm::run_browser("logout.mjs", &[&node.http().to_string()]).await;
}
