//! What operators see of tenants: `brokerctl tenants`, hints of other commands, `doctor` and the metrics.

use std::collections::BTreeMap;

use serde_json::json;
use tests::cluster::{Cluster, wait_for_states};
use tests::ctl::CtlOutput;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

async fn table(node: &Node, line: &str) -> CtlOutput {
    node.ctl().table(&line.split(' ').collect::<Vec<_>>()).await
}

fn with_listener(options: NodeOptions, tenant: &str) -> NodeOptions {
    let key = |key: &str| format!("listeners.tcp.{tenant}.{key}");
    options.set(&key("bind"), "127.0.0.1:0").set(&key("tenant"), tenant).set(&key("mountpoint"), "${tenant}/")
}

fn with_acme(options: NodeOptions) -> NodeOptions {
    with_listener(options, "acme").set("auth.identities", "true").set("tenants.separate_client_ids", "true")
}

/// Creates the group `dev`, which may use `own/CLIENTID`, and its member `ann`. Returns her secret.
async fn add_ann(node: &Node, tenant: &str) -> String {
    let rules = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&rules, "allow all all own/%c\n").unwrap();
    node.ctl().run(&["groups", "set", "dev", rules.path().to_str().unwrap(), "--tenant", tenant]).await.ok();
    let added = node.ctl().run(&["users", "add", "ann", "--group", "dev", "--tenant", tenant]).await.ok();
    added["secret"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn clients_and_metrics_show_tenants() {
    let cluster = Cluster::start_with(2, |options| with_listener(with_listener(options, "acme"), "zeta")).await;
    let [first, second] = &cluster.nodes[..] else { unreachable!() };
    let _plain = Raw::connect(first.mqtt(), &Connect::v5("a")).await;
    let _of_zeta = Raw::connect(second.listener("tcp:zeta"), &Connect::v5("b")).await;
    let mut of_acme = Raw::connect(second.listener("tcp:acme"), &Connect::v5("c")).await;
    let list = async |options: &[&str]| {
        first.ctl().run(&[&["clients", "list", "--columns", "clientid,tenant"], options].concat()).await.ok()
    };
    let row = |id, tenant: Option<&str>| json!({"clientid": id, "tenant": tenant});
    assert_eq!(list(&[]).await, json!([row("a", None), row("@acme:c", Some("acme")), row("@zeta:b", Some("zeta"))]));
    assert_eq!(list(&["--filter", "tenant=acme"]).await, json!([row("@acme:c", Some("acme"))]));
    assert_eq!(list(&["--sort", "-tenant", "--limit", "1"]).await, json!([row("@zeta:b", Some("zeta"))]));
    assert_eq!(first.ctl().run(&["clients", "show", "@acme:c"]).await.ok()["tenant"], "acme");

    of_acme.publish("t", b"x", 1).await;
    assert_eq!(tests::cluster::metric(second, "tenant.messages_received").await, 1);
}

#[tokio::test]
async fn list_and_show_add_up_the_nodes() {
    let options = |options| {
        let options = with_listener(with_acme(options), "idle").set("tenants.limits.planned.messages_rate", "50");
        options.set("tenants.limits.acme.max_connections", "10").set("tenants.limits.acme.max_stored_bytes", "1GiB")
    };
    let cluster = Cluster::start_with(2, options).await;
    let (node, secret) = (&cluster.nodes[0], add_ann(&cluster.nodes[0], "acme").await);
    node.ctl().run(&["users", "add", "bob", "--tenant", "users-only"]).await.ok();
    let mut clients = Vec::new();
    for node in &cluster.nodes {
        let (id, topic) = (node.name(), format!("own/{}", node.name()));
        let mut client = Raw::connect(node.listener("tcp:acme"), &Connect::v5(id).login("ann", &secret)).await;
        client.publish_retained(&topic, &[0; 10_000], 1).await;
        client.subscribe(&topic, 1).await; // never acknowledges the retained message, which stays in its session
        clients.push(client);
    }

    let acme = tests::wait::eventually(tests::wait::MAX_WAIT, "both messages are retained", async || {
        let acme = node.ctl().run(&["tenants", "show", "acme"]).await.ok();
        let is_whole = |key: &str| acme[key].as_u64().unwrap() > 20_000;
        if is_whole("retained_bytes") && is_whole("queued_bytes") { Ok(acme) } else { Err(acme.to_string()) }
    })
    .await;
    let number = |key: &str| acme[key].as_u64().unwrap();
    let keys = ["users", "groups", "connections", "sessions", "messages_received", "max_connections"];
    assert_eq!(keys.map(number), [1, 1, 2, 2, 2, 10], "{acme}");
    assert!(number("retained_bytes") < 30_000, "retained messages count once: {acme}");
    assert_eq!(number("stored_bytes"), number("retained_bytes") + number("queued_bytes"));
    let of_nodes = acme["nodes"].as_array().unwrap().iter().map(|it| json!([it["node"], it["connections"]]));
    assert_eq!(of_nodes.collect::<Vec<_>>(), [json!(["n1", 1]), json!(["n2", 1])]);
    assert_eq!(acme["listeners"], json!(["tcp:acme"]));
    assert_eq!(node.ctl().run(&["tenants", "show", "acme", "--node", "n2"]).await.ok()["connections"], 1);

    let list = table(node, "tenants").await.stdout;
    let names: Vec<&str> = list.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(names, ["NAME", "acme", "idle", "planned", "users-only"], "{list}");
    assert!(list.contains(" 2/10 ") && list.contains("KiB/1GiB ") && list.contains(" 0/50 "), "{list}");
    let shown = table(node, "tenants show acme").await.stdout;
    assert!(shown.contains(": 2 of 10\n") && shown.contains("\nn2 "), "{shown}");
    assert!(list.lines().chain(shown.lines()).all(|line| line.len() <= 80), "{list}{shown}");
    let first = node.ctl().table(&["tenants", "list", "--limit", "1", "-o", "csv"]).await;
    assert!(first.stdout.starts_with("name,listeners,users,") && first.stdout.lines().count() == 2, "{first:?}");
    assert!(first.stderr.contains("there are more"), "{first:?}");

    let typo = table(node, "tenants show acne").await;
    assert_eq!((typo.code, &*typo.stderr), (4, "brokerctl: there is no tenant `acne`: did you mean `acme`?\n"));
    node.ctl().run(&["users", "delete", "bob", "--tenant", "users-only"]).await.ok();
    assert_eq!(table(node, "tenants show users-only").await.code, 4);
    assert_eq!(table(node, "users list --tenant planned").await.code, 0);

    cluster.nodes[1].pause();
    let partial = node.ctl().run(&["tenants", "list", "--timeout", "2s"]).await;
    assert!(partial.json[0]["connections"] == 1 && partial.stderr.contains("`n2`"), "{partial:?}");
}

/// A node counts again only after a change, and this delivery is the only one.
#[tokio::test]
async fn delivered_retained_message_counts_as_queued() {
    let node = Node::start(with_listener(NodeOptions::single("n1"), "acme")).await;
    let queued = async || node.ctl().run(&["tenants", "show", "acme"]).await.ok()["queued_bytes"].as_u64().unwrap();
    let mut client = Raw::connect(node.listener("tcp:acme"), &Connect::v5("c")).await;
    client.publish_retained("t", &[0; 10_000], 1).await;
    assert_eq!(queued().await, 0);
    client.subscribe("t", 1).await;
    client.expect_publish().await;
    tests::wait::eventually(tests::wait::MAX_WAIT, "the unacknowledged message counts", async || {
        let bytes = queued().await;
        if bytes > 10_000 { Ok(()) } else { Err(bytes.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn other_commands_point_to_tenants() {
    let node = Node::start(with_acme(NodeOptions::single("n1"))).await;
    assert!(!table(&node, "users list").await.stderr.contains("tenant"));
    let login = Connect::v5("gw-1").login("ann", &add_ann(&node, "acme").await);
    let _client = Raw::connect(node.listener("tcp:acme"), &login).await;
    for list in ["users list", "groups list"] {
        assert!(table(&node, list).await.stderr.contains("`--tenant acme`"), "{list}");
        assert_eq!(table(&node, &format!("{list} --tenant acme")).await.stderr, "");
    }
    for command in
        ["clients show", "clients disconnect", "clients kick", "sessions show", "sessions delete", "subscriptions show"]
    {
        let missing = table(&node, &format!("{command} gw-1")).await;
        assert!(missing.code == 4 && missing.stderr.contains("`@TENANT:gw-1`"), "{missing:?}");
    }
    assert!(table(&node, "clients list --filter clientid=@acme:*").await.stdout.contains("@acme:gw-1"));

    // Only the session has the mountpoint, which a rule can then name.
    let rules = tempfile::NamedTempFile::new().unwrap();
    let node = Node::start(with_acme(NodeOptions::single("n1")).set("authz.include_mountpoint", "true")).await;
    let login = Connect::v5("gw-1").login("ann", &add_ann(&node, "acme").await);
    std::fs::write(&rules, "allow all all acme/own/%c\n").unwrap();
    node.ctl().run(&["groups", "set", "dev", rules.path().to_str().unwrap(), "--tenant", "acme"]).await.ok();
    let _client = Raw::connect(node.listener("tcp:acme"), &login).await;
    let explained = table(&node, "authz explain ann publish own/gw-1 --client-id gw-1 --tenant acme").await;
    assert!(explained.stdout.starts_with("allowed"), "{explained:?}");
}

/// The findings about tenants, by check.
async fn findings(node: &Node) -> BTreeMap<String, String> {
    let all = node.ctl().run(&["doctor"]).await.ok();
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    let all = all.as_array().unwrap().iter().map(|it| (text(&it["check"]), text(&it["what"])));
    all.filter(|(check, _)| check.starts_with("tenant")).collect()
}

#[tokio::test]
async fn doctor_compares_the_limits_of_nodes() {
    let options = |options| with_listener(with_acme(options), "beta");
    let first = Node::start(options(NodeOptions::clustered("n1", &[]))).await;
    let _same = Node::start(options(NodeOptions::clustered("n2", &[first.cluster()]))).await;
    wait_for_states(&first, &[("n1", "up"), ("n2", "up")]).await;
    assert_eq!(findings(&first).await, BTreeMap::new());
    let other = options(NodeOptions::clustered("n3", &[first.cluster()])).set("tenants.max_connections", "5");
    let _other = Node::start(other).await;
    wait_for_states(&first, &[("n1", "up"), ("n2", "up"), ("n3", "up")]).await;
    assert_eq!(findings(&first).await["tenant_settings"], "nodes differ in tenants.max_connections");
}

#[tokio::test]
async fn metrics_label_only_the_first_tenants() {
    let options = NodeOptions::single("n1").set("health.listen", "127.0.0.1:0");
    let scrape = async |node: &Node| tests::http::get(node.health(), "/metrics").await.unwrap().1;
    assert!(!scrape(&Node::start(options.clone()).await).await.contains("tenant"));

    let options = options
        .set("client_attrs", "[{ name = 'org', from = 'clientid', regex = '^([^-]+)-' }]")
        .set("listeners.tcp.default.tenant", "${client_attrs.org}")
        .set("listeners.tcp.default.mountpoint", "${tenant}/");
    let node = options.set("tenants.max_metric_labels", "2").set("tenants.limits.big.max_connections", "1");
    let node = Node::start(node).await;
    let mut clients = Vec::new();
    for id in ["first-1", "second-1", "third-1", "third-2", "big-1"] {
        let mut client = Raw::connect(node.mqtt(), &Connect::v5(id)).await;
        client.publish("t", b"x", 0).await;
        client.ping().await;
        clients.push(client);
    }
    assert_eq!(Raw::try_connect(node.mqtt(), &Connect::v5("big-2")).await.1.code, 0x97);
    let page = scrape(&node).await;
    let series = |name: &str| {
        let prefix = format!("brokerd_tenant_{name}{{tenant=");
        page.lines().filter_map(|line| line.strip_prefix(&prefix)).collect::<Vec<_>>().join(", ")
    };
    for name in ["connections", "sessions", "messages_received_total"] {
        assert_eq!(series(name), r#""big"} 1, "first"} 1, "(other)"} 3"#, "{name}");
    }
    assert_eq!(series("connections_refused_total"), r#""big"} 1, "first"} 0, "(other)"} 0"#);
    assert_eq!(series("max_connections"), r#""big"} 1"#);
    assert!(page.contains("\nbrokerd_tenant_overflows_total 0\n"), "{page}");
}
