//! rumqttc with 3.1.1 and 5.0, on one node and across three.

use std::net::SocketAddr;

use rumqttc::{QoS, v5};
use tests::broker::Broker;
use tests::cluster::Cluster;
use tests::rumqtt::{ClientEvent, ClientV4, ClientV5};

const QOS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
const QOS_5: [v5::mqttbytes::QoS; 3] =
    [v5::mqttbytes::QoS::AtMostOnce, v5::mqttbytes::QoS::AtLeastOnce, v5::mqttbytes::QoS::ExactlyOnce];

fn message(topic: &str, number: u32) -> ClientEvent {
    ClientEvent::Message { topic: topic.to_owned(), payload: number.to_string().into_bytes() }
}

async fn publish_and_receive_v4(here: SocketAddr, there: SocketAddr, own: impl Fn(&str) -> String) {
    let (mut subscriber, _) = ClientV4::connect(here, &own("subscriber4"), true).await;
    let (mut publisher, _) = ClientV4::connect(there, &own("publisher4"), true).await;
    for qos in QOS {
        let topic = own(&format!("v4/{qos:?}"));
        subscriber.subscribe(&topic, qos).await;
        for number in 0..50 {
            publisher.client.publish(&topic, qos, false, number.to_string()).await.unwrap();
        }
        let answers = if qos as u8 == 0 { 0 } else { 50 };
        for _ in 0..answers {
            let answer = publisher.next().await;
            assert!(matches!(answer, ClientEvent::Acknowledged | ClientEvent::Completed), "{answer:?}");
        }
        for number in 0..50 {
            assert_eq!(subscriber.next().await, message(&topic, number), "{qos:?}");
        }
    }
}

async fn publish_and_receive_v5(here: SocketAddr, there: SocketAddr, own: impl Fn(&str) -> String) {
    let (mut subscriber, _) = ClientV5::connect(here, &own("subscriber5"), true).await;
    let (mut publisher, _) = ClientV5::connect(there, &own("publisher5"), true).await;
    for qos in QOS_5 {
        let topic = own(&format!("v5/{qos:?}"));
        subscriber.subscribe(&topic, qos).await;
        for number in 0..50 {
            publisher.client.publish(&topic, qos, false, number.to_string()).await.unwrap();
        }
        let answers = if qos as u8 == 0 { 0 } else { 50 };
        for _ in 0..answers {
            let answer = publisher.next().await;
            assert!(matches!(answer, ClientEvent::Acknowledged | ClientEvent::Completed), "{answer:?}");
        }
        for number in 0..50 {
            assert_eq!(subscriber.next().await, message(&topic, number), "{qos:?}");
        }
    }
}

#[tokio::test]
async fn v311_keeps_order_on_one_node() {
    let broker = Broker::start().await;
    publish_and_receive_v4(broker.address(), broker.address(), |name| broker.unique_name(name)).await;
}

#[tokio::test]
async fn v5_keeps_order_on_one_node() {
    let broker = Broker::start().await;
    publish_and_receive_v5(broker.address(), broker.address(), |name| broker.unique_name(name)).await;
}

#[tokio::test]
async fn v311_keeps_order_across_nodes() {
    let cluster = Cluster::start(3).await;
    publish_and_receive_v4(cluster.nodes[1].mqtt(), cluster.nodes[2].mqtt(), str::to_owned).await;
}

#[tokio::test]
async fn v5_keeps_order_across_nodes() {
    let cluster = Cluster::start(3).await;
    publish_and_receive_v5(cluster.nodes[1].mqtt(), cluster.nodes[2].mqtt(), str::to_owned).await;
}

#[tokio::test]
async fn v311_persistent_session_gets_queued_message() {
    let broker = Broker::start().await;
    let (id, topic) = (broker.unique_name("kept4"), broker.unique_name("missed4"));
    let (mut subscriber, session_present) = ClientV4::connect(broker.address(), &id, false).await;
    assert!(!session_present);
    subscriber.subscribe(&topic, QoS::AtLeastOnce).await;
    drop(subscriber);
    let (mut publisher, _) = ClientV4::connect(broker.address(), &broker.unique_name("publisher4"), true).await;
    publisher.client.publish(&topic, QoS::AtLeastOnce, false, "0").await.unwrap();
    assert_eq!(publisher.next().await, ClientEvent::Acknowledged);
    let (mut subscriber, session_present) = ClientV4::connect(broker.address(), &id, false).await;
    assert!(session_present);
    assert_eq!(subscriber.next().await, message(&topic, 0));
}

#[tokio::test]
async fn v5_persistent_session_gets_queued_message() {
    let broker = Broker::start().await;
    let (id, topic) = (broker.unique_name("kept5"), broker.unique_name("missed5"));
    let (mut subscriber, session_present) = ClientV5::connect(broker.address(), &id, false).await;
    assert!(!session_present);
    subscriber.subscribe(&topic, v5::mqttbytes::QoS::ExactlyOnce).await;
    drop(subscriber);
    let (mut publisher, _) = ClientV5::connect(broker.address(), &broker.unique_name("publisher5"), true).await;
    publisher.client.publish(&topic, v5::mqttbytes::QoS::ExactlyOnce, false, "0").await.unwrap();
    assert_eq!(publisher.next().await, ClientEvent::Completed);
    let (mut subscriber, session_present) = ClientV5::connect(broker.address(), &id, false).await;
    assert!(session_present);
    assert_eq!(subscriber.next().await, message(&topic, 0));
}
