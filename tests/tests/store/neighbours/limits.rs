//! A limit of a tenant slows or refuses, and nothing else.

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, Will};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::{QUOTA_EXCEEDED, add_sleeper, connect, leave, resume, tenant, wait_for_puback, with_tenants};

#[tokio::test]
async fn client_of_a_tenant_at_its_limit_changes_its_node() {
    let cluster = Cluster::start_with(2, |node| with_tenants(node).set("tenants.max_connections", "1")).await;
    let [one, two] = &cluster.nodes[..] else { unreachable!() };
    let _dead_connection = connect(one, "acme-device").await;
    eventually(MAX_WAIT, "the other node refuses a second client", async || {
        let (client, connack) = Raw::try_connect(two.mqtt(), &Connect::v5("acme-other")).await;
        if connack.code == QUOTA_EXCEEDED {
            return Ok(());
        }
        leave(client).await;
        Err("admitted".into())
    })
    .await;
    leave(connect(two, "acme-device").await).await;
    connect(two, "acme-other").await;
}

#[tokio::test]
async fn mqtt_3_client_that_publishes_first_empties_the_queue_of_a_full_tenant() {
    let node = Node::start(with_tenants(NodeOptions::single("n1")).set("tenants.max_stored_bytes", "8KiB")).await;
    let mut will = Will::new("status/backend", "offline");
    will.retain = true;
    let backend = Connect::v311("acme-backend").persistent().will(will);
    let mut client = Raw::connect(node.mqtt(), &backend).await;
    client.subscribe("readings", 1).await;
    leave(client).await;
    let mut sensor = connect(&node, "acme-sensor").await;
    sensor.publish("readings", &[0; 4000], 1).await;
    sensor.publish("readings", &[0; 5000], 1).await;
    wait_for_puback(&mut sensor, QUOTA_EXCEEDED).await;

    let mut client = Raw::connect(node.mqtt(), &backend).await;
    client.send(&PublishOut::new("status", b"online", 1, 1).encode(Version::V311)).await;
    for size in [4000, 5000] {
        assert_eq!(client.receive().await.payload.len(), size);
    }
    assert!(client.next_packet().await.is_none(), "the refused message gets no PUBACK");
    wait_for_puback(&mut sensor, 0).await;
}

#[tokio::test]
async fn full_tenant_queues_no_qos_0_but_still_gets_it_live() {
    let options = with_tenants(NodeOptions::single("n1")).set("persistence.queue_qos0", "true");
    let node = Node::start(options.set("tenants.max_stored_bytes", "1KiB")).await;
    add_sleeper(&node, "acme-frame", "pictures").await;
    let mut camera = connect(&node, "acme-camera").await;
    camera.publish("pictures", &[0; 2000], 1).await;
    wait_for_puback(&mut camera, QUOTA_EXCEEDED).await;
    let mut viewer = connect(&node, "acme-viewer").await;
    viewer.subscribe("pictures", 0).await;
    camera.publish("pictures", b"live", 0).await;
    assert_eq!(viewer.receive().await.text(), "live");
    let (mut frame, _) = resume(&node, "acme-frame").await;
    assert_eq!(frame.receive().await.payload.len(), 2000);
    assert!(frame.ping().await.is_empty());
}

#[tokio::test]
async fn takeover_drops_nothing_that_waits_for_the_rate() {
    let node = Node::start(with_tenants(NodeOptions::single("n1")).set("tenants.messages_rate", "1")).await;
    let mut monitor = connect(&node, "acme-monitor").await;
    monitor.subscribe("meter/#", 0).await;
    let meter = Connect::v5("acme-meter").will(Will::new("meter/state", "crashed"));
    let mut first = Raw::connect(node.mqtt(), &meter).await;
    let readings =
        (0..100).flat_map(|it| PublishOut::new("meter/1", it.to_string().as_bytes(), 0, 0).encode(Version::V5));
    first.send(&readings.chain([0xE0, 0]).collect::<Vec<u8>>()).await;
    eventually(MAX_WAIT, "the rate pauses the meter", async || {
        let acme = tenant(&node, "acme").await;
        if acme["pauses"] != 0 { Ok(()) } else { Err(acme.to_string()) }
    })
    .await;
    let _second = Raw::connect(node.mqtt(), &meter).await;
    for number in 0..100 {
        assert_eq!(monitor.receive().await.text(), number.to_string());
    }
    assert!(monitor.ping().await.is_empty());
}

#[tokio::test]
async fn large_messages_that_wait_for_the_rate_close_nobody() {
    let options = with_tenants(NodeOptions::single("n1")).set("node.workers", "1");
    let node = Node::start(options.set("mqtt.max_partial_bytes", "2MiB").set("tenants.messages_rate", "20")).await;
    let mut drainer = connect(&node, "acme-drainer").await;
    drainer.publish_numbers("unread", 0..25).await;
    let mut cameras = Vec::new();
    for number in 0..40 {
        cameras.push(connect(&node, &format!("acme-{number}")).await);
    }
    let sending = cameras.into_iter().map(async |mut camera| camera.try_publish("pictures", &vec![0; 200_000]).await);
    assert_eq!(tests::wait::spawn_all(sending).await, [0; 40]);
}

#[tokio::test]
async fn tenant_with_a_dot_has_limits() {
    let node =
        Node::start(with_tenants(NodeOptions::single("n1")).set("tenants.limits.acme.com.max_connections", "1")).await;
    let _first = connect(&node, "acme.com-1").await;
    assert_eq!(Raw::try_connect(node.mqtt(), &Connect::v5("acme.com-2")).await.1.code, QUOTA_EXCEEDED);
    let _others = (connect(&node, "acme-1").await, connect(&node, "acme-2").await);
}
