//! A stateful firewall forgets the connections that a node has opened. These tests wait for the kernel's timers, and for
//! those of the firewall.

use std::net::SocketAddr;
use std::time::Duration;

use store::contract::{redis, servers};
use tests::cluster::Cluster;
use tests::http_service::Service;
use tests::mock_broker::MockBroker;
use tests::netns::{Firewall, with_hosts};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::pki::Pki;
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{eventually, within};
use tests::webhook::Recorder;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

/// The manual's limit.
const RECOVERY: Duration = Duration::from_secs(30);
/// Longer than the firewall's memory, and than the time after which a silent path counts as dead.
const LONG_PAUSE: Duration = Firewall::IDLE_TIMEOUT.saturating_add(Duration::from_secs(8));

/// `exchange` must pass one message with the given text.
async fn assert_recovers(firewall: &Firewall, mut exchange: impl AsyncFnMut(&str)) {
    within(RECOVERY, "the first message", exchange("first")).await;
    sleep(LONG_PAUSE).await;
    within(RECOVERY / 3, "a message after an idle time", exchange("after idle")).await;
    firewall.forget_all();
    within(RECOVERY, "a message into a dead connection", exchange("in flight")).await;
    firewall.forget_all();
    let late = async {
        sleep(RECOVERY / 2).await;
        exchange("late").await;
    };
    within(RECOVERY, "a message long after the firewall's restart", late).await;
}

async fn start(firewall: &Firewall, options: NodeOptions) -> Node {
    let node = Node::start(options).await;
    firewall.exempt(node.mqtt());
    node
}

async fn client(node: &Node, client_id: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(client_id)).await.timeout(4 * RECOVERY)
}

/// Skips duplicates of earlier messages.
async fn receive(subscriber: &mut Raw, text: &str) {
    while subscriber.receive().await.text() != text {}
}

