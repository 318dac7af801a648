//! Decoded metrics in brokerctl, the HTTP API and rules.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tests::api::Api;
use tests::cluster::Cluster;
use tests::packet::length_prefixed;
use tests::wait::eventually;

use super::*;

const WATCH: &str = "/api/v5/topic_samples?watch=7&topic=spBv1.0/%23";
const RULE: &str = r#"[rules.names]
    sql = 'SELECT spb_decode(payload) AS decoded FROM "spBv1.0/+/NDATA/+"'
    actions = [{ function = "republish", args = { topic = "out", payload = "${decoded}" } }]"#;

/// Two nodes, the API of the first, and an edge node on the second.
async fn cluster(is_aware: bool) -> (Cluster, Api, Raw) {
    let keys = file("key:secret:operator\n");
    let cluster = Cluster::start_with(2, |options| {
        let options = options.set("http.listen", "127.0.0.1:0").set("sparkplug.aware", &is_aware.to_string());
        options.set("http.api_key_file", keys.path().to_str().unwrap())
    })
    .await;
    let api =
        Api::new(cluster.nodes[0].http()).header("authorization", &format!("Basic {}", STANDARD.encode("key:secret")));
    let edge = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("edge")).await;
    (cluster, api, edge)
}

fn named(name: &str) -> Value {
    json!({"metrics": [{"name": name, "alias": 1, "type": "Int8", "value": -5}]})
}

#[tokio::test]
async fn sample_has_the_names_of_the_birth_before_it() {
    let (_cluster, api, mut edge) = cluster(false).await;
    let large = |name| [encode(json!({"name": "a filler"})).repeat(300), birth(name)].concat();
    api.get(WATCH).await;
    for (topic, payload) in [(BIRTH, large("old")), (DATA, data()), (BIRTH, large("new")), ("spBv1.0/STATE/h", vec![])]
    {
        edge.publish(topic, &payload, 1).await;
    }
    let rows = api.get(WATCH).await.json["data"].take();
    assert!(!rows[0].to_string().contains("sparkplug"), "{}", rows[0]);
    assert_eq!(STANDARD.decode(rows[1]["payload"].as_str().unwrap()).unwrap().len(), 2048);
    assert_eq!(rows[1]["sparkplug"]["metrics"][300]["name"], "new");
    assert_eq!(rows[2]["sparkplug"], named("old"));
    edge.publish(BIRTH, &large("newer").repeat(10), 1).await;
    assert_eq!(api.get(WATCH).await.json["data"][0]["sparkplug"]["truncated"], true);
}

