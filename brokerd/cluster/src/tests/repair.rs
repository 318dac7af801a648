//! Routes that differ from their owner's subscriptions. Their sums reveal the difference, and a repair corrects it.

use std::sync::Arc;

use super::super::RouteSum;
use super::node::{Node, connect};

fn remote_sum(node: &Node, of: &Node) -> RouteSum {
    node.core.route_sum(&node.peer(of))
}

fn local_sum(node: &Node) -> RouteSum {
    RouteSum::of(&node.core.parts.index.local_filters())
}

#[tokio::test]
async fn differing_routes_are_fetched_again() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    for (session, filter) in ["x", "y/+", "z/#"].into_iter().enumerate() {
        b.subscribe(filter, u32::try_from(session).unwrap());
    }
    connect(&[&a, &b]).await;
    assert_eq!(remote_sum(&a, &b), local_sum(&b));
    let slot = a.slot(&b);
    a.core.parts.index.remove_remote("x", slot);
    a.core.parts.index.add_remote("ghost", slot);
    assert_ne!(remote_sum(&a, &b), local_sum(&b), "the number is the same, the set is not");
    let mut texts = a.core.route_index_of(&a.peer(&b)).describe_filters(&b.core.parts.index.local_filters());
    texts.sort_unstable();
    assert_eq!(texts, ["(filters without a subscriber: 1)", "y/+", "z/#"].map(Arc::<str>::from));
    a.core.resync_routes(&a.peer(&b));
    assert!(a.floods(&b), "messages for `x` would be lost");
    a.until("it is in sync", || a.is_synced(&b)).await;
    assert_eq!(remote_sum(&a, &b), local_sum(&b));
}

#[tokio::test]
async fn owner_announces_missing_routes() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    b.subscribe("x", 1);
    b.subscribe("y", 2);
    connect(&[&a, &b]).await;
    b.core.routes.change(&"x".into(), false);
    b.core.routes.change(&"ghost".into(), true);
    a.until("it has heard the wrong word", || remote_sum(&a, &b).hash != local_sum(&b).hash).await;
    b.core.repair_local_routes();
    assert_eq!(b.core.routes.head().hash, local_sum(&b).hash);
    a.until("it has what there is", || remote_sum(&a, &b) == local_sum(&b)).await;
}
