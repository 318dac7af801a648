//! Two tenants use the same user names, client ids and topics on three nodes, in random order. Each must see a broker of
//! its own, also across a failover, a reload and a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde_json::json;
use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Will};
use tests::raw::Raw;
use tests::read::{Packet, Publish};
use tests::seed::Rng;
use tests::tokens::Tokens;
use tests::wait::eventually;

use crate::lost_node::{FAILOVER_TIMEOUT, wait_for_replicas};

const TENANTS: [&str; 2] = ["acme", "bolt"];
/// The first is the only member of a shared group, and the second has an exclusive subscription. The last is always
/// connected, and subscribes to everything.
const CLIENTS: usize = 4;
const WATCHER: usize = CLIENTS - 1;
const TOPICS: [&str; 4] = ["a/1", "a/2", "b/1", "tenants/bolt/a/1"];
const FILTERS: [&str; 4] = ["#", "+/1", "a/#", "tenants/+/a/1"];
const OWN_FILTERS: [&str; CLIENTS] = ["$share/g/a/1", "$exclusive/b/1", "$queue/a/2", "#"];
const STEPS: usize = 80;

#[derive(Default)]
struct Client {
    connection: Option<(usize, Raw)>,
    has_session: bool,
    filters: BTreeSet<&'static str>,
    /// The payloads that it must get.
    expected: BTreeSet<String>,
    will: String,
}

/// The model of one tenant.
#[derive(Default)]
struct Tenant {
    name: &'static str,
    clients: [Client; CLIENTS],
    retained: BTreeMap<&'static str, String>,
    messages: u32,
    received: u32,
}

struct Site {
    cluster: Cluster,
    tokens: Tokens,
    file: tempfile::NamedTempFile,
}

fn config(tokens: &Tokens, max_connections: u32) -> String {
    let listener = |name: &str, tenant: &str| {
        format!(
            "[listeners.tcp.{name}]\nbind = '127.0.0.1:0'\ntenant = '{tenant}'\nmountpoint = 'tenants/${{tenant}}/'\n"
        )
    };
    let listeners = [listener("shared", "${client_attrs.org}"), listener("acme", "acme"), listener("bolt", "bolt")];
    format!(
        "auth.identities = true\nauthz.no_match = 'allow'\nmqtt.exclusive_subscription = true\n\
         tenants = {{ separate_client_ids = true, max_connections = {max_connections} }}\n\
         client_attrs = [{{ name = 'org', claim = 'org' }}]\n{}{}tenant = 'org'\n",
        listeners.concat(),
        tokens.config_section()
    )
}

impl Site {
    /// Only a single node imports an archive, so the others join afterwards.
    async fn start_cluster(file: &tempfile::NamedTempFile, archive: Option<&str>) -> Cluster {
        let options = |name: &str, seeds: &[SocketAddr]| {
            let node = NodeOptions { config_file: Some(file.path().into()), ..NodeOptions::clustered(name, seeds) };
            node.set("persistence.backend", "disk").set("persistence.replicas", "1").set("cluster.down_after", "2s")
        };
        let first = Node::start(options("n1", &[])).await;
        if let Some(archive) = archive {
            first.ctl().run(&["data", "import", archive]).await.ok();
        }
        let seeds = [first.cluster()];
        let (second, third) = tokio::join!(Node::start(options("n2", &seeds)), Node::start(options("n3", &seeds)));
        let cluster = Cluster { nodes: vec![first, second, third] };
        cluster.wait_until_all_up().await;
        wait_for_replicas(&cluster, "1").await;
        cluster
    }

    async fn start() -> Self {
        let (tokens, file) = (Tokens::default(), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, config(&tokens, 1000)).unwrap();
        Self { cluster: Self::start_cluster(&file, None).await, tokens, file }
    }

    /// A tenant's own port and the shared one lead to the same sessions.
    async fn connect(&self, node: usize, tenant: &str, connect: Connect, is_shared_port: bool) -> (Raw, bool) {
        let address =
            self.cluster.nodes[node].listener(&format!("tcp:{}", if is_shared_port { "shared" } else { tenant }));
        let connect = connect.login("ann", &self.tokens.issue_with("ann", &json!({ "org": tenant })));
        eventually(FAILOVER_TIMEOUT, "the node accepts the client", async || {
            let mut client = Raw::open(address, connect.version).await.timeout(FAILOVER_TIMEOUT);
            client.send(&connect.encode()).await;
            match client.next_packet().await {
                Some(Packet::Connack(connack)) if connack.code == 0 => Ok((client, connack.session_present)),
                Some(Packet::Connack(connack)) if connack.code == 0x87 => panic!("{tenant}: its client id is taken"),
                other => Err(format!("{other:?}")),
            }
        })
        .await
    }
}

