//! A deleted tenant leaves nothing for a new one of its name.

use serde_json::json;
use tests::cluster::Cluster;
use tests::http_service::Service;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::tokens::Tokens;
use tests::wait::{MAX_WAIT, eventually};
use tests::webhook::Recorder;

use super::{connect, leave, with_tenants};

async fn ctl(node: &Node, line: &str) -> String {
    node.ctl().run(&line.split(' ').collect::<Vec<_>>()).await.ok().to_string()
}

async fn code(node: &Node, connect: &Connect) -> u8 {
    Raw::try_connect(node.mqtt(), connect).await.1.code
}

async fn delete_acme(node: &Node) {
    ctl(node, "tenants add acme").await;
    ctl(node, "tenants delete acme --yes").await;
}

#[tokio::test]
async fn connection_logs_of_all_nodes_forget_the_tenant() {
    for (are_ids_separate, ids) in [("true", ["@acme:acme-1", "@bolt:bolt-1"]), ("false", ["acme-1", "bolt-1"])] {
        let options = |node| with_tenants(node).set("tenants.separate_client_ids", are_ids_separate);
        let cluster = Cluster::start_with(2, options).await;
        let is_logged =
            async |id| cluster.nodes[0].ctl().run(&["clients", "show", id]).await.stdout.contains("127.0.0.1:");
        for id in ["acme-1", "bolt-1"] {
            leave(connect(&cluster.nodes[1], id).await).await;
        }
        assert!(is_logged(ids[0]).await);
        delete_acme(&cluster.nodes[0]).await;
        assert_eq!([is_logged(ids[0]).await, is_logged(ids[1]).await], [false, true], "{ids:?}");
    }
}

#[tokio::test]
async fn traces_and_dead_letters_forget_the_tenant() {
    let hook = Recorder::start(|request| if request.text().contains("invalid") { 400 } else { 200 }).await;
    let options = with_tenants(NodeOptions::single("n1")).set("bridges.out.topic", "['+/orders']");
    let node = Node::start(options.set("bridges.out.address", &format!("http://{}/", hook.address()))).await;
    ctl(&node, "trace start client @acme:acme-1 --name own").await;
    ctl(&node, "trace start topic # --payload --name all").await;
    for tenant in ["acme", "bolt"] {
        connect(&node, &format!("{tenant}-1")).await.publish("orders", b"invalid", 1).await;
    }
    // A refused message becomes a dead letter once a later one passes.
    connect(&node, "cora-1").await.publish("orders", b"fine", 1).await;
    eventually(MAX_WAIT, "both messages are dead letters", async || {
        let letters = ctl(&node, "bridges rejected out").await;
        if letters.contains("acme/") && letters.contains("bolt/") { Ok(()) } else { Err(letters) }
    })
    .await;
    assert!(node.ctl().run(&["trace", "show", "all"]).await.stdout.contains("acme"));
    delete_acme(&node).await;
    for command in [&["bridges", "rejected", "out"], &["trace", "show", "all"]] {
        let shown = node.ctl().run(command).await.stdout;
        assert!(shown.contains("bolt/orders") && !shown.contains("acme"), "{shown}");
    }
    assert!(!ctl(&node, "trace list").await.contains("acme"));
}

#[tokio::test]
async fn bans_and_tokens_of_the_former_tenant_end() {
    let tokens = Tokens::default();
    let options = tokens.configure(with_tenants(NodeOptions::single("n1"))).set("auth.jwt.tenant", "org");
    let node = Node::start(options.set("auth.identities", "true")).await;
    let login = |id: &str, user: &str, issued: u64| {
        Connect::v5(id).login(user, &tokens.issue_with(user, &json!({ "org": &id[..4], "iat": issued })))
    };
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    for tenant in ["acme", "bolt"] {
        ctl(&node, &format!("users add carl --tenant {tenant}")).await;
    }
    for ban in
        ["user ann --tenant acme", "client acme-1 --tenant acme", "client @acme:acme-2", "user ann --tenant bolt"]
    {
        ctl(&node, &format!("banned add {ban}")).await;
    }
    let earlier = now() - 60;
    assert_eq!(code(&node, &login("acme-3", "bob", earlier)).await, 0);
    delete_acme(&node).await;
    let audit = ctl(&node, "audit list --filter subject=carl").await;
    assert!(audit.contains("tenant acme, user deleted with its tenant"), "{audit}");
    for (connect, wanted) in [
        (login("acme-1", "ann", now()), 0),
        (login("acme-2", "bob", now()), 0),
        (login("acme-3", "bob", earlier), 0x86),
        (login("bolt-1", "bob", earlier), 0),
        (login("bolt-2", "ann", now()), 0x8A),
    ] {
        assert_eq!(code(&node, &connect).await, wanted, "{connect:?}");
    }
}

#[tokio::test]
async fn outage_admits_no_cached_login_of_the_former_tenant() {
    let logins = Service::start(|_| (200, r#"{"result":"allow"}"#.into())).await;
    let options = with_tenants(NodeOptions::single("n1")).set("auth.http.url", &logins.url());
    let node = Node::start(options.set("auth.http.on_down", "cached")).await;
    let [of_acme, of_bolt] = ["acme-1", "bolt-1"].map(|id| Connect::v5(id).login("ann", "x"));
    assert_eq!([code(&node, &of_acme).await, code(&node, &of_bolt).await], [0, 0]);
    delete_acme(&node).await;
    logins.stop().await;
    assert_eq!([code(&node, &of_acme).await, code(&node, &of_bolt).await], [0x88, 0]);
}
