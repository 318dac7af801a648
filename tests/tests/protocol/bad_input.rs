//! Bytes that no correct client sends. The connection ends with the right reason, and nothing else happens. With
//! `BROKERD_TEST_BROKER`, another broker gets the packets, and its differences are printed.

use tests::broker::Broker;
use tests::malformed::{self, Case};
use tests::packet::{Connect, PINGREQ, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;

/// Sends one invalid packet, and returns the error in the broker's reaction, if any.
async fn try_case(broker: &Broker, case: &Case, connects_first: bool) -> Result<(), String> {
    let connect = Connect::new(case.version, &broker.unique_name("rude"));
    let mut client = if connects_first {
        Raw::connect(broker.address(), &connect).await
    } else {
        Raw::open(broker.address(), case.version).await
    };
    // The broker must ignore what follows. An answer to it shows that the broker accepted the invalid packet.
    client.send(&[&case.bytes[..], PINGREQ].concat()).await;
    let mut reason = None;
    while let Some(packet) = client.next_packet().await {
        match packet {
            Packet::Disconnect(code) => reason = Some(code),
            Packet::Connack(connack) if connack.code != 0 && !connects_first => reason = Some(connack.code),
            other => return Err(format!("{}: answered with {other:?}", case.name)),
        }
    }
    let is_right = match reason {
        Some(code) => case.reasons.contains(&code),
        None => case.reasons.is_empty(),
    };
    let expected = &case.reasons;
    if is_right { Ok(()) } else { Err(format!("{}: closed with {reason:02x?}, expected {expected:02x?}", case.name)) }
}

async fn try_all(cases: Vec<Case>, connects_first: bool) {
    let broker = Broker::start().await;
    let topic = broker.unique_name("witness");
    let mut witness = Raw::connect(broker.address(), &Connect::v311(&broker.unique_name("witness"))).await;
    witness.subscribe(&topic, 1).await;
    let count = cases.len();
    let mut wrong = vec![];
    for case in cases {
        wrong.extend(try_case(&broker, &case, connects_first).await.err());
        witness.publish(&topic, b"served", 1).await;
        assert_eq!(witness.receive().await.text(), "served", "after {}", case.name);
    }
    let report = format!("{} of {count} reactions are wrong:\n{}", wrong.len(), wrong.join("\n"));
    if broker.is_external() {
        println!("{report}");
        return;
    }
    assert!(wrong.is_empty(), "{report}");
}

#[tokio::test]
async fn invalid_connect_is_refused() {
    try_all(malformed::connect_cases(), false).await;
}

#[tokio::test]
async fn wrong_packet_closes_only_its_connection() {
    try_all(malformed::cases_after_connect(), true).await;
}

#[tokio::test]
async fn invalid_publish_is_not_delivered() {
    let broker = Broker::start().await;
    if broker.is_external() {
        return;
    }
    let mut watcher = Raw::connect(broker.address(), &Connect::v5("watcher")).await;
    watcher.subscribe("#", 1).await;
    for case in malformed::cases_after_connect() {
        let _ = try_case(&broker, &case, true).await;
    }
    watcher.expect_silence().await;
}

#[tokio::test]
async fn false_length_takes_no_memory() {
    let broker = Broker::start().await;
    let mut liars = vec![];
    for _ in 0..50 {
        let mut liar = Raw::connect(broker.address(), &Connect::v5("")).await;
        liar.send(&[0x30, 0xff, 0xff, 0xff, 0x7f, 0, 1, b'a']).await; // announces 268,435,455 bytes
        liars.push(liar);
    }
    if broker.is_external() {
        return; // other brokers choose their own limits
    }
    for liar in &mut liars {
        assert_eq!(liar.expect_close().await, Some(0x95));
    }
}

#[tokio::test]
async fn exceeding_receive_maximum_disconnects() {
    let broker = Broker::start().await;
    let (mut client, connack) =
        Raw::connect_with_ack(broker.address(), &Connect::v5(&broker.unique_name("eager"))).await;
    let maximum = connack.properties.number(0x21).unwrap_or(65_535);
    if broker.is_external() || maximum == 65_535 {
        return; // packet ids cannot exceed this limit
    }
    for id in 1..=maximum as u16 + 1 {
        client.send(&PublishOut::new("a", b"", 2, id).encode(Version::V5)).await;
    }
    assert_eq!(client.expect_close().await, Some(0x93));
}
