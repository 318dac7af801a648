//! What a session keeps while its client is offline, on one node. `BROKERD_TEST_BROKER` runs the same tests against
//! another broker.

use tests::broker::Broker;
use tests::packet::{self, Connect, PublishOut, Version, Will, property_u32};
use tests::raw::Raw;
use tests::read::Packet;

const VERSIONS: [Version; 3] = [Version::V31, Version::V311, Version::V5];
const WITH_SESSION_PRESENT: [Version; 2] = [Version::V311, Version::V5];

#[tokio::test]
async fn session_present_tells_whether_state_was_kept() {
    let broker = Broker::start().await;
    for version in WITH_SESSION_PRESENT {
        let id = broker.unique_name(&format!("kept{version:?}"));
        let connect = Connect::new(version, &id).persistent();
        let (first, connack) = Raw::connect_with_ack(broker.address(), &connect).await;
        assert!(!connack.session_present, "{version:?}: new");
        first.disconnect().await;
        let (second, connack) = Raw::connect_with_ack(broker.address(), &connect).await;
        assert!(connack.session_present, "{version:?}: kept");
        second.disconnect().await;
        let clean = Connect::new(version, &id);
        let (third, connack) = Raw::connect_with_ack(broker.address(), &clean).await;
        assert!(!connack.session_present, "{version:?}: clean");
        third.disconnect().await;
        let (_, connack) = Raw::connect_with_ack(broker.address(), &connect).await;
        assert!(!connack.session_present, "{version:?}: discarded by the clean one");
    }
}

#[tokio::test]
async fn v5_session_without_expiry_ends_at_disconnect() {
    let broker = Broker::start().await;
    let mut connect = Connect::v5(&broker.unique_name("brief"));
    connect.clean = false;
    Raw::connect(broker.address(), &connect).await.disconnect().await;
    let (_, connack) = Raw::connect_with_ack(broker.address(), &connect).await;
    assert!(!connack.session_present);
}

#[tokio::test]
async fn disconnect_may_end_a_session_early() {
    let broker = Broker::start().await;
    let connect = Connect::v5(&broker.unique_name("early")).persistent();
    let mut client = Raw::connect(broker.address(), &connect).await;
    let properties = packet::length_prefixed(&property_u32(0x11, 0));
    client.send(&packet::frame(0xe0, &[&[0][..], &properties].concat())).await;
    client.expect_close().await;
    let (_, connack) = Raw::connect_with_ack(broker.address(), &connect).await;
    assert!(!connack.session_present);
}

#[tokio::test]
async fn offline_messages_arrive_in_order() {
    let broker = Broker::start().await;
    for version in VERSIONS {
        for qos in [1, 2] {
            let topic = broker.unique_name(&format!("away{qos}"));
            let connect = Connect::new(version, &broker.unique_name(&format!("away{qos}{version:?}"))).persistent();
            let mut client = Raw::connect(broker.address(), &connect).await;
            assert_eq!(client.subscribe(&topic, qos).await, qos);
            client.disconnect().await;
            let mut publisher = Raw::connect(broker.address(), &Connect::v311(&broker.unique_name("publisher"))).await;
            for number in 0..20 {
                publisher.publish(&topic, number.to_string().as_bytes(), qos).await;
            }
            let mut client = Raw::connect(broker.address(), &connect).await;
            for number in 0..20 {
                let publish = client.receive().await;
                assert_eq!((publish.text(), publish.qos), (number.to_string().as_str(), qos), "{version:?}");
            }
            client.expect_silence().await;
        }
    }
}

