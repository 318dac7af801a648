//! Lists of sessions by name, and subscriptions that operators change.

use std::sync::Arc;

use super::*;

fn filters(node: &Node, ids: &[Arc<str>], behind: Option<&str>, limit: usize) -> Vec<(usize, String)> {
    let rows = node.runtime.block_on(node.workers.subscriptions_named(ids, behind.map(Into::into), limit));
    rows.into_iter().map(|(place, row)| (place, row.filter.to_string())).collect()
}

#[test]
fn lookup_by_id_keeps_request_order() {
    let node = Node::new(&[]);
    let names: [&'static str; 4] = [
        node.client_id_on_worker(0, "a"),
        node.client_id_on_worker(1, "b"),
        node.client_id_on_worker(0, "c"),
        node.client_id_on_worker(1, "d"),
    ];
    let _clients = names.map(|name| {
        let mut client = node.connect_as(name);
        client.subscribe("2", 0).subscribe("3", 0).subscribe("1", 0);
        client
    });
    let mut ids = node.runtime.block_on(node.workers.client_ids());
    ids.sort();
    assert_eq!(ids, names.map(Arc::from));
    for count in 0..6 {
        let first = node.runtime.block_on(node.workers.first_client_ids(count));
        assert_eq!(first, ids[..count.min(4)], "the first {count}");
    }
    ids.insert(1, "nobody".into());
    let views = node.runtime.block_on(node.workers.clients_named(&ids));
    let found: Vec<_> = views.iter().map(|(place, view)| (*place, &*view.client_id)).collect();
    assert_eq!(found, [(0, names[0]), (2, names[1]), (3, names[2]), (4, names[3])]);

    let all: Vec<_> =
        [0, 2, 3, 4].iter().flat_map(|place| ["1", "2", "3"].map(|filter| (*place, filter.to_owned()))).collect();
    for (behind, skip, limit) in
        [(None, 0, 100), (None, 0, 1), (None, 0, 5), (Some("2"), 2, 4), (Some("3"), 3, 7), (Some("0"), 0, 12)]
    {
        let wanted: Vec<_> = all.iter().skip(skip).take(limit).cloned().collect();
        assert_eq!(filters(&node, &ids, behind, limit), wanted, "{limit} behind {behind:?}");
    }
}

#[test]
fn operator_subscribes_and_unsubscribes_client() {
    let node = Node::new(&["mqtt.max_subscriptions=2"]);
    let mut client = node.connect_as("a");
    let subscribe = |id, filter: &str, qos| node.runtime.block_on(node.workers.subscribe(id, filter.into(), qos));
    let unsubscribe = |id, filter: &str| node.runtime.block_on(node.workers.unsubscribe(id, filter.into()));
    assert_eq!(subscribe("a", "t/+", 1), Some(Ok(())));
    let mut publisher = node.connect_as("b");
    publisher.send(packets::publish_with(V5, Q0, 0, false, "t/1", &[], "x"));
    assert!(client.line().starts_with("PUBLISH"), "it gets what it did not ask for");
    assert_eq!(unsubscribe("a", "t/+"), Some(true));
    assert_eq!(unsubscribe("a", "t/+"), Some(false));
    publisher.send(packets::publish_with(V5, Q0, 0, false, "t/1", &[], "x"));
    publisher.until_pong();
    assert_eq!(client.until_pong(), [""; 0]);

    assert_eq!((subscribe("nobody", "t", 0), unsubscribe("nobody", "t")), (None, None));
    for (filter, qos) in [("t/#/x", 0), ("", 0), ("t", 3)] {
        assert!(subscribe("a", filter, qos).unwrap().is_err(), "{filter} at {qos} was taken");
    }
    assert_eq!((subscribe("a", "1", 0), subscribe("a", "2", 0)), (Some(Ok(())), Some(Ok(()))));
    assert!(subscribe("a", "3", 0).unwrap().is_err(), "there is no room for more");
}
