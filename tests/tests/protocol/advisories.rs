//! Advisories about what clients send to other brokers, and when they leave. Each test is a row of
//! `docs/contributing/bad-input.md`.

use std::net::SocketAddr;

use tests::cluster::Cluster;
use tests::malformed;
use tests::node::{Node, NodeOptions};
use tests::packet::{self, Connect, DISCONNECT, PINGREQ, PublishOut, Version, Will};
use tests::raw::Raw;
use tests::read::{self, Packet};
use tests::seed::Rng;
use tests::wait::{MAX_WAIT, eventually, within_max_wait};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

fn open_files(node: &Node) -> usize {
    std::fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap().count()
}

/// Waits until no client is listed. Clients cannot know when the broker has noticed that they left.
async fn wait_for_no_clients(node: &Node) {
    eventually(MAX_WAIT, "no client and no topic is listed", async || {
        let clients = node.ctl().run(&["clients", "list"]).await.ok();
        let topics = node.ctl().run(&["topics", "list"]).await.ok();
        let none = serde_json::json!([]);
        if clients == none && topics == none { Ok(()) } else { Err(format!("{clients} {topics}")) }
    })
    .await;
}

/// Aborts connections at every point of a client's first packets, and also causes refusals.
async fn abort_connections(address: SocketAddr, rounds: usize) {
    let connect = Connect::v5("breaks").will(Will::new("w", &"x".repeat(3000))).login("name", "password").encode();
    let filters: Vec<_> = (0..50).map(|number| format!("{number}/+/x")).collect();
    let filters: Vec<_> = filters.iter().map(|filter| (filter.as_str(), 1)).collect();
    let subscribe = packet::subscribe(Version::V5, 1, &filters);
    let mut bad_will = Will::new("w", &"x".repeat(3000));
    bad_will.properties = packet::property_u32(0x18, 1).repeat(2);
    let refused = Connect::v5("refused").will(bad_will).encode();
    let publish = PublishOut::new("t", &[0; 2000], 2, 1).encode(Version::V5);
    let whole = [connect, subscribe, publish].concat();
    for round in 0..rounds {
        let mut client = Raw::open(address, Version::V5).await;
        client.send(&whole[..round * 37 % whole.len()]).await;
        client.abort();
        let mut client = Raw::open(address, Version::V5).await;
        client.send(&refused).await;
        client.expect_close().await;
    }
}

#[tokio::test]
async fn broken_connections_leak_nothing() {
    let node = Node::start(NodeOptions::single("n1").set("node.workers", "2")).await;
    abort_connections(node.mqtt(), 500).await;
    let (files, memory) = (open_files(&node), node.anon_rss());
    abort_connections(node.mqtt(), 1500).await;
    eventually(MAX_WAIT, "all sockets are closed", async || {
        let open = open_files(&node);
        if open <= files + 2 { Ok(()) } else { Err(format!("{open} open files, {files} before")) }
    })
    .await;
    let grown = node.anon_rss().saturating_sub(memory);
    // 1,500 wills of 3,000 bytes, and as many subscriptions, would need more.
    assert!(grown < 3 << 20, "{grown} bytes are left of 3,000 connections");
    wait_for_no_clients(&node).await;
}

