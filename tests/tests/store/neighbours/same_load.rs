//! One tenant runs the same seeded load alone, beside a tenant that exhausts each shared pool, and beside a history that
//! is too large. It must notice no difference.

use tests::http_service::Service;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::seed::Rng;
use tests::wait::within_max_wait;
use tokio::sync::mpsc;

use super::{QUOTA_EXCEEDED, add_sleeper, connect, leave, resume, try_retain, with_tenants};

const ROUNDS: usize = 4;
/// Of delayed messages, retained messages and offline sessions.
const POOL_SIZE: usize = 40;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Neighbour {
    None,
    Tenant,
    History,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Delay,
    Retain,
    Sleep,
    SlowPacket,
    Webhook,
}

struct Site {
    node: Node,
    neighbour: Neighbour,
    webhook_requests: mpsc::Receiver<String>,
    _webhook: Service,
    /// The neighbour's connections with incomplete packets.
    stalled: Vec<Raw>,
    names: usize,
}

impl Site {
    async fn start(neighbour: Neighbour) -> Self {
        let (requests_tx, webhook_requests) = mpsc::channel(1000);
        let webhook = Service::start(move |body| {
            let is_taken = !body.contains("acme") && requests_tx.try_send(body.to_owned()).is_ok();
            (if is_taken { 200 } else { 429 }, String::new())
        })
        .await;
        let mut options = with_tenants(NodeOptions::single("n1"))
            .set("node.workers", "1")
            // The history must run short of room, and a disk has plenty.
            .set("persistence.backend", "memory")
            .set("node.max_memory", "256MiB")
            .set("mqtt.max_partial_bytes", "2MiB")
            .set("bridges.app.address", &webhook.url())
            .set("bridges.app.format", "single")
            .set("bridges.app.queue_bytes", "64KiB")
            .set("bridges.app.topic", "['+/readings']");
        for key in ["mqtt.max_delayed", "persistence.max_retained", "persistence.max_offline_sessions"] {
            options = options.set(key, &POOL_SIZE.to_string());
        }
        if neighbour == Neighbour::History {
            options = options.set("history.all.topic", "['#']").set("history.all.max_bytes", "1GiB");
        }
        let node = Node::start(options).await;
        Self { node, neighbour, webhook_requests, _webhook: webhook, stalled: Vec::new(), names: 0 }
    }

