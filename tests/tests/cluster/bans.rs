//! A ban at one node applies to all nodes, and closes the client's connection wherever it is.

use tests::cluster::Cluster;
use tests::packet::Connect;
use tests::raw::Raw;

#[tokio::test]
async fn ban_applies_on_every_node() {
    let cluster = Cluster::start_with(3, |options| options.set("auth.identities", "true")).await;
    let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
    let secret = first.ctl().run(&["users", "add", "pump"]).await.ok()["secret"].as_str().unwrap().to_owned();
    let login = |id: &str| Connect::v5(id).login("pump", &secret);
    let mut banned = Raw::connect(second.mqtt(), &login("pump-7")).await;
    let mut other = Raw::connect(second.mqtt(), &login("pump-8")).await;

    let told = first.ctl().run(&["banned", "add", "clientid", "pump-7", "--reason", "nonsense"]).await.ok();
    let nodes = told["nodes"].as_array().unwrap();
    assert_eq!((nodes.len(), nodes.iter().filter_map(|node| node["closed"].as_u64()).sum()), (3, 1), "{told}");
    assert_eq!(banned.expect_close().await, Some(0x87));
    other.ping().await;
    for node in &cluster.nodes {
        assert_eq!(Raw::try_connect(node.mqtt(), &login("pump-7")).await.1.code, 0x8a);
        let list = node.ctl().run(&["banned", "list", "--filter", "kind=client"]).await.ok();
        assert_eq!(
            (&list[0]["who"], &list[0]["reason"], list.as_array().unwrap().len()),
            (&"pump-7".into(), &"nonsense".into(), 1)
        );
    }

    third.ctl().run(&["banned", "delete", "client", "pump-7"]).await.ok();
    for node in &cluster.nodes {
        assert_eq!(Raw::try_connect(node.mqtt(), &login("pump-7")).await.1.code, 0);
    }
    assert_eq!(third.ctl().run(&["banned", "delete", "client", "pump-7"]).await.code, 4, "there is none any more");
}