#[tokio::test]
async fn unacked_message_is_resent_with_dup() {
    let broker = Broker::start().await;
    for version in VERSIONS {
        let topic = broker.unique_name("again");
        let gone = broker.unique_name("gone");
        let connect = Connect::new(version, &broker.unique_name(&format!("again{version:?}"))).persistent();
        let connect = connect.will(Will::new(&gone, ""));
        let mut client = Raw::connect(broker.address(), &connect).await;
        client.subscribe(&topic, 1).await;
        let mut publisher = Raw::connect(broker.address(), &Connect::v311(&broker.unique_name("publisher"))).await;
        publisher.publish(&topic, b"one", 1).await;
        publisher.publish(&topic, b"two", 1).await;
        let (one, two) = (client.expect_publish().await, client.expect_publish().await);
        publisher.subscribe(&gone, 1).await;
        client.abort();
        publisher.receive().await; // the will shows that the broker has noticed
        publisher.publish(&topic, b"three", 1).await;
        let mut client = Raw::connect(broker.address(), &connect).await;
        for before in [one, two] {
            let again = client.receive().await;
            assert!(again.dup, "{version:?}");
            assert_eq!((again.id, again.text()), (before.id, before.text()), "{version:?}");
        }
        let three = client.receive().await;
        assert_eq!((three.text(), three.dup), ("three", false), "{version:?}");
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn pubrel_is_resent_after_reconnect() {
    let broker = Broker::start().await;
    let topic = broker.unique_name("rel");
    let connect = Connect::v5(&broker.unique_name("rel")).persistent();
    let mut client = Raw::connect(broker.address(), &connect).await;
    client.subscribe(&topic, 2).await;
    let mut publisher = Raw::connect(broker.address(), &Connect::v311(&broker.unique_name("publisher"))).await;
    publisher.publish(&topic, b"once", 2).await;
    let publish = client.expect_publish().await;
    client.send(&packet::acknowledge(0x50, publish.id)).await;
    assert!(matches!(client.expect().await, Packet::Pubrel(id, _) if id == publish.id));
    client.abort();
    let mut client = Raw::connect(broker.address(), &connect).await;
    assert!(matches!(client.expect().await, Packet::Pubrel(id, _) if id == publish.id));
    client.send(&packet::acknowledge(0x70, publish.id)).await;
    client.expect_silence().await;
}

#[tokio::test]
async fn qos2_retry_after_reconnect_is_delivered_once() {
    let broker = Broker::start().await;
    for version in VERSIONS {
        let topic = broker.unique_name("once");
        let mut subscriber = Raw::connect(broker.address(), &Connect::v5(&broker.unique_name("subscriber"))).await;
        subscriber.subscribe(&topic, 2).await;
        let connect = Connect::new(version, &broker.unique_name(&format!("sender{version:?}"))).persistent();
        let publish = PublishOut::new(&topic, b"once", 2, 77);
        let mut sender = Raw::connect(broker.address(), &connect).await;
        sender.send(&publish.encode(version)).await;
        assert!(matches!(sender.expect().await, Packet::Pubrec(77, _)));
        sender.abort();
        let mut sender = Raw::connect(broker.address(), &connect).await;
        sender.publish_packet(publish.duplicate()).await;
        assert_eq!(subscriber.receive().await.text(), "once", "{version:?}");
        subscriber.expect_silence().await;
    }
}

#[tokio::test]
async fn immediate_qos2_retry_is_delivered_once() {
    let broker = Broker::start().await;
    let topic = broker.unique_name("once");
    let mut subscriber = Raw::connect(broker.address(), &Connect::v5(&broker.unique_name("subscriber"))).await;
    subscriber.subscribe(&topic, 2).await;
    let mut sender = Raw::connect(broker.address(), &Connect::v311(&broker.unique_name("sender"))).await;
    let publish = PublishOut::new(&topic, b"once", 2, 77);
    sender.send(&publish.encode(Version::V311)).await;
    assert!(matches!(sender.expect().await, Packet::Pubrec(77, _)));
    sender.publish_packet(publish.duplicate()).await;
    assert_eq!(subscriber.receive().await.text(), "once");
    subscriber.expect_silence().await;
}

#[tokio::test]
async fn a_pubrel_for_an_unknown_id_is_answered() {
    let broker = Broker::start().await;
    for version in VERSIONS {
        let mut client = Raw::connect(broker.address(), &Connect::new(version, &broker.unique_name("unknown"))).await;
        client.send(&packet::acknowledge(0x62, 4711)).await;
        let answer = client.expect().await;
        let code = if version.has_properties() { 0x92 } else { 0 };
        let is_as_wanted = answer == Packet::Pubcomp(4711, code);
        let is_tolerable = broker.is_external() && matches!(answer, Packet::Pubcomp(4711, _));
        assert!(is_as_wanted || is_tolerable, "{version:?}: {answer:?}");
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn session_continues_after_takeover() {
    let broker = Broker::start().await;
    let topic = broker.unique_name("moved");
    let connect = Connect::v5(&broker.unique_name("mover")).persistent();
    let mut first = Raw::connect(broker.address(), &connect).await;
    first.subscribe(&topic, 1).await;
    let (mut second, connack) = Raw::connect_with_ack(broker.address(), &connect).await;
    assert!(connack.session_present);
    broker.assert_reason(first.expect_close().await, Some(0x8e), "the connection that was taken over");
    let mut publisher = Raw::connect(broker.address(), &Connect::v311(&broker.unique_name("publisher"))).await;
    publisher.publish(&topic, b"here", 1).await;
    assert_eq!(second.receive().await.text(), "here");
}

#[tokio::test]
async fn receive_maximum_limits_in_flight() {
    let broker = Broker::start().await;
    let topic = broker.unique_name("window");
    let connect = Connect::v5(&broker.unique_name("narrow")).property(packet::property_u16(0x21, 2));
    let mut client = Raw::connect(broker.address(), &connect).await;
    client.subscribe(&topic, 1).await;
    let mut publisher = Raw::connect(broker.address(), &Connect::v311(&broker.unique_name("publisher"))).await;
    for number in 0..5 {
        publisher.publish(&topic, &[b'0' + number], 1).await;
    }
    let first = client.expect_publish().await;
    let second = client.expect_publish().await;
    client.expect_silence().await;
    client.complete_delivery(&first).await;
    let third = client.expect_publish().await;
    if broker.is_external() {
        return; // mosquitto 2.0.11 sends one message too many from here on
    }
    client.expect_silence().await;
    client.complete_delivery(&second).await;
    client.complete_delivery(&third).await;
    for text in ["3", "4"] {
        assert_eq!(client.receive().await.text(), text);
    }
}

#[tokio::test]
async fn a_session_ends_when_it_expires() {
    let broker = Broker::start().await;
    let mut connect = Connect::v5(&broker.unique_name("expiring")).property(property_u32(0x11, 1));
    connect.clean = false;
    Raw::connect(broker.address(), &connect).await.disconnect().await;
    tests::wait::eventually(tests::wait::MAX_WAIT, "the session is gone", async || {
        // Wait longer than the expiry between attempts, because each CONNECT keeps the session alive.
        tokio::time::sleep(std::time::Duration::from_millis(1500)).await;
        let (client, connack) = Raw::connect_with_ack(broker.address(), &connect).await;
        client.disconnect().await;
        if connack.session_present { Err("it is still there".to_owned()) } else { Ok(()) }
    })
    .await;
}
