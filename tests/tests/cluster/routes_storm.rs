//! After any storm of subscribes, unsubscribes, disconnects and takeovers, the route table of every node contains
//! exactly the live subscriptions.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use proto::admin::ListQuestion;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use tests::admin::Admin;
use tests::cluster::{Cluster, wait_for_route_sync, wait_for_routes};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::seed::Rng;

const CLIENTS: usize = 24;
const STEPS: usize = 60;
const FILTERS: [&str; 12] = ["a", "a/b", "a/+", "a/#", "+/b", "#", "a/b/c", "+/+/c", "d/e", "d/#", "/", "d//e"];

struct RoamingClient {
    id: String,
    addresses: Vec<SocketAddr>,
    connected: Option<(usize, Raw)>,
    filters: BTreeSet<&'static str>,
    rng: Rng,
}

impl RoamingClient {
    async fn connect(&mut self) {
        let node = self.rng.below(self.addresses.len());
        let client = Raw::connect(self.addresses[node], &Connect::v5(&self.id)).await;
        if let Some((_, mut taken_over)) = self.connected.replace((node, client)) {
            assert_eq!(taken_over.expect_close().await, Some(0x8e), "{} is taken over", self.id);
        }
        self.filters.clear(); // a clean start
    }

    async fn step(&mut self) {
        let filter = *self.rng.pick(&FILTERS);
        let action = self.rng.below(10);
        let Some((_, client)) = &mut self.connected else {
            return self.connect().await;
        };
        match action {
            0..=4 => {
                assert!(client.subscribe(filter, 1).await <= 1, "SUBACK for `{filter}`");
                self.filters.insert(filter);
            }
            5..=6 => {
                client.unsubscribe(filter).await;
                self.filters.remove(filter);
            }
            7 => self.connect().await, // a takeover
            8 => self.leave(true).await,
            _ => self.leave(false).await,
        }
    }

    async fn leave(&mut self, is_polite: bool) {
        let Some((_, client)) = self.connected.take() else { return };
        self.filters.clear();
        if is_polite {
            client.disconnect().await;
        } else {
            client.abort();
        }
    }

    async fn run_all_steps(mut self) -> Self {
        for _ in 0..STEPS {
            self.step().await;
        }
        self
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_are_the_live_subscriptions_on_every_node() {
    let mut chance = Rng::from_env("storm of routes");
    let cluster = Cluster::start(3).await;
    let addresses: Vec<_> = cluster.nodes.iter().map(tests::node::Node::mqtt).collect();
    let storms: Vec<_> = (0..CLIENTS)
        .map(|number| RoamingClient {
            id: format!("roamer{number}"),
            addresses: addresses.clone(),
            connected: None,
            filters: BTreeSet::new(),
            rng: chance.fork(),
        })
        .map(|roamer| tokio::spawn(roamer.run_all_steps()))
        .collect();
    let mut roamers = vec![];
    for storm in storms {
        roamers.push(storm.await.expect("a client that was not surprised"));
    }

    let mut live = BTreeSet::new();
    for roamer in &roamers {
        let Some((node, _)) = &roamer.connected else { continue };
        let name = cluster.nodes[*node].name();
        live.extend(roamer.filters.iter().map(|filter| ((*filter).to_owned(), name.to_owned())));
    }
    let live: Vec<_> = live.into_iter().collect();
    assert!(!live.is_empty());
    for node in &cluster.nodes {
        wait_for_routes(node, live.clone()).await;
        wait_for_route_sync(node, &live).await;
    }
    for roamer in &mut roamers {
        let is_polite = chance.below(2) == 0;
        roamer.leave(is_polite).await;
    }
    for node in &cluster.nodes {
        wait_for_routes(node, vec![]).await;
        wait_for_route_sync(node, &[]).await;
    }
}

#[tokio::test]
async fn route_filters_come_from_their_owner() {
    let mut cluster = Cluster::start(2).await;
    let mut client = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("devices")).await;
    let filters: BTreeSet<String> = (0..2_100).map(|number| format!("device/{number}")).collect(); // more than a page
    for filter in &filters {
        assert_eq!(client.subscribe(filter, 0).await, 0);
    }
    let mut admin = Admin::connect(&cluster.nodes[0].admin_socket()).await.expect("n1 answers");
    let question = Question::RoutesOf(ListQuestion { only: Some("n2".into()), ..ListQuestion::default() });
    let answers = admin.query(question.clone()).await.expect("n2 knows its routes");
    let topics = |answer| if let Answer::Topics(topics) = answer { topics.rows } else { Vec::new() };
    assert_eq!(answers.into_iter().flat_map(topics).collect::<BTreeSet<_>>(), filters);
    cluster.nodes[1].kill9();
    let refusal = admin.query(question).await.expect_err("n2 is gone");
    assert!(refusal.contains("only `n2` knows"), "{refusal}");
}
