//! The requests of the topic tree.

use serde_json::json;
use tests::cluster::Cluster;
use tests::packet::Connect;
use tests::raw::Raw;

use super::{Logins, api_as, base64, single_node};

#[tokio::test]
async fn samples_count_each_message_of_the_cluster_once() {
    let doors = Logins::new();
    let cluster = Cluster::start_with(2, |options| doors.enable_http(options)).await;
    let (api, watch) = (api_as(&cluster.nodes[0], "operator"), "/api/v5/topic_samples?watch=7&topic=a/%23");
    let mut first = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("first")).await;
    let mut second = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("second")).await;
    let mut subscriber = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("subscriber")).await;
    subscriber.subscribe("#", 0).await;
    first.publish("a/before", b"x", 1).await;
    assert_eq!(api.get(watch).await.json["data"], json!([]));
    for client in [&mut first, &mut second] {
        client.publish("a/both", b"21.5", 1).await;
        client.publish("other", b"x", 1).await;
    }
    second.publish("a/large", &[b'x'; 5000], 2).await;
    let samples = api.get(watch).await.json;
    let rows =
        samples["data"].as_array().unwrap().iter().map(|row| json!([row["topic"], row["messages"], row["size"]]));
    assert_eq!(Vec::from_iter(rows), [json!(["a/both", 2, 4]), json!(["a/large", 1, 5000])], "{samples}");
    assert_eq!(samples["data"][0]["payload"], base64("21.5"));
    assert_eq!(samples["data"][1]["payload"], base64(&"x".repeat(2048)));
}

#[tokio::test]
async fn watchers_are_limited() {
    let (_node, api) = single_node().await;
    let status = async |query: &str| api.get(&format!("/api/v5/topic_samples?{query}")).await.status;
    assert_eq!((status("topic=a").await, status("watch=1&topic=a/%23/b").await), (400, 400));
    for watch in 0..8 {
        assert_eq!(status(&format!("watch={watch}")).await, 200);
    }
    assert_eq!(status("watch=8").await, 503);
    assert_eq!((status("watch=7&end=true").await, status("watch=8").await), (200, 200));
}

#[tokio::test]
async fn retained_messages_come_level_by_level() {
    let (node, api) = single_node().await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("client")).await;
    for topic in (100..250).map(|number| format!("plant/{number}/temp")).chain(["plant/name".into(), "shop".into()]) {
        client.publish_retained(&topic, b"1", 1).await;
    }
    let root = api.get("/api/v5/mqtt/retainer/tree").await.json;
    assert_eq!(json!([root["branches"], root["data"][0]["topic"], root["next"]]), json!([["plant"], "shop", null]));
    let first = api.get("/api/v5/mqtt/retainer/tree?prefix=plant/").await.json;
    assert_eq!(first["branches"].as_array().unwrap().len(), 100);
    let next = format!("/api/v5/mqtt/retainer/tree?prefix=plant/&from={}", first["next"].as_str().unwrap());
    let last = api.get(&next).await.json;
    assert_eq!(
        json!([last["branches"][0], last["data"][0]["topic"], last["next"]]),
        json!(["plant/200", "plant/name", null])
    );
}