impl Tenant {
    /// A payload names its tenant and its topic.
    fn payload(&mut self, topic: &str) -> String {
        self.messages += 1;
        format!("{} {topic} {}", self.name, self.messages)
    }

    fn check(&mut self, client: usize, message: &Publish) {
        assert!(message.text().starts_with(&format!("{} {} ", self.name, message.topic)), "{}: {message:?}", self.name);
        self.received += u32::from(self.clients[client].expected.remove(message.text()));
    }

    fn expect(&mut self, topic: &str, payload: &str) {
        let matches = |filter: &&str| {
            let prefixes = ["$share/g/", "$exclusive/", "$queue/"];
            let plain = prefixes.iter().find_map(|prefix| filter.strip_prefix(prefix)).unwrap_or(filter);
            mqtt::topic::matches(plain, topic)
        };
        for client in self.clients.iter_mut().filter(|client| client.filters.iter().any(matches)) {
            client.expected.insert(payload.to_owned());
        }
    }

    /// Receives all that a connected client must get. It fails if the client was disconnected.
    async fn settle(&mut self, client: usize) {
        let Some((node, mut connection)) = self.clients[client].connection.take() else { return };
        while !self.clients[client].expected.is_empty() {
            self.check(client, &connection.receive().await);
        }
        for packet in connection.ping().await {
            let Packet::Publish(message) = packet else { panic!("{}: {packet:?}", self.name) };
            connection.complete_delivery(&message).await;
            self.check(client, &message);
        }
        self.clients[client].connection = Some((node, connection));
    }

    async fn connect(&mut self, site: &Site, client: usize, node: usize, rng: &mut Rng) {
        self.settle(client).await;
        let (will, clean) = (self.payload("will"), client != WATCHER && rng.below(5) == 0);
        let connect =
            Connect { clean, ..Connect::v5(&format!("gw-{client}")).persistent().will(Will::new("will", &will)) };
        let (connection, is_resumed) = site.connect(node, self.name, connect, rng.below(2) == 0).await;
        let model = &mut self.clients[client];
        assert_eq!(is_resumed, model.has_session && !clean, "the session of {} gw-{client}", self.name);
        if clean {
            *model = Client::default();
        }
        (model.connection, model.has_session, model.will) = (Some((node, connection)), true, will);
    }

    async fn subscribe(&mut self, client: usize, filter: &'static str) {
        let model = &mut self.clients[client];
        assert_eq!(model.connection.as_mut().unwrap().1.subscribe(filter, 1).await, 1, "{} {filter}", self.name);
        model.filters.insert(filter);
    }

    async fn publish(&mut self, client: usize, rng: &mut Rng) {
        let (topic, kind) = (*rng.pick(&TOPICS), rng.below(12));
        let (payload, delayed) = (self.payload(topic), format!("$delayed/1/{topic}"));
        let connection = &mut self.clients[client].connection.as_mut().unwrap().1;
        let (id, qos) = (connection.next_packet_id(), 1 + rng.below(2) as u8);
        let publish = PublishOut::new(if kind == 0 { &delayed } else { topic }, payload.as_bytes(), qos, id);
        connection.publish_packet(PublishOut { retain: kind > 8, ..publish }).await;
        if kind == 0 {
            self.clients[WATCHER].expected.insert(payload); // the others may subscribe or leave before it is due
            return;
        }
        self.expect(topic, &payload);
        if kind > 8 {
            self.retained.insert(topic, payload);
        }
    }

    async fn step(&mut self, site: &Site, nodes: &[usize], rng: &mut Rng) {
        let client = rng.below(WATCHER);
        if self.clients[client].connection.is_none() {
            return self.connect(site, client, *rng.pick(nodes), rng).await;
        }
        match rng.below(12) {
            0 => self.connect(site, client, *rng.pick(nodes), rng).await,
            1 => self.clients[client].connection.take().unwrap().1.disconnect().await,
            2 => {
                self.settle(client).await;
                self.clients[client].connection.take().unwrap().1.abort();
                let will = self.clients[client].will.clone();
                self.clients[WATCHER].expected.insert(will);
                self.settle(WATCHER).await;
            }
            3 | 4 => self.subscribe(client, FILTERS[rng.below(FILTERS.len())]).await,
            5 => self.subscribe(client, OWN_FILTERS[client]).await,
            _ => self.publish(client, rng).await,
        }
    }

    async fn check_retained(&self, site: &Site, node: usize) {
        eventually(FAILOVER_TIMEOUT, "a new client gets the tenant's retained messages", async || {
            let (mut reader, _) = site.connect(node, self.name, Connect::v5("reader"), true).await;
            reader.subscribe("#", 0).await;
            let packets = reader.ping().await;
            reader.disconnect().await;
            let texts = packets.iter().map(|it| if let Packet::Publish(it) = it { it.text() } else { "" });
            let (found, wanted): (BTreeSet<_>, _) =
                (texts.collect(), self.retained.values().map(String::as_str).collect());
            assert!(found.iter().all(|text| text.starts_with(self.name)), "{}: {found:?}", self.name);
            if found == wanted { Ok(()) } else { Err(format!("{found:?} instead of {wanted:?}")) }
        })
        .await;
    }
}

