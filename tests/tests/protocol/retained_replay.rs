//! All retained messages reach a new subscriber at its own pace, even if it disconnects in the middle and resumes its
//! session.

use std::collections::BTreeMap;

use tests::broker::Broker;
use tests::packet::{self, Connect, PublishOut, Version, acknowledge, property_u16};
use tests::raw::Raw;

const RETAINED: usize = 80_000;

/// Retains a message under each of this many topics, and waits for the last answer.
async fn retain(broker: &Broker, count: usize, qos: u8) {
    let mut publisher = Raw::connect(broker.address(), &Connect::v5("publisher")).await;
    for numbers in (1..=count).collect::<Vec<_>>().chunks(500) {
        let one = |number: &usize| {
            let id = (number % 500) as u16 + 1;
            PublishOut::new(&format!("r/{number}"), b"x", qos, id).retained().encode(Version::V5)
        };
        publisher.send(&numbers.iter().flat_map(one).collect::<Vec<_>>()).await;
        for _ in 0..numbers.len() {
            publisher.expect().await; // PUBACK
        }
    }
}

/// By topic: how often messages arrived, and how often without DUP.
#[derive(Default)]
struct Received(BTreeMap<String, (u32, u32)>);

impl Received {
    /// Receives this many messages. Acknowledges them by tens, and leaves the last few unacknowledged.
    async fn take(&mut self, client: &mut Raw, count: usize) {
        let mut acks = Vec::new();
        for number in 0..count {
            let publish = client.expect_publish().await;
            assert!(publish.retain && publish.qos == 1, "{publish:?}");
            let (times, news) = self.0.entry(publish.topic).or_default();
            (*times, *news) = (*times + 1, *news + u32::from(!publish.dup));
            acks.extend(acknowledge(0x40, publish.id));
            if number % 10 == 9 {
                client.send(&std::mem::take(&mut acks)).await;
            }
        }
    }

    async fn take_all(&mut self, client: &mut Raw, count: usize) {
        while self.0.len() < count {
            self.take(client, 10.min(count - self.0.len()).max(1)).await;
        }
    }
}

fn reader(receive_maximum: u16) -> Connect {
    Connect::v5("reader").persistent().property(property_u16(0x21, receive_maximum))
}

#[tokio::test]
async fn replay_survives_reconnects() {
    let broker = Broker::start().await;
    if broker.is_external() {
        return; // other brokers may have foreign messages, and may not resume a replay
    }
    retain(&broker, RETAINED, 1).await;
    let mut received = Received::default();
    let mut client = Raw::connect(broker.address(), &reader(20)).await;
    assert_eq!(client.subscribe("#", 1).await, 1);
    received.take(&mut client, 20_005).await;
    client.abort();
    let (mut client, connack) = Raw::connect_with_ack(broker.address(), &reader(30)).await;
    assert!(connack.session_present);
    received.take(&mut client, 20_005).await;
    let (mut taker, connack) = Raw::connect_with_ack(broker.address(), &reader(25)).await;
    assert!(connack.session_present);
    assert_eq!(client.expect_close().await, Some(0x8e));
    received.take_all(&mut taker, RETAINED).await;
    let as_news_twice: Vec<_> = received.0.iter().filter(|(_, (_, news))| *news > 1).take(3).collect();
    assert!(as_news_twice.is_empty(), "what came again says so: {as_news_twice:?}");
    let times: u32 = received.0.values().map(|(times, _)| times).sum();
    assert!(times as usize <= RETAINED + 100, "only what was in flight came again: {times}");
}

#[tokio::test]
async fn replay_follows_the_resumed_subscription() {
    let broker = Broker::start().await;
    if broker.is_external() {
        return;
    }
    retain(&broker, 100, 1).await;
    let mut client = Raw::connect(broker.address(), &reader(10)).await;
    client.subscribe("r/#", 1).await;
    let mut received = Received::default();
    received.take(&mut client, 20).await;
    client.abort();
    let mut client = Raw::connect(broker.address(), &reader(10)).await;
    const QOS_0_AND_NO_RETAINED: u8 = 0x20;
    let id = client.next_packet_id();
    client.send(&packet::subscribe(Version::V5, id, &[("r/#", QOS_0_AND_NO_RETAINED)])).await;
    let mut lowered = 0;
    while received.0.len() < 100 {
        match client.expect().await {
            tests::read::Packet::Publish(publish) => {
                lowered += usize::from(publish.qos == 0);
                client.complete_delivery(&publish).await;
                received.0.insert(publish.topic, (1, 1));
            }
            tests::read::Packet::Suback(_, codes) => assert_eq!(codes, [0]),
            other => panic!("{other:?}"),
        }
    }
    assert!(lowered > 60, "{lowered} came at the QoS that was granted last");
    client.expect_silence().await;
}

#[tokio::test]
async fn a_replay_ends_with_the_session_or_the_subscription() {
    let broker = Broker::start().await;
    if broker.is_external() {
        return;
    }
    retain(&broker, 100, 1).await;
    let mut client = Raw::connect(broker.address(), &reader(10)).await;
    client.subscribe("r/#", 1).await;
    client.abort();
    let clean = Connect { clean: true, ..reader(10) };
    let mut client = Raw::connect(broker.address(), &clean).await;
    client.expect_silence().await;
    client.subscribe("r/#", 1).await;
    let window: Vec<_> = [client.expect_publish().await, client.expect_publish().await].into();
    client.unsubscribe("r/#").await;
    for publish in &window {
        client.complete_delivery(publish).await;
    }
    let came = client.ping().await.len();
    assert!(came <= 10, "what was on its way may come, no more: {came}");
}