/// Connects and then sends random packets, several times.
async fn random_client(address: SocketAddr, name: String, mut chance: Rng) {
    for life in 0..12 {
        let version = *chance.pick(&[Version::V31, Version::V311, Version::V5]);
        let mut connect = Connect::new(version, &name);
        if chance.below(2) == 0 {
            connect = connect.persistent();
        }
        let mut client = Raw::connect(address, &connect).await;
        for step in 0..40_u16 {
            let filter = *chance.pick(&["a", "a/#", "+/b", "a/b", "#", "$share/g/a", "/", "never"]);
            let qos = chance.below(3) as u8;
            let id = life * 100 + step + 1;
            let bytes = match chance.below(7) {
                0 | 1 => packet::subscribe(version, id, &[(filter, qos), (filter, qos), ("a", 0)]),
                2 => packet::unsubscribe(version, id, &[filter, filter, "never"]),
                3 => PublishOut::new(["a", "a/b", "/"][chance.below(3)], b"x", qos, id).encode(version),
                4 => packet::acknowledge(0x62, id),
                5 => packet::acknowledge(*chance.pick(&[0x40, 0x50, 0x70]), chance.below(20) as u16 + 1),
                _ => PINGREQ.to_vec(),
            };
            client.send(&bytes).await;
        }
        match chance.below(3) {
            0 => client.disconnect().await,
            1 => client.abort(),
            _ => {
                client.send(&[DISCONNECT, &packet::subscribe(version, 9, &[("a", 0)])].concat()).await;
                client.expect_close().await;
            }
        }
    }
    Raw::connect(address, &Connect::v5(&name)).await.disconnect().await; // a clean start: nothing is left
}

#[tokio::test]
async fn random_subscriptions_leak_nothing() {
    let mut chance = Rng::from_env("sequences");
    let mut node = Node::start(NodeOptions::single("n1")).await;
    let lives = (0..8).map(|number| tokio::spawn(random_client(node.mqtt(), format!("client{number}"), chance.fork())));
    for life in lives.collect::<Vec<_>>() {
        life.await.expect("a client that is served");
    }
    assert_eq!(node.exit_status(), None);
    assert!(!node.log().contains("panicked"), "{}", node.log());
    wait_for_no_clients(&node).await;
}

/// One of many clients that compete for the same client id, on any node and with traffic.
async fn compete_for_client_id(addresses: Vec<SocketAddr>, mut chance: Rng) {
    for round in 0..30 {
        let mut client = Raw::open(*chance.pick(&addresses), Version::V5).await;
        let mut connect = Connect::v5("wanted").will(Will::new("storm", "will"));
        if chance.below(3) > 0 {
            connect = connect.persistent();
        }
        let publish = PublishOut::new("storm", b"x", chance.below(3) as u8, round + 1).encode(Version::V5);
        let all = [connect.encode(), packet::subscribe(Version::V5, 99, &[("storm", 1)]), publish].concat();
        client.send(&all[..all.len() - chance.below(2) * chance.below(20)]).await;
        // Whoever wins, a CONNACK or the end of the connection arrives.
        if chance.below(2) == 0 {
            client.next_packet().await;
        }
        client.abort();
    }
}

#[tokio::test]
async fn takeover_storm_leaves_one_owner() {
    let mut chance = Rng::from_env("takeovers");
    let mut cluster = Cluster::start(2).await;
    let addresses: Vec<_> = cluster.nodes.iter().map(Node::mqtt).collect();
    let storm = (0..8).map(|_| tokio::spawn(compete_for_client_id(addresses.clone(), chance.fork())));
    for one in storm.collect::<Vec<_>>() {
        one.await.expect("a contender that is answered");
    }
    // A CONNECT whose client did not wait may arrive late, and take the id over.
    eventually(MAX_WAIT, "the nodes are done with all of them", async || {
        let rows = cluster.nodes[0].ctl().run(&["listeners"]).await.ok();
        let left: u64 = rows.as_array().unwrap().iter().filter_map(|row| row["current_conn"].as_u64()).sum();
        if left == 0 { Ok(()) } else { Err(rows.to_string()) }
    })
    .await;
    let mut last = Raw::connect(addresses[0], &Connect::v5("wanted")).await;
    last.subscribe("after", 1).await;
    let mut publisher = Raw::connect(addresses[1], &Connect::v5("publisher")).await;
    publisher.publish("after", b"served", 1).await;
    while last.receive().await.topic != "after" {}
    eventually(MAX_WAIT, "one owner is left", async || {
        let rows = cluster.nodes[1].ctl().run(&["clients", "list"]).await.ok();
        let owners = rows.as_array().unwrap().iter().filter(|row| row["clientid"] == "wanted").count();
        if owners == 1 { Ok(()) } else { Err(rows.to_string()) }
    })
    .await;
    for node in &mut cluster.nodes {
        assert_eq!(node.exit_status(), None);
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
}

fn web_socket_frame(payload: &[u8]) -> Vec<u8> {
    let header = match u8::try_from(payload.len()) {
        Ok(short) if short < 126 => vec![0x82, 0x80 | short],
        _ => [&[0x82, 0xfe][..], &u16::try_from(payload.len()).unwrap().to_be_bytes()].concat(),
    };
    [&header[..], &[0; 4], payload].concat()
}

async fn web_socket(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = b"GET /mqtt HTTP/1.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Key: \
        dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(within_max_wait("an upgrade", stream.read_u8()).await.unwrap());
    }
    stream
}

