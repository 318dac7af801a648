//! A cluster in which one node speaks the previous version of the peer protocol. It supports everything that this
//! version knows.

use tests::cluster::Cluster;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::MAX_WAIT;

async fn mixed_cluster() -> Cluster {
    let previous = |options: tests::node::NodeOptions| {
        if options.name == "n3" { options.set("cluster.protocol", "1") } else { options }
    };
    Cluster::start_with(3, previous).await
}

#[tokio::test]
async fn previous_version_exchanges_messages() {
    let cluster = mixed_cluster().await;
    for (from, to) in [(2, 0), (0, 2), (1, 2), (2, 1)] {
        let (filter, topic) = (format!("from/{from}/{to}/+"), format!("from/{from}/{to}/x"));
        let mut subscriber = Raw::connect(cluster.nodes[to].mqtt(), &Connect::v5("subscriber")).await;
        assert_eq!(subscriber.subscribe(&filter, 2).await, 2);
        let mut publisher = Raw::connect(cluster.nodes[from].mqtt(), &Connect::v5("publisher")).await;
        for qos in 0..=2 {
            publisher.publish(&topic, &[qos], qos).await;
            assert_eq!(subscriber.receive().await.payload, [qos], "from n{} to n{}", from + 1, to + 1);
        }
        publisher.publish_retained(&format!("kept/{from}"), b"kept", 1).await;
        assert_eq!(subscriber.subscribe(&format!("kept/{from}"), 0).await, 0);
        assert_eq!(subscriber.receive().await.text(), "kept");
    }
}

#[tokio::test]
async fn previous_version_respects_client_owners() {
    let cluster = mixed_cluster().await;
    for number in 0..8 {
        let client_id = format!("client-{number}"); // the ids have different registrars
        let mut before = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5(&client_id)).await.timeout(MAX_WAIT);
        for node in [2, 1, 2, 0] {
            let next = Raw::connect(cluster.nodes[node].mqtt(), &Connect::v5(&client_id)).await.timeout(MAX_WAIT);
            assert_eq!(before.expect_close().await, Some(0x8e), "{client_id} was taken over by n{}", node + 1);
            before = next;
        }
    }
}

#[tokio::test]
async fn sessions_survive_beside_previous_version() {
    let cluster = mixed_cluster().await;
    for (client_id, nodes) in [("stays", [2, 2]), ("moves", [0, 1])] {
        let connect = Connect::v5(client_id).persistent();
        let (mut client, connack) = Raw::connect_with_ack(cluster.nodes[nodes[0]].mqtt(), &connect).await;
        assert!(!connack.session_present);
        client.subscribe(client_id, 1).await;
        client.disconnect().await;
        let mut publisher = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("publisher")).await;
        publisher.publish(client_id, b"meanwhile", 1).await;
        let (client, connack) = Raw::connect_with_ack(cluster.nodes[nodes[1]].mqtt(), &connect).await;
        assert!(connack.session_present, "{client_id}");
        assert_eq!(client.timeout(MAX_WAIT).receive().await.text(), "meanwhile");
    }
}

#[tokio::test]
async fn session_of_previous_version_starts_anew() {
    let cluster = mixed_cluster().await;
    let connect = Connect::v5("panel").persistent();
    let (mut client, _) = Raw::connect_with_ack(cluster.nodes[2].mqtt(), &connect).await;
    client.subscribe("t", 1).await;
    client.disconnect().await;
    let (client, connack) = Raw::connect_with_ack(cluster.nodes[0].mqtt(), &connect).await;
    assert_eq!((connack.code, connack.session_present), (0, false), "version 1 hands nothing over");
    let mut client = client.timeout(MAX_WAIT);
    client.subscribe("u", 1).await;
    let mut publisher = Raw::connect(cluster.nodes[2].mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("t", b"to what it had there", 1).await;
    publisher.publish("u", b"to what it has here", 1).await;
    assert_eq!(client.receive().await.text(), "to what it has here", "one session is left of the two");
}
