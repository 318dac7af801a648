//! What `docs/rules.md` guarantees on one node.

use tests::cluster::metric;
use tests::packet::{PublishOut, Version, Will};
use tests::wait::{MAX_WAIT, eventually};

use super::*;

#[tokio::test]
async fn wills_and_delayed_messages_run_rules_once() {
    let rules = republish_rule("copy", "in/#", "out/${clientid}") + &republish_rule("later", "loop", "$delayed/0/loop");
    let broker = ConfiguredNode::start(&rules).await;
    let mut subscriber = broker.subscriber("out/#").await;
    let mut device = Raw::connect(broker.node.mqtt(), &Connect::v5("device").will(Will::new("in/will", "gone"))).await;
    device.publish("$delayed/0/in/x", b"late", 1).await;
    assert_eq!(next_message(&mut subscriber).await, "out/device late");
    device.abort();
    assert_eq!(next_message(&mut subscriber).await, "out/device gone");
    subscriber.subscribe("loop", 1).await;
    broker.client("other").await.publish("loop", b"x", 1).await;
    assert_eq!([next_message(&mut subscriber).await, next_message(&mut subscriber).await], ["loop x"; 2]);
    assert_eq!(metric(&broker.node, "messages.delayed").await, 2);
}

#[tokio::test]
async fn refused_output_refuses_the_original() {
    let queue = "[[queue]]\nclientid = 'ingest'\nqueue_bytes = '64KiB'\nwhen_full = 'refuse'\n";
    let broker =
        ConfiguredNode::start(&(republish_rule("copy", "in", "out").replace("topic =", "qos = 1, topic =") + queue))
            .await;
    let mut ingest = Raw::connect(broker.node.mqtt(), &Connect::v5("ingest").persistent()).await;
    ingest.subscribe("out", 1).await;
    ingest.disconnect().await;
    let mut device = broker.client("device").await;
    eventually(MAX_WAIT, "the queue is full", async || match device.try_publish("in", &[b'x'; 40_000]).await {
        0x97 => Ok(()),
        code => Err(format!("{code:#x}")),
    })
    .await;
    let mut subscriber = broker.subscriber("in").await;
    assert_eq!(device.try_publish("in", b"refused").await, 0x97);
    device.publish("in", b"without an output", 0).await;
    assert_eq!(next_message(&mut subscriber).await, "in without an output");
    assert_eq!(metric(&broker.node, "rules.outputs.dropped").await, 3);
}

#[tokio::test]
async fn failing_rule_is_counted_and_affects_nothing_else() {
    let failing = "[rules.a]\nsql = 'SELECT payload.x FROM \"in\"'\nactions = ['console']\non_error = 'out/failed'\n";
    let broker = ConfiguredNode::start(&(republish_rule("b", "in", "out/copy") + failing)).await;
    let (mut subscriber, mut device) = (broker.subscriber("#").await, broker.client("device").await);
    device.publish("in", b"secret", 1).await;
    for wanted in ["in secret", "out/failed secret", "out/copy secret"] {
        assert_eq!(next_message(&mut subscriber).await, wanted);
    }
    subscriber.disconnect().await;
    assert_eq!(metric(&broker.node, "rules.failed").await, 1);
    eventually(MAX_WAIT * 3, "one failure raises the alarm", async || {
        let alarms = broker.node.ctl().run(&["alarms"]).await.stdout;
        if alarms.contains("rule_failing") && alarms.contains("not JSON") { Ok(()) } else { Err(alarms) }
    })
    .await;
    assert!(broker.node.log().contains("a rule has failed") && !broker.node.log().contains("secret"));
}