async fn read_until_closed(stream: &mut TcpStream) -> Vec<u8> {
    let mut all = Vec::new();
    let _ = within_max_wait("the end of the connection", stream.read_to_end(&mut all)).await; // a reset is an end
    let (mut rest, mut payload) = (&all[..], vec![]);
    while let [first, length, after @ ..] = rest {
        let length = usize::from(*length);
        assert!(length < 126 && after.len() >= length, "a frame that is none: {rest:02x?}");
        if *first == 0x82 {
            payload.extend_from_slice(&after[..length]);
        }
        rest = &after[length..];
    }
    payload
}

#[tokio::test]
async fn wrong_packet_closes_a_websocket() {
    // A CONNACK that waits for a store is never sent if the connection closes first, and no DISCONNECT may precede it.
    let node = Node::start(
        NodeOptions::single("n1").set("persistence.backend", "memory").set("listeners.ws.default.bind", "127.0.0.1:0"),
    )
    .await;
    let mut wrong = vec![];
    for case in malformed::cases_after_connect() {
        let mut stream = web_socket(node.listener("ws:default")).await;
        let connect = Connect::new(case.version, "rude").encode();
        let (head, tail) = case.bytes.split_at(case.bytes.len() / 2);
        let frames = [&connect, head, tail, PINGREQ].map(web_socket_frame).concat();
        let _ = stream.write_all(&frames).await;
        let came = read_until_closed(&mut stream).await;
        let (mut at, mut reason) = (0, None);
        while let Some((packet, length)) = read::packet(&came[at..], case.version).expect("packets") {
            match packet {
                Packet::Connack(_) => {}
                Packet::Disconnect(code) => reason = Some(code),
                other => wrong.push(format!("{}: answered with {other:?}", case.name)),
            }
            at += length;
        }
        let is_right = reason.map_or(case.reasons.is_empty(), |code| case.reasons.contains(&code));
        if !is_right {
            wrong.push(format!("{}: closed with {reason:02x?}, expected {:02x?}", case.name, case.reasons));
        }
    }
    assert!(wrong.is_empty(), "{} reactions are wrong:\n{}", wrong.len(), wrong.join("\n"));
}

#[tokio::test]
async fn packet_may_exceed_its_websocket_frame() {
    let node = Node::start(NodeOptions::single("n1").set("listeners.ws.default.bind", "127.0.0.1:0")).await;
    let mut watcher = Raw::connect(node.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("#", 0).await;
    let mut stream = web_socket(node.listener("ws:default")).await;
    let long = PublishOut::new("t", &[7; 100], 0, 0).encode(Version::V311);
    let connect = Connect::v311("short").encode();
    stream.write_all(&[&connect[..], &long[..20]].map(web_socket_frame).concat()).await.unwrap();
    let mut connack = [0; 6];
    within_max_wait("a CONNACK", stream.read_exact(&mut connack)).await.unwrap();
    drop(stream);
    watcher.expect_silence().await;
}