#[tokio::test]
async fn certificate_gives_names_on_every_node() {
    let (cluster, api, mut edge) = cluster(true).await;
    let ctl = cluster.nodes[0].ctl();
    edge.publish(BIRTH, &birth("a\x1b[2J\u{202e}"), 0).await;
    edge.publish_retained(DATA, &data(), 1).await;
    let expected = named("a\x1b[2J\u{202e}");
    assert_eq!(ctl.run(&["retainer", "show", DATA]).await.ok()["sparkplug"], expected);
    assert_eq!(
        api.get("/api/v5/mqtt/retainer/tree?prefix=spBv1.0/g/NDATA/").await.json["data"][0]["sparkplug"],
        expected
    );
    let path = format!("/api/v5/mqtt/retainer/message/{}", DATA.replace('/', "%2F"));
    assert_eq!(api.get(&path).await.json["sparkplug"], expected);
    let mut host = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("host")).await;
    let watch = ["topics", "watch", "--for", "1s"];
    let (table, json) = tokio::select! {
        outputs = async { tokio::join!(ctl.table(&watch), ctl.run(&watch)) } => outputs,
        never = async { loop { host.publish("spBv1.0/g/NCMD/n", &data(), 1).await } } => never,
    };
    assert_eq!(json.ok()["topics"][0]["sparkplug"], expected);
    for text in [table.stdout, ctl.table(&["retainer", "show", DATA]).await.stdout] {
        assert!(text.contains("[2J") && text.ends_with("-5\n") && !text.contains(['\x1b', '\u{202e}']), "{text}");
    }
    edge.publish(BIRTH, &birth("later"), 1).await;
    eventually(Duration::from_secs(20), "the retained message loses its names", async || {
        let metrics = api.get(&path).await.json["sparkplug"]["metrics"].take();
        if metrics == json!([{"alias": 1, "value": 251}]) { Ok(()) } else { Err(metrics.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn rule_never_gets_an_outdated_name() {
    let (plant, edge) = (Plant::start(single(), AWARE).await, Connect::v5("edge").persistent());
    let (mut first, mut reader) = (Raw::connect(plant.node.mqtt(), &edge).await, plant.client("reader").await);
    reader.subscribe("out", 0).await;
    let mut name = async |edge: &mut Raw| {
        edge.publish(DATA, &data(), 1).await;
        serde_json::from_str::<Value>(reader.receive().await.text()).unwrap()["metrics"][0]["name"].take()
    };
    first.publish(BIRTH, &birth("before the rule"), 1).await;
    plant.reload(&[AWARE, RULE].concat()).await;
    assert_eq!(name(&mut first).await, "before the rule");
    first.publish(BIRTH, &birth("reborn"), 1).await;
    assert_eq!(name(&mut first).await, "reborn");
    plant.reload("").await;
    first.publish(BIRTH, &birth("unnoticed"), 1).await;
    plant.reload(&[AWARE, RULE].concat()).await;
    assert_eq!(name(&mut first).await, Value::Null);
    plant.reload(RULE).await;
    for (payload, expected) in [(birth("a"), json!("a")), (b"damaged".to_vec(), Value::Null), (birth("b"), json!("b"))]
    {
        first.publish(BIRTH, &payload, 1).await;
        assert_eq!(name(&mut first).await, expected);
    }
    assert_eq!(name(&mut Raw::connect(plant.node.mqtt(), &edge).await).await, Value::Null);
}

#[tokio::test]
async fn bad_payload_fails_only_its_decoding() {
    let plant = Plant::start(single(), RULE).await;
    let (mut edge, mut host, ctl) = (plant.client("edge").await, plant.client("host").await, plant.node.ctl());
    host.subscribe("#", 0).await;
    let field = |key: &[u8], inner: Vec<u8>| [key, &length_prefixed(&inner)].concat();
    let deep = (0..5000).fold(Vec::new(), |inner, _| field(b"\x12", field(b"\x92\x01", inner)));
    for (payload, why) in [(deep, "more than 32 levels"), (data()[..3].to_vec(), "ends in the middle")] {
        edge.publish_retained(DATA, &payload, 1).await;
        assert_eq!(host.receive().await.payload, payload);
        assert!(ctl.run(&["retainer", "show", DATA]).await.ok()["sparkplug_error"].as_str().unwrap().contains(why));
        assert!(ctl.run(&["rules", "show", "names"]).await.stdout.contains(why));
    }
    edge.publish(DATA, &data(), 1).await;
    assert_eq!([host.receive().await.topic, host.receive().await.topic], [DATA, "out"]);
}

#[tokio::test]
async fn certificate_gives_names_after_a_restart_but_not_after_a_restore() {
    let options = single().set("persistence.backend", "disk").set("sparkplug.aware", "true");
    let name = async |node: &Node| {
        Raw::connect(node.mqtt(), &Connect::v5("edge")).await.publish_retained(DATA, &data(), 1).await;
        node.ctl().run(&["retainer", "show", DATA]).await.ok()["sparkplug"]["metrics"][0]["name"].take()
    };
    let mut old = Node::start(options.clone()).await;
    Raw::connect(old.mqtt(), &Connect::v5("edge")).await.publish(BIRTH, &birth("level"), 1).await;
    old.terminate().await;
    old.restart().await;
    assert_eq!(name(&old).await, "level");
    let directory = tempfile::tempdir().unwrap();
    let [archive, data] = ["archive", "data"].map(|name| directory.path().join(name).to_str().unwrap().to_owned());
    old.ctl().run(&["data", "export", &archive]).await.ok();
    let mut restore = tokio::process::Command::new(tests::binaries::brokerd());
    restore.args(["--config", "/dev/null", "--restore", &archive, "--set", "persistence.backend=disk", "--set"]);
    assert!(restore.arg(format!("node.data_dir={data}")).status().await.unwrap().success());
    assert_eq!(name(&Node::start(options.set("node.data_dir", &data)).await).await, Value::Null);
}