#[tokio::test]
async fn rule_reload_is_atomic() {
    let broker = ConfiguredNode::start(&republish_rule("copy", "in", "out/0")).await;
    let (mut subscriber, mut device) = (broker.subscriber("out/#").await, broker.client("device").await);
    let refused =
        broker.reload(&(republish_rule("copy", "in", "out/never") + "[rules.bad]\nsql = 'SELECT x FROM \"t\"'")).await;
    assert!(refused.code != 0 && format!("{refused:?}").contains("line 1, column 8"), "{refused:?}");
    let reloading = async {
        for version in 1..=3 {
            broker.reload(&republish_rule("copy", "in", &format!("out/{version}"))).await.ok();
        }
    };
    let publishing = async {
        let mut last = "out/0".to_owned();
        for number in (0..).map(|number: u32| number.to_string()) {
            device.publish("in", number.as_bytes(), 1).await;
            let output = subscriber.receive().await;
            assert!(output.text() == number && (last.as_str()..="out/3").contains(&&*output.topic), "{output:?}");
            if std::mem::replace(&mut last, output.topic) == "out/3" {
                break;
            }
        }
    };
    tokio::join!(reloading, publishing);
}

#[tokio::test]
async fn clients_cannot_use_the_topics_of_outputs() {
    let broker = ConfiguredNode::start("").await;
    let mut client = broker.client("device").await;
    for filter in ["$rule/#", "$rule/shop/+", "$share/g/$rule/#", "$queue/$rule/#"] {
        assert_eq!(client.subscribe(filter, 1).await, 0x87, "{filter}");
    }
    for topic in ["$rule/shop/a", "$delayed/1/$rule/$events/a"] {
        assert_eq!(client.try_publish(topic, b"{}").await, 0x87, "{topic}");
    }
    assert_eq!(Raw::try_connect(broker.node.mqtt(), &Connect::v5("$rule/")).await.1.code, 0x87);
}

#[tokio::test]
async fn expensive_rules_defer_later_packets() {
    let expensive =
        "[rules.slow]\nsql = 'SELECT length([1..60000]) AS n FROM \"in\" WHERE n = 0'\nactions = ['console']\n";
    let broker = ConfiguredNode::start(expensive).await;
    let (mut subscriber, mut device) = (broker.subscriber("in").await, broker.client("device").await);
    let packet = |number: u32| PublishOut::new("in", number.to_string().as_bytes(), 0, 0).encode(Version::V5);
    device.send(&(0..20).flat_map(packet).collect::<Vec<_>>()).await;
    for number in 0..20 {
        assert_eq!(next_message(&mut subscriber).await, format!("in {number}"));
    }
    assert!(metric(&broker.node, "rules.deferred").await > 0);
}

#[tokio::test]
async fn events_have_emqx_fields_and_order() {
    let rule = r#"[rules.events]
        sql = '''SELECT event + ' ' + coalesce(reason, topic, keepalive) + ' ' + proto_ver AS line FROM "$events/#" WHERE clientid = 'a' '''
        actions = [{ function = "republish", args = { topic = "seen", payload = "${line}" } }]"#;
    let broker = ConfiguredNode::start(rule).await;
    let mut subscriber = broker.subscriber("seen").await;
    let mut first = Raw::connect(broker.node.mqtt(), &Connect::v5("a").keep_alive(70).persistent()).await;
    first.subscribe("x/#", 1).await;
    first.unsubscribe("x/#").await;
    let _second = Raw::connect(broker.node.mqtt(), &Connect::v5("a").keep_alive(80).persistent()).await;
    Raw::connect(broker.node.mqtt(), &Connect::v311("a").keep_alive(90)).await.disconnect().await;
    for wanted in [
        "client.connected 70 5",
        "session.subscribed x/# 5",
        "session.unsubscribed x/# 5",
        "client.disconnected takenover 5",
        "client.connected 80 5",
        "client.disconnected discarded 5",
        "client.connected 90 4",
        "client.disconnected normal 4",
    ] {
        assert_eq!(subscriber.receive().await.text(), wanted);
    }
    broker.reload("").await.ok();
    assert!(!broker.node.ctl().run(&["sessions", "list"]).await.stdout.contains("$events"));
}

#[tokio::test]
async fn configured_rule_cannot_hide_a_stored_rule() {
    let broker = ConfiguredNode::start("").await;
    broker.node.ctl().run(&["rules", "add", "copy", "--sql", "SELECT * FROM \"in\"", "--timeout", "30s"]).await.ok();
    let refused = broker.reload(&republish_rule("copy", "in", "out")).await;
    assert!(refused.code != 0 && format!("{refused:?}").contains("[rules.copy] would hide it"), "{refused:?}");
}