async fn play(site: &Site, tenants: &mut [Tenant; 2], nodes: &[usize], rng: &mut Rng) {
    for tenant in tenants.iter_mut().filter(|tenant| tenant.clients[WATCHER].connection.is_none()) {
        tenant.connect(site, WATCHER, *rng.pick(nodes), rng).await;
        tenant.subscribe(WATCHER, OWN_FILTERS[WATCHER]).await;
    }
    for _ in 0..STEPS {
        tenants[rng.below(2)].step(site, nodes, rng).await;
    }
    for tenant in tenants {
        for client in 0..CLIENTS {
            tenant.settle(client).await;
        }
        tenant.check_retained(site, *rng.pick(nodes)).await;
    }
}

fn drop_connections(tenants: &mut [Tenant; 2], is_lost: impl Fn(usize) -> bool) {
    for client in tenants.iter_mut().flat_map(|tenant| &mut tenant.clients) {
        client.connection.take_if(|(node, _)| is_lost(*node));
    }
}

#[derive(Debug)]
enum Event {
    Failover,
    Reload,
    Restore,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tenants_with_equal_names_never_meet() {
    let (mut rng, mut site) = (Rng::from_env("tenants"), Site::start().await);
    let mut tenants = TENANTS.map(|name| Tenant { name, ..Tenant::default() });
    let mut events = [Event::Failover, Event::Reload, Event::Restore];
    rng.shuffle(&mut events);
    for event in events {
        play(&site, &mut tenants, &[0, 1, 2], &mut rng).await;
        println!("{event:?}");
        match event {
            Event::Failover => {
                let lost = rng.below(3);
                site.cluster.nodes[lost].kill9();
                drop_connections(&mut tenants, |node| node == lost);
                play(&site, &mut tenants, &[(lost + 1) % 3, (lost + 2) % 3], &mut rng).await;
                site.cluster.nodes[lost].restart().await;
                site.cluster.wait_until_all_up().await;
                wait_for_replicas(&site.cluster, "1").await;
            }
            Event::Reload => {
                std::fs::write(&site.file, config(&site.tokens, 2000)).unwrap();
                site.cluster.nodes[0].ctl().run(&["conf", "reload"]).await.ok();
            }
            Event::Restore => {
                let directory = tempfile::tempdir().unwrap();
                let archive = directory.path().join("backup").display().to_string();
                site.cluster.nodes[0].ctl().run(&["data", "export", &archive]).await.ok();
                site.cluster.nodes.clear();
                drop_connections(&mut tenants, |_| true);
                site.cluster = Site::start_cluster(&site.file, Some(&archive)).await;
            }
        }
    }
    play(&site, &mut tenants, &[0, 1, 2], &mut rng).await;
    assert!(tenants.iter().all(|tenant| tenant.received > 20), "too few messages to show anything");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_of_another_mountpoint_ends_on_any_node() {
    let tokens = Tokens::default();
    let adjust = |node| {
        let node = tokens.configure(node).set("listeners.tcp.default.mountpoint", "${client_attrs.site}/");
        node.set("persistence.backend", "disk").set("persistence.replicas", "1")
    };
    let mut cluster = Cluster::start_with(3, adjust).await;
    wait_for_replicas(&cluster, "1").await;
    let at = |id: &str, site: &str| {
        Connect::v5(id)
            .persistent()
            .login("ann", &tokens.issue_with("ann", &json!({ "client_attrs": { "site": site } })))
    };
    for (round, (from, to)) in [(0, 0), (0, 1), (1, 1)].into_iter().enumerate() {
        let id = format!("gw-{round}");
        let mut old = Raw::connect(cluster.nodes[from].mqtt(), &at(&id, "north")).await;
        old.subscribe("t", 1).await;
        old.disconnect().await;
        let mut publisher = Raw::connect(cluster.nodes[2].mqtt(), &at("publisher", "north")).await;
        publisher.publish("t", b"for the north", 1).await;
        if round == 2 {
            cluster.nodes[from].restart().await;
            wait_for_replicas(&cluster, "1").await;
        }
        let (mut new, connack) = Raw::connect_with_ack(cluster.nodes[to].mqtt(), &at(&id, "south")).await;
        publisher.publish("t", b"for the north", 1).await;
        assert!(!connack.session_present);
        new.expect_silence().await;
        new.disconnect().await;
        assert!(Raw::connect_with_ack(cluster.nodes[2].mqtt(), &at(&id, "south")).await.1.session_present);
    }
}
