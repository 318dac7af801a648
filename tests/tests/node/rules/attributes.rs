//! The tenant, mountpoint and attributes of a client in rules.

use serde_json::{Value, json};
use tests::packet::Will;
use tests::webhook::Recorder;

use super::*;

/// The attribute `site` is the part of a client id before its dot.
const SITE: &str = "[[client_attrs]]\nname = 'site'\nfrom = 'clientid'\nregex = '^([a-z]+)\\.'\n";
const TENANT: &str = "[listeners.tcp.default]\ntenant = 'acme'\nmountpoint = 'of/${tenant}/'\n";
const EVENT_RULE: &str = r#"[rules.events]
    sql = '''SELECT event, tenant, mountpoint, client_attrs.site AS site FROM "$events/#" WHERE clientid = '@acme:oslo.pump' '''
    actions = [{ function = "republish", args = { topic = "of/acme/seen", payload = "${event} ${tenant} ${mountpoint} ${site}" } }]
    "#;

#[tokio::test]
async fn messages_wills_and_delayed_messages_have_their_scope() {
    let rule = republish_rule("copy", "of/+/in", "${mountpoint}out/${tenant}/${client_attrs.site}");
    let broker = ConfiguredNode::start_with(&[TENANT, SITE, &rule].concat()).await;
    let mut subscriber = broker.subscriber("out/#").await;
    let mut device = Raw::connect(broker.node.mqtt(), &Connect::v5("oslo.pump").will(Will::new("in", "will"))).await;
    for (topic, payload) in [("in", "now"), ("$delayed/0/in", "later")] {
        device.publish(topic, payload.as_bytes(), 1).await;
        assert_eq!(next_message(&mut subscriber).await, format!("out/acme/oslo {payload}"));
    }
    device.abort();
    assert_eq!(next_message(&mut subscriber).await, "out/acme/oslo will");
}

#[tokio::test]
async fn star_has_no_tenant_for_a_client_without_one() {
    let rule = republish_rule("copy", "in", "out").replace("topic =", "payload = '${.}', topic =");
    let broker = ConfiguredNode::start_with(&[SITE, &rule].concat()).await;
    let mut subscriber = broker.subscriber("out").await;
    for (id, attributes) in [("pump", json!({})), ("oslo.pump", json!({"site": "oslo"}))] {
        broker.client(id).await.publish("in", b"x", 1).await;
        let row: Value = serde_json::from_slice(&subscriber.receive().await.payload).unwrap();
        assert_eq!((&row["client_attrs"], row.get("tenant"), row.get("mountpoint")), (&attributes, None, None));
    }
}

#[tokio::test]
async fn client_events_have_their_scope() {
    for presence in ["", "[mqtt]\npresence = true\n"] {
        let broker = ConfiguredNode::start_with(&[presence, TENANT, SITE, EVENT_RULE].concat()).await;
        let mut subscriber = broker.subscriber("seen").await;
        let mut device = broker.client("oslo.pump").await;
        device.subscribe("x", 1).await;
        device.unsubscribe("x").await;
        device.disconnect().await;
        for event in ["client.connected", "session.subscribed", "session.unsubscribed", "client.disconnected"] {
            assert_eq!(subscriber.receive().await.text(), format!("{event} acme of/acme/ oslo"), "{presence}");
        }
    }
}

#[tokio::test]
async fn presence_publishes_no_attributes() {
    let mut hook = Recorder::start(|_| 200).await;
    let bridge = format!("[bridges.all]\naddress = 'http://{}/'\ntopic = ['$presence/oslo.pump']\n", hook.address());
    let rule = r#"[rules.events]
        sql = '''SELECT client_attrs FROM "$events/client/connected" WHERE clientid = 'oslo.pump' '''
        actions = [{ function = "republish", args = { topic = "seen" } }]"#;
    let broker = ConfiguredNode::start_with(&["[mqtt]\npresence = true\n", SITE, &bridge, rule].concat()).await;
    let mut subscriber = broker.subscriber("$presence/oslo.pump").await;
    subscriber.subscribe("seen", 1).await;
    let _device = broker.client("oslo.pump").await;
    let event = subscriber.receive().await;
    assert!(event.text().contains("connected") && !event.text().contains("site"), "{event:?}");
    assert_eq!(event.properties.0.len(), 1, "only the Payload Format Indicator: {event:?}");
    assert_eq!(subscriber.receive().await.text(), r#"{"client_attrs":{"site":"oslo"}}"#);
    let request = next_body(&mut hook).await;
    assert!(request.contains("connected") && !request.contains("site"), "{request}");
}

#[tokio::test]
async fn rules_test_takes_a_scope_and_message_events() {
    let broker = ConfiguredNode::start("").await;
    let file = broker.directory.path().join("lost.sql");
    let sql = "SELECT event, reason, tenant, mountpoint, client_attrs FROM \"$events/message/delivery_dropped\"";
    std::fs::write(&file, sql).unwrap();
    let (ctl, test) = (broker.node.ctl(), ["rules", "test", file.to_str().unwrap(), "--event"]);
    let scope = ["delivery_dropped", "--attr", "site=a=b", "--attr", "x=", "--tenant", "acme", "--mountpoint", "m/"];
    let wanted = json!([{
        "event": "delivery.dropped", "reason": "queue_full", "tenant": "acme", "mountpoint": "m/",
        "client_attrs": {"site": "a=b", "x": ""},
    }]);
    assert_eq!(ctl.run(&[&test[..], &scope].concat()).await.ok()[0]["rows"], wanted);
    assert_eq!(ctl.run(&[&test[..], &["message.acked"]].concat()).await.ok()[0]["rows"], json!([]));
    for (wrong, remedy) in [(&["x"][..], "delivery.dropped"), (&["message.acked", "--attr", "site"], "NAME=VALUE")] {
        let refused = ctl.run(&[&test[..], wrong].concat()).await;
        assert!(refused.code == 2 && refused.stderr.contains(remedy), "{refused:?}");
    }
}
