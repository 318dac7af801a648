//! Queues without a limit of their own: they are paged, and share the node's quota.

use serde_json::Value;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{MAX_WAIT, eventually};

const QUOTA_EXCEEDED: u8 = 0x97;
const WEEK: u64 = 7 * 24 * 3600;

fn on(backend: &str) -> NodeOptions {
    NodeOptions::single("n1").set("persistence.backend", backend)
}

fn with_small_quota(backend: &str) -> NodeOptions {
    on(backend).set("persistence.queue_quota", "1MiB")
}

/// An MQTT 3 session never expires by itself.
async fn resume(node: &Node, client_id: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v311(client_id).persistent()).await
}

async fn go_offline(node: &Node, client_id: &str, filter: &str) {
    let mut client = resume(node, client_id).await;
    assert_eq!(client.subscribe(filter, 1).await, 1);
    client.disconnect().await;
}

async fn publisher(node: &Node) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5("publisher")).await
}

/// 10 kB that begin with a number, and do not compress.
fn picture(number: u32) -> Vec<u8> {
    let noise = std::iter::successors(Some(number), |it| Some(it.wrapping_mul(1_664_525).wrapping_add(1_013_904_223)));
    noise.take(2500).flat_map(u32::to_be_bytes).collect()
}

async fn next_number(client: &mut Raw) -> u32 {
    u32::from_be_bytes(*client.receive().await.payload.first_chunk().unwrap())
}

/// Returns how many pictures were accepted.
async fn publish_until_refused(publisher: &mut Raw, topic: &str) -> u32 {
    for number in 0..200 {
        if publisher.try_publish(topic, &picture(number)).await == QUOTA_EXCEEDED {
            return number;
        }
    }
    panic!("2 MB fit into a quota of 1 MiB");
}

async fn wait_for_output(node: &Node, command: &[&str], texts: &[&str]) {
    eventually(MAX_WAIT, "the output has all texts", async || {
        let output = node.ctl().table(command).await.stdout;
        if texts.iter().all(|text| output.contains(text)) { Ok(()) } else { Err(output) }
    })
    .await;
}

async fn session(node: &Node, client_id: &str) -> Value {
    node.ctl().run(&["sessions", "show", client_id]).await.ok()
}

#[tokio::test]
async fn backlog_arrives_in_order_after_a_crash() {
    let mut node = Node::start(on("disk")).await;
    go_offline(&node, "collector", "t").await;
    publisher(&node).await.publish_numbers("t", 0..5000).await;
    node.kill9();
    node.restart().await;
    publisher(&node).await.publish_numbers("t", 5000..5100).await;
    wait_for_output(&node, &["status"], &["collector: 5100 messages"]).await;
    let mut collector = resume(&node, "collector").await;
    for number in 0..5100 {
        assert_eq!(collector.receive().await.text(), number.to_string());
    }
}

#[tokio::test]
async fn later_pages_pass_the_current_permissions() {
    let acl = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&acl, "allow all all #").unwrap();
    let node = Node::start(on("disk").set("auth.acl_file", acl.path().to_str().unwrap())).await;
    go_offline(&node, "collector", "t/#").await;
    let mut publisher = publisher(&node).await;
    publisher.publish_numbers("t/open", 0..2000).await;
    publisher.publish_numbers("t/secret", 0..1000).await;
    publisher.publish("t/open", b"last", 1).await;
    let mut collector = resume(&node, "collector").await;
    assert_eq!(collector.receive().await.text(), "0");
    std::fs::write(&acl, "deny client collector subscribe t/secret\nallow all all #").unwrap();
    node.ctl().run(&["auth", "reload"]).await.ok();
    for number in 1..2000 {
        assert_eq!(collector.receive().await.text(), number.to_string());
    }
    assert_eq!(collector.receive().await.text(), "last");
}

#[tokio::test]
async fn largest_queue_refuses_and_loses_nothing() {
    for backend in ["memory", "disk"] {
        let node = Node::start(with_small_quota(backend)).await;
        go_offline(&node, "archive", "pictures").await;
        go_offline(&node, "device", "commands").await;
        let mut publisher = publisher(&node).await;
        let accepted = publish_until_refused(&mut publisher, "pictures").await;
        assert!((70..100).contains(&accepted), "{backend}: three quarters of the quota are not {accepted} pictures");
        assert_eq!(publisher.try_publish("commands", b"open").await, 0, "{backend}");
        wait_for_output(&node, &["alarms", "list"], &["queue_full", "queues_large", "archive"]).await;
        let mut archive = resume(&node, "archive").await;
        for number in 0..accepted {
            assert_eq!(next_number(&mut archive).await, number, "{backend}");
        }
        assert_eq!(publisher.try_publish("pictures", &picture(7)).await, 0, "{backend}");
        assert_eq!(next_number(&mut archive).await, 7, "{backend}: a refused message has arrived");
    }
}

