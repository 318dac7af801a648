//! Random histories of subscriptions with links that are cut. In the end, every node's table matches the subscriptions.
//! A subscription reported as live always has a route or a flood on every other node.

use std::collections::BTreeSet;

use brokerd_base::router::{Forward, Ticket};

use super::node::{Node, connect};

/// A linear congruential generator. The same seed gives the same history.
struct Rng(u64);

impl Rng {
    fn below(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % sides
    }
}

/// Whether a message published at `at` reaches `owner`'s subscribers of a filter, by a route or a flood.
fn reaches(at: &Node, owner: &Node, filter: &str) -> bool {
    let slot = at.slot(owner);
    at.core.flood().contains(slot) || at.core.parts.index.holders(filter).1.contains(slot)
}

async fn run_route_churn(seed: u64) {
    let nodes = [Node::start("a").await, Node::start("b").await, Node::start("c").await];
    connect(&nodes.each_ref()).await;
    let mut dice = Rng(seed);
    let mut subscribed: [BTreeSet<String>; 3] = Default::default();
    for step in 0..600 {
        let (who, filter) = (dice.below(3) as usize, format!("t/{}", dice.below(40)));
        let (node, other) = (&nodes[who], &nodes[(who + 1 + dice.below(2) as usize) % 3]);
        if dice.below(30) == 0 {
            node.close_links(other);
        }
        if subscribed[who].remove(&filter) {
            node.unsubscribe(&filter, 1);
            continue;
        }
        let version = node.subscribe(&filter, 1);
        subscribed[who].insert(filter.clone());
        if dice.below(4) > 0 {
            continue; // no ticket waits for this subscription
        }
        let ticket = Ticket::new(0, step);
        let is_settled = || node.settled().iter().any(|(token, _)| *token == step);
        if !node.core.when_live(version, ticket) {
            node.until("its ticket is settled", is_settled).await;
        }
        for at in nodes.iter().filter(|at| at.name != node.name) {
            assert!(
                reaches(at, node, &filter),
                "seed {seed}, step {step}: `{}` neither has `{filter}` of `{}` nor floods",
                at.name,
                node.name
            );
        }
    }
    for (owner, expected) in nodes.iter().zip(&subscribed) {
        for at in nodes.iter().filter(|at| at.name != owner.name) {
            let slot = at.slot(owner);
            at.until("it has the rows", || at.peer(owner).remote.lock().head() == owner.core.routes.head()).await;
            let filters = (0..40).map(|number| format!("t/{number}"));
            let is_held = |filter: &String| at.core.parts.index.holders(filter).1.contains(slot);
            let held: BTreeSet<String> = filters.filter(is_held).collect();
            assert_eq!(&held, expected, "seed {seed}: `{}`'s rows at `{}`", owner.name, at.name);
        }
        assert_eq!(owner.count("cluster.suback.timed_out"), 0, "seed {seed}");
    }
}

#[tokio::test]
async fn route_tables_converge_after_storm() {
    for seed in [1, 2, 3] {
        run_route_churn(seed).await;
    }
}