/// Tries until a new connection gets a positive PUBACK.
async fn publish(node: &Node, connect: &Connect, text: &str) {
    eventually(RECOVERY, "the message is accepted", async || {
        let mut publisher = Raw::open(node.mqtt(), Version::V5).await.timeout(RECOVERY);
        publisher.send(&connect.encode()).await;
        publisher.send(&PublishOut::new("t", text.as_bytes(), 1, 1).encode(Version::V5)).await;
        match (publisher.next_packet().await, publisher.next_packet().await) {
            (_, Some(Packet::Puback(_, 0 | 0x10))) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

fn bridged(address: &str) -> NodeOptions {
    NodeOptions::single("n1").set("bridges.cloud.address", address).set("bridges.cloud.topic", "['t']")
}

fn peers_recover(peer_timeout: &'static str) {
    with_hosts(0, async move |network| {
        let firewall = Firewall::start(&network);
        let adjust =
            |node: NodeOptions| node.set("persistence.backend", "disk").set("cluster.peer_timeout", peer_timeout);
        let cluster = Cluster::start_with(3, adjust).await;
        cluster.nodes.iter().for_each(|node| firewall.exempt(node.mqtt()));
        let mut subscriber = client(&cluster.nodes[2], "subscriber").await;
        subscriber.subscribe("t", 1).await;
        assert_recovers(&firewall, async |text| {
            publish(&cluster.nodes[0], &Connect::v5("publisher"), text).await;
            receive(&mut subscriber, text).await;
        })
        .await;
    });
}

#[test]
#[ignore = "takes a minute"]
fn peers_recover_from_a_firewall() {
    peers_recover("2s");
}

#[test]
#[ignore = "takes 80 s"]
fn peers_with_a_long_timeout_recover_from_a_firewall() {
    peers_recover("60s");
}

async fn assert_store_recovers(firewall: &Firewall, options: NodeOptions) {
    let node = start(firewall, options).await;
    let mut sleeper = Raw::connect(node.mqtt(), &Connect::v5("sleeper").persistent()).await;
    sleeper.subscribe("t", 1).await;
    sleeper.disconnect().await;
    assert_recovers(firewall, async |text| publish(&node, &Connect::v5("publisher").persistent(), text).await).await;
    let mut sleeper = Raw::connect(node.mqtt(), &Connect::v5("sleeper").persistent()).await;
    for text in ["first", "after idle", "in flight", "late"] {
        receive(&mut sleeper, text).await;
    }
    sleeper.disconnect().await;
    // A connection that dies within a transaction leaves its locks on the server.
    for _ in 0..3 {
        let mut busy = client(&node, "busy").await;
        let load = tokio::spawn(async move {
            let message = PublishOut::new("t", b"load", 1, 1).encode(Version::V5);
            busy.send(&message).await;
            while let Some(Packet::Puback(..)) = busy.next_packet().await {
                busy.send(&message).await;
            }
        });
        firewall.forget_all();
        publish(&node, &Connect::v5("publisher").persistent(), "under load").await;
        load.abort();
    }
}

#[test]
#[ignore = "takes 90 s"]
fn redis_store_recovers_from_a_firewall() {
    with_hosts(0, async |network| {
        let firewall = Firewall::start(&network);
        let _server = redis::Server::with(&["--port", "6379", "--bind", "127.0.0.1"]);
        let options = NodeOptions::single("n1").set("persistence.backend", "redis");
        assert_store_recovers(&firewall, options.set("persistence.redis.address", "redis://127.0.0.1:6379")).await;
    });
}

fn sql_store_recovers(kind: servers::Kind, backend: &'static str) {
    with_hosts(0, async move |network| {
        let (firewall, pki) = (Firewall::start(&network), Pki::new());
        let (server, address) = servers::Server::start_with_tls(kind, &pki.read("server.pem"), &pki.read("server.key"));
        let key = |name: &str| format!("persistence.{backend}.{name}");
        let options = NodeOptions::single("n1")
            .set("persistence.backend", backend)
            .set(&key("address"), &address)
            .set(&key("database"), &server.database())
            .set(&key("user"), server.user());
        assert_store_recovers(&firewall, options).await;
    });
}

#[test]
#[ignore = "takes 90 s"]
fn postgres_store_recovers_from_a_firewall() {
    sql_store_recovers(servers::Kind::Postgres, "postgres");
}

#[test]
#[ignore = "takes 90 s"]
fn mysql_store_recovers_from_a_firewall() {
    sql_store_recovers(servers::Kind::Mariadb, "mysql");
}

#[test]
#[ignore = "takes 80 s"]
fn mqtt_bridge_recovers_from_a_firewall() {
    with_hosts(0, async |network| {
        let firewall = Firewall::start(&network);
        let cloud = start(&firewall, NodeOptions::single("cloud").set("listeners.tcp.far.bind", "127.0.0.1:0")).await;
        let far: SocketAddr = cloud.listener("tcp:far");
        let node = start(&firewall, bridged(&format!("mqtt://{far}")).set("bridges.cloud.timeout", "5m")).await;
        let mut subscriber = client(&cloud, "subscriber").await;
        subscriber.subscribe("t", 1).await;
        assert_recovers(&firewall, async |text| {
            publish(&node, &Connect::v5("publisher"), text).await;
            receive(&mut subscriber, text).await;
        })
        .await;
    });
}

/// Opens a tunnel to `target` for each request.
async fn run_proxy(listener: TcpListener, target: SocketAddr) {
    while let Ok((mut near, _)) = listener.accept().await {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(near.read_u8().await.unwrap());
        }
        near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let mut far = TcpStream::connect(target).await.unwrap();
        tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
    }
}

#[test]
#[ignore = "takes 30 s"]
fn idle_bridges_keep_working_with_a_firewall_behind_their_proxy() {
    with_hosts(0, async |network| {
        let firewall = Firewall::start(&network);
        let cloud = start(&firewall, NodeOptions::single("cloud").set("listeners.tcp.far.bind", "127.0.0.1:0")).await;
        let mut webhook = Recorder::start(|_| 200).await;
        let mut options = NodeOptions::single("n1");
        for (name, target) in [("mqtt", cloud.listener("tcp:far")), ("http", webhook.address())] {
            let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
            options = options
                .set(&format!("bridges.{name}.address"), &format!("{name}://{target}"))
                .set(&format!("bridges.{name}.topic"), "['t']")
                .set(&format!("bridges.{name}.proxy"), &format!("http://{}", proxy.local_addr().unwrap()));
            tokio::spawn(run_proxy(proxy, target));
        }
        let node = start(&firewall, options).await;
        let mut subscriber = client(&cloud, "subscriber").await;
        subscriber.subscribe("t", 1).await;
        for (pause, text) in [(Duration::ZERO, "first"), (LONG_PAUSE, "after idle")] {
            sleep(pause).await;
            publish(&node, &Connect::v5("publisher"), text).await;
            within(RECOVERY / 3, text, async {
                receive(&mut subscriber, text).await;
                while !webhook.next().await.text().contains(text) {}
            })
            .await;
        }
    });
}

#[test]
#[ignore = "takes 80 s"]
fn webhook_recovers_from_a_firewall() {
    with_hosts(0, async |network| {
        let firewall = Firewall::start(&network);
        let mut webhook = Recorder::start(|_| 200).await;
        let node = start(&firewall, bridged(&format!("http://{}", webhook.address()))).await;
        assert_recovers(&firewall, async |text| {
            publish(&node, &Connect::v5("publisher"), text).await;
            while !webhook.next().await.text().contains(text) {}
        })
        .await;
    });
}

#[test]
#[ignore = "takes 80 s"]
fn http_backend_recovers_from_a_firewall() {
    with_hosts(0, async |network| {
        let firewall = Firewall::start(&network);
        let service = Service::start(|_| (200, r#"{"result":"allow"}"#.to_owned())).await;
        let options = NodeOptions::single("n1").set("auth.http.url", &service.url()).set("auth.http.timeout", "1m");
        let node = start(&firewall, options.set("authz.no_match", "allow")).await;
        // Each login is new, so that no cache answers it.
        assert_recovers(&firewall, async |text| publish(&node, &Connect::v5("pump").login("pump", text), text).await)
            .await;
        assert!(service.connections() > 2);
    });
}

#[test]
#[ignore = "takes 70 s"]
fn bridge_keeps_its_connection_to_a_broker_that_reads_nothing() {
    const MESSAGES: u8 = 8;
    with_hosts(0, async |network| {
        let firewall = Firewall::start(&network);
        let cloud = MockBroker::start().await;
        firewall.exempt(cloud.address());
        let options = bridged(&format!("mqtt://{}", cloud.address())).set("bridges.cloud.timeout", "5m");
        let node = start(&firewall, options).await;
        let mut connection = cloud.accept(&[]).await;
        let mut publisher = client(&node, "publisher").await;
        publisher.publish("t", b"first", 1).await;
        let first = connection.message().await.unwrap();
        connection.acknowledge(&first).await;
        for number in 0..MESSAGES {
            publisher.publish("t", &vec![number; 500_000], 1).await;
        }
        // The pause between two window probes grows beyond 20 s.
        sleep(2 * RECOVERY + Duration::from_secs(5)).await;
        for number in 0..MESSAGES {
            let message = connection.message().await.expect("an open connection");
            assert_eq!(message.payload[0], number);
            connection.acknowledge(&message).await;
        }
        assert!(!cloud.has_pending().await);
    });
}