#[tokio::test]
async fn status_shows_the_age_of_a_large_queue() {
    let node = Node::start(on("disk")).await;
    go_offline(&node, "collector", "t").await;
    publisher(&node).await.publish_numbers("t", 0..1500).await;
    eventually(MAX_WAIT, "the oldest message has an age", async || {
        let status = node.ctl().run(&["status"]).await.ok();
        let queue = &status["store"]["large_queues"][0];
        let is_shown =
            queue["clientid"] == "collector" && queue["messages"] == 1500 && queue["oldest_s"].as_u64() > Some(0);
        if is_shown { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn dead_consumers_leave_room_for_a_small_queue() {
    let node = Node::start(with_small_quota("memory")).await;
    let mut publisher = publisher(&node).await;
    for dead in ["a", "b", "c", "d"] {
        go_offline(&node, dead, dead).await;
        publish_until_refused(&mut publisher, dead).await;
    }
    go_offline(&node, "device", "commands").await;
    for _ in 0..100 {
        assert_eq!(publisher.try_publish("commands", b"open").await, 0);
    }
}

#[tokio::test]
async fn abandoned_queue_keeps_its_newest_messages_for_a_week() {
    let mut node = Node::start(with_small_quota("disk").set("persistence.abandoned_after", "0s")).await;
    go_offline(&node, "archive", "pictures").await;
    let mut publisher = publisher(&node).await;
    for number in 0..200 {
        assert_eq!(publisher.try_publish("pictures", &picture(number)).await, 0);
    }
    wait_for_output(&node, &["alarms", "list"], &["lost_messages", "archive"]).await;
    node.terminate().await;
    node.restart().await;
    assert_eq!(session(&node, "archive").await["session_expiry_interval"], WEEK);
    let mut archive = resume(&node, "archive").await;
    let first = next_number(&mut archive).await;
    assert!((100..140).contains(&first), "the queue begins with {first}");
    for number in first + 1..200 {
        assert_eq!(next_number(&mut archive).await, number);
    }
}

#[tokio::test]
async fn bridge_refuses_unless_it_may_drop() {
    let bridge = |options: NodeOptions| {
        let address = format!("mqtt://{}", tests::ports::free());
        let options = options.set("bridges.cloud.address", &address).set("bridges.cloud.topic", "pictures");
        options.set("persistence.abandoned_after", "0s")
    };
    let node = Node::start(bridge(with_small_quota("disk"))).await;
    publish_until_refused(&mut publisher(&node).await, "pictures").await;
    wait_for_output(&node, &["alarms", "list"], &["queue_full"]).await;

    let node = Node::start(bridge(with_small_quota("disk")).set("bridges.cloud.when_full", "drop_oldest")).await;
    let mut publisher = publisher(&node).await;
    for number in 0..200 {
        assert_eq!(publisher.try_publish("pictures", &picture(number)).await, 0);
    }
    wait_for_output(&node, &["alarms", "list"], &["bridge_full", "has dropped messages"]).await;
}

#[tokio::test]
async fn qos0_displaces_no_acknowledged_message() {
    let node = Node::start(on("disk").set("persistence.queue_qos0", "true")).await;
    go_offline(&node, "collector", "t").await;
    let mut publisher = publisher(&node).await;
    publisher.publish_numbers("t", 0..1500).await;
    for _ in 0..1500 {
        publisher.publish("t", b"lossy", 0).await;
    }
    publisher.publish("t", b"last", 1).await;
    let mut collector = resume(&node, "collector").await;
    for number in 0..1500 {
        assert_eq!(collector.receive().await.text(), number.to_string());
    }
    let mut lossy = 0;
    while collector.receive().await.text() != "last" {
        lossy += 1;
    }
    assert_eq!(lossy, 1000);
}

#[tokio::test]
async fn clean_session_is_disconnected_instead_of_skipping() {
    let node = Node::start(on("disk").set("persistence.queue_wait", "0s").set("mqtt.max_inflight", "1")).await;
    let mut slow = Raw::connect(node.mqtt(), &Connect::v5("slow")).await;
    assert_eq!(slow.subscribe("t", 1).await, 1);
    let mut publisher = publisher(&node).await;
    publisher.publish_numbers("t", 0..2000).await;
    for number in 0..1999 {
        assert_eq!(slow.receive().await.text(), number.to_string());
    }
    for _ in 0..10 {
        publisher.publish("t", &vec![0; 900_000], 1).await;
    }
    assert_eq!(slow.expect_publish().await.text(), "1999");
    assert!(matches!(slow.next_packet().await, Some(Packet::Disconnect(QUOTA_EXCEEDED))));
}

#[tokio::test]
async fn broadcast_counts_once_for_its_tenant() {
    const IMAGE: u64 = 100_000;
    for backend in ["memory", "disk"] {
        let mut node =
            Node::start(on(backend).set("listeners.tcp.default.tenant", "acme").set("node.workers", "1")).await;
        for device in 0..30 {
            go_offline(&node, &format!("device-{device}"), "firmware").await;
        }
        publisher(&node).await.publish("firmware", &[7; IMAGE as usize], 1).await;
        let counts_once = async |node: &Node| {
            eventually(MAX_WAIT, "the image counts once", async || {
                let acme = node.ctl().run(&["tenants", "show", "acme"]).await.ok();
                let bytes = acme["queued_bytes"].as_u64().unwrap();
                if (IMAGE..IMAGE * 11 / 10).contains(&bytes) { Ok(()) } else { Err(format!("{backend}: {acme}")) }
            })
            .await;
        };
        counts_once(&node).await;
        if backend == "disk" {
            node.terminate().await;
            node.restart().await;
            counts_once(&node).await;
        }
    }
}