    fn new_name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{}", self.names)
    }

    /// The neighbour takes all that it can get of the pool that this step needs.
    async fn disturb(&mut self, step: Step) {
        let mut acme = connect(&self.node, "acme-main").await;
        match (self.neighbour, step) {
            (Neighbour::None, _) => {}
            (Neighbour::History, _) => {
                for _ in 0..20 {
                    acme.publish("pictures", &vec![0; 900_000], 1).await;
                }
            }
            (Neighbour::Tenant, Step::Delay) => {
                while acme.try_publish("$delayed/86400/lamp", b"on").await != QUOTA_EXCEEDED {}
            }
            (Neighbour::Tenant, Step::Retain) => {
                while try_retain(&mut acme, &self.new_name("state/"), b"on").await != QUOTA_EXCEEDED {}
            }
            (Neighbour::Tenant, Step::Sleep) => {
                for _ in 0..=POOL_SIZE {
                    let client_id = self.new_name("acme-");
                    add_sleeper(&self.node, &client_id, "orders").await;
                }
            }
            (Neighbour::Tenant, Step::SlowPacket) => self.send_incomplete_packets().await,
            (Neighbour::Tenant, Step::Webhook) => acme.publish_numbers("readings", 0..1500).await,
        }
    }

    /// Returns when the node has closed the first of these connections.
    async fn send_incomplete_packets(&mut self) {
        let packet = PublishOut::new("pictures", &vec![0; 400_000], 0, 0).encode(Version::V5);
        let first = self.stalled.len();
        for _ in 0..10 {
            let client_id = self.new_name("acme-");
            let mut camera = connect(&self.node, &client_id).await;
            camera.send(&packet[..300_000]).await;
            self.stalled.push(camera);
        }
        assert_eq!(self.stalled[first].expect_close().await, Some(QUOTA_EXCEEDED));
    }

    /// Returns what the tenant `bolt` sees.
    async fn run(&mut self, step: Step, round: usize, payload: &[u8]) -> String {
        let (mut device, connack) = Raw::try_connect(self.node.mqtt(), &Connect::v5("bolt-device")).await;
        if connack.code != 0 {
            return format!("refused with {:#x}", connack.code);
        }
        let mut watcher = connect(&self.node, "bolt-watcher").await;
        watcher.subscribe("live", 1).await;
        match step {
            Step::Delay => {
                self.disturb(step).await;
                let code = device.try_publish("$delayed/1/live", payload).await;
                if code != 0 { format!("{code:#x}") } else { watcher.receive().await.text().to_owned() }
            }
            Step::Retain => {
                self.disturb(step).await;
                let code = try_retain(&mut device, &format!("state/{round}"), payload).await;
                let output = self.node.ctl().run(&["retainer", "show", &format!("bolt/state/{round}")]).await;
                format!("{code:#x} {}", output.json["payload"])
            }
            Step::Sleep => {
                self.disturb(step).await;
                let client_id = format!("bolt-sleeper{round}");
                add_sleeper(&self.node, &client_id, &format!("orders/{round}")).await;
                device.publish(&format!("orders/{round}"), payload, 1).await;
                let (mut sleeper, is_present) = resume(&self.node, &client_id).await;
                let seen = if is_present { sleeper.receive().await.text().to_owned() } else { "no session".into() };
                leave(sleeper).await;
                seen
            }
            Step::SlowPacket => {
                let packet = PublishOut::new("live", payload, 1, 1).encode(Version::V5);
                device.send(&packet[..5]).await;
                watcher.ping().await;
                self.disturb(step).await;
                device.send(&packet[5..]).await;
                match device.next_packet().await {
                    Some(Packet::Puback(_, 0)) => watcher.receive().await.text().to_owned(),
                    other => format!("{other:?}"),
                }
            }
            Step::Webhook => {
                self.disturb(step).await;
                let code = device.try_publish("readings", payload).await;
                self.disturb(step).await;
                let body = within_max_wait("the reading of bolt", self.webhook_requests.recv()).await.unwrap();
                format!("{code:#x} {}", serde_json::from_str::<serde_json::Value>(&body).unwrap()["payload"])
            }
        }
    }
}

async fn run_load(seed: u64, neighbour: Neighbour) -> Vec<String> {
    let (mut rng, mut site) = (Rng::new(seed), Site::start(neighbour).await);
    let mut seen = Vec::new();
    for round in 0..ROUNDS {
        let mut steps = [Step::Delay, Step::Retain, Step::Sleep, Step::SlowPacket, Step::Webhook];
        rng.shuffle(&mut steps);
        for step in steps {
            let payload = rng.next().to_string().repeat(1 + rng.below(5));
            let result = site.run(step, round, payload.as_bytes()).await;
            assert!(neighbour != Neighbour::None || result.contains(&payload), "{step:?}: {result}");
            seen.push(format!("{step:?}: {result}"));
        }
    }
    if neighbour == Neighbour::History {
        tests::history::wait_for(&site.node, "the history has given way", |it| it["messages"].as_u64() < Some(250))
            .await;
    }
    seen
}

#[tokio::test]
async fn tenant_notices_no_neighbour() {
    let seed = Rng::from_env("neighbours").seed();
    let (alone, beside_tenant, beside_history) = tokio::join!(
        run_load(seed, Neighbour::None),
        run_load(seed, Neighbour::Tenant),
        run_load(seed, Neighbour::History)
    );
    assert_eq!(beside_tenant, alone, "seed {seed}");
    assert_eq!(beside_history, alone, "seed {seed}");
}
