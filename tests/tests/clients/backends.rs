use std::net::SocketAddr;

use tests::balancer::{Balancer, LB_LISTENER};
use tests::cluster::{Cluster, metric};
use tests::node::NodeOptions;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

pub(crate) struct Backends {
    pub(crate) cluster: Cluster,
}

pub(crate) struct RoutedClient {
    pub(crate) client: Raw,
    pub(crate) node: String,
}

impl Backends {
    pub(crate) async fn start() -> Self {
        Self::start_with(|options| options).await
    }

    pub(crate) async fn start_with(change: impl Fn(NodeOptions) -> NodeOptions) -> Self {
        let cluster = Cluster::start_with(2, |options| {
            change(options)
                .set("health.listen", "127.0.0.1:0")
                .set("listeners.tcp.balanced.bind", "127.0.0.1:0")
                .set("listeners.tcp.balanced.proxy_protocol", "true")
                .set("listeners.tcp.balanced.allow_anonymous", "true")
        });
        Self { cluster: cluster.await }
    }

    async fn client_row(&self, at: usize, client_id: &str) -> serde_json::Value {
        let what = format!("{client_id} is listed once");
        eventually(MAX_WAIT, &what, async || {
            let rows = self.cluster.nodes[at].ctl().run(&["clients", "list"]).await.ok();
            let rows = rows.as_array().cloned().unwrap_or_default();
            match rows.iter().filter(|row| row["clientid"] == client_id).collect::<Vec<_>>()[..] {
                [row] => Ok(row.clone()),
                _ => Err(format!("{rows:?}")),
            }
        })
        .await
    }

    /// Connects clients through the balancer until each node has one. Sorted by the name of the node.
    pub(crate) async fn connect_to_each(&self, balancer: &Balancer) -> [RoutedClient; 2] {
        let mut placed: Vec<RoutedClient> = vec![];
        for number in 1..=40 {
            let (client_id, from) = (format!("placed{number}"), SocketAddr::from(([127, 0, 2, number], 0)));
            let (client, _) = Raw::connect_from(from, balancer.address(), &Connect::v5(&client_id)).await;
            let node = self.client_row(0, &client_id).await["node"].as_str().unwrap().to_owned();
            if placed.iter().all(|other| other.node != node) {
                placed.push(RoutedClient { client, node });
            }
            placed.sort_by(|a, b| a.node.cmp(&b.node));
            if let Ok(both) = <[RoutedClient; 2]>::try_from(std::mem::take(&mut placed)).map_err(|few| placed = few) {
                return both;
            }
        }
        panic!("forty clients, and all on {}", placed[0].node);
    }

    pub(crate) async fn check_client_addresses(&self, balancer: &Balancer) {
        let from = SocketAddr::from(([127, 0, 0, 7], 0));
        for number in 0..4 {
            let client_id = format!("far{number}");
            let (client, _) = Raw::connect_from(from, balancer.address(), &Connect::v311(&client_id)).await;
            let row = self.client_row(1, &client_id).await;
            assert_eq!(row["peername"], client.local_address().to_string(), "{row}");
            assert_eq!(row["listener"], LB_LISTENER, "{row}");
        }
    }

    pub(crate) async fn check_delivery(&self, balancer: &Balancer) {
        let [mut here, mut there] = self.connect_to_each(balancer).await;
        there.client.subscribe("balanced", 2).await;
        for qos in 0..=2 {
            here.client.publish("balanced", &[b'0' + qos], qos).await;
            let came = there.client.receive().await;
            assert_eq!((came.text(), came.qos), (&*qos.to_string(), qos));
        }
    }

    /// Clients of all versions leave, and return in the opposite order. `address` is that of a client in a round.
    pub(crate) async fn check_clients_return(&self, balancer: &Balancer, address: impl Fn(u8, u8) -> [u8; 4]) {
        for (round, numbers) in [(0, (1..=40).collect::<Vec<u8>>()), (1, (1..=40).rev().collect())] {
            let mut clients = Vec::new();
            for number in numbers {
                let client_id = format!("{}{number}", "device-".repeat(12));
                let connect = if number % 2 == 0 { Connect::v5(&client_id) } else { Connect::v311(&client_id) };
                let from = SocketAddr::from((address(round, number), 0));
                let (client, connack) = Raw::connect_from(from, balancer.address(), &connect.persistent()).await;
                assert_eq!(connack.session_present, round == 1);
                clients.push(client);
            }
            for client in clients {
                client.disconnect().await;
            }
        }
        for node in &self.cluster.nodes {
            assert!(metric(node, "client.connected").await > 0, "{} has got no client", node.name());
            assert_eq!(metric(node, "session.followed").await, 0, "sessions have moved to {}", node.name());
        }
    }

    /// Kills the first node, which has a client. `is_known` waits until the balancer notices, if that is possible.
    pub(crate) async fn check_failover(&mut self, balancer: &Balancer, is_known: impl AsyncFnOnce()) {
        let [mut orphan, mut witness] = self.connect_to_each(balancer).await;
        assert_eq!((&*orphan.node, &*witness.node), ("n1", "n2"));
        self.cluster.nodes[0].kill9();
        is_known().await;
        assert_eq!(orphan.client.expect_close().await, None, "the client of the node that was killed");
        for number in 0..6 {
            let client_id = format!("new{number}");
            Raw::connect(balancer.address(), &Connect::v311(&client_id)).await.ping().await;
        }
        assert!(witness.client.ping().await.is_empty(), "the client of the other node is still served");
    }
}
