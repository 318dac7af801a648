//! Limits, queues and rewrite rules follow a reload.

use tests::ports;

use super::*;

fn queue_section(client_id: &str, bytes: &str) -> String {
    format!("[[queue]]\nclientid = '{client_id}'\nqueue_bytes = '{bytes}'\nwhen_full = 'refuse'\n")
}

/// Publishes until a message is refused. Returns the number of accepted ones.
async fn fill_queue(device: &mut Raw) -> usize {
    let mut accepted = 0;
    while publish(device, "a", 10_000, false).await != QUOTA_EXCEEDED {
        accepted += 1;
        assert!(accepted < 40, "the queue has no limit");
    }
    accepted
}

#[tokio::test]
async fn client_queue_limit_is_reloaded() {
    let it = ConfiguredNode::start("").await;
    let connect = Connect::v5("archive").persistent();
    let mut archive = Raw::connect(it.node.mqtt(), &connect).await;
    archive.subscribe("a", 1).await;
    archive.disconnect().await;
    let mut device = it.client("device").await;
    it.reload(&queue_section("archive", "64KiB")).await;
    let mut accepted = fill_queue(&mut device).await;
    it.reload(&(queue_section("first", "1GiB") + &queue_section("archive", "64KiB"))).await;
    assert_eq!(fill_queue(&mut device).await, 0, "its limits have moved to another place in the table");
    it.reload(&queue_section("archive", "128KiB")).await;
    let more = fill_queue(&mut device).await;
    assert!(more > 0, "a raised limit makes room");
    it.reload("").await;
    assert_eq!(publish(&mut device, "a", 1, false).await, 0);
    accepted += more + 1;
    let mut archive = Raw::connect(it.node.mqtt(), &connect).await;
    for _ in 0..accepted {
        archive.receive().await;
    }
    archive.expect_silence().await;
}

#[tokio::test]
async fn bridge_queue_limit_is_reloaded() {
    let address = ports::free(); // nobody listens, so that messages wait
    let bridge = |bytes: &str| {
        format!(
            "[bridges.hook]\naddress = 'http://{address}/in'\ntopic = ['a']\nwhen_full = 'refuse'\nqueue_bytes = '{bytes}'"
        )
    };
    let it = ConfiguredNode::start(&bridge("64KiB")).await;
    let mut device = it.client("device").await;
    fill_queue(&mut device).await;
    it.reload(&bridge("128KiB")).await;
    assert!(fill_queue(&mut device).await > 0);
    it.reload("").await;
    it.wait_for_alarm("bridge_unknown", true).await;
    it.reload(&bridge("1MiB")).await;
    it.wait_for_alarm("bridge_unknown", false).await;
}

#[tokio::test]
async fn limits_and_rewrite_rules_apply_to_connected_clients() {
    let it = ConfiguredNode::start("").await;
    let (mut reader, mut device) = (it.client("reader").await, it.client("device").await);
    reader.subscribe("new", 1).await;
    let rewrite = "[[rewrite]]\naction = 'publish'\nsource = 'old'\ndestination = 'new'";
    it.reload(&format!("mqtt.max_subscriptions = 1\npersistence.max_retained = 1\n{rewrite}")).await;
    assert_eq!(reader.subscribe("second", 1).await, QUOTA_EXCEEDED);
    assert_eq!(publish(&mut device, "old", 1, true).await, 0);
    assert_eq!(reader.receive().await.topic, "new");
    assert_eq!(publish(&mut device, "other", 1, true).await, QUOTA_EXCEEDED);
    it.reload("").await;
    assert_eq!(reader.subscribe("second", 1).await, 1);
    assert_ne!(publish(&mut device, "other", 1, true).await, QUOTA_EXCEEDED);
}

#[tokio::test]
async fn payload_above_the_limit_is_retained_on_no_node() {
    let [first, second] = ConfiguredNode::pair("").await;
    let (mut device, mut reader) = (first.client("device").await, second.client("reader").await);
    reader.subscribe("a", 1).await;
    first.reload("persistence.max_retained_payload = 100").await;
    assert_eq!(publish(&mut device, "a", 100, true).await, 0);
    assert_eq!(publish(&mut device, "a", 101, true).await, 0x83);
    // Its publisher cannot be told, so this one is still delivered.
    device.send(&PublishOut { retain: true, ..PublishOut::new("a", &[b'x'; 102], 0, 0) }.encode(Version::V5)).await;
    assert_eq!([reader.receive().await.payload.len(), reader.receive().await.payload.len()], [100, 102]);
    let shown = first.node.ctl().run(&["clients", "show", "device"]).await.ok().to_string();
    assert!(shown.contains("a retained payload has 101 bytes"), "{shown}");
    for node in [&first, &second] {
        let mut late = node.client("late").await;
        late.subscribe("a", 0).await;
        assert_eq!(late.receive().await.payload.len(), 100);
    }
}

#[tokio::test]
async fn larger_packets_also_pass_between_nodes() {
    let [first, second] = ConfiguredNode::pair("mqtt.max_packet_size = '1KiB'").await;
    let (mut device, mut reader) = (first.client("device").await, second.client("reader").await);
    reader.subscribe("a", 1).await;
    second.write("");
    first.reload("").await;
    assert_eq!(publish(&mut device, "a", 5000, false).await, 0);
    assert_eq!(reader.receive().await.text().len(), 5000);
}
