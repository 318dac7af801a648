//! `brokerctl topics watch`.

use serde_json::json;
use tests::cluster::Cluster;
use tests::packet::Connect;
use tests::raw::Raw;

use crate::terminal::on_terminal;

#[tokio::test]
async fn watch_shows_the_topics_of_other_nodes_safely() {
    let cluster = Cluster::start(2).await;
    let mut device = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("device")).await;
    let long = format!("plant/{}", "x".repeat(200));
    let publish = async {
        loop {
            device.publish(&long, "\u{202e}value ".repeat(30).as_bytes(), 1).await;
            device.publish("plant/temp", b"21.5", 1).await;
            device.publish("other", b"x", 1).await;
        }
    };
    let watch = async {
        let json = cluster.nodes[0].ctl().run(&["topics", "watch", "plant/+", "--for", "1500ms"]).await.ok();
        (json, on_terminal(&cluster.nodes[0], "topics watch 'plant/+' --for 1500ms").await)
    };
    let (json, table) = tokio::select! { () = publish => unreachable!(), seen = watch => seen };
    let [temp, _] = &json["topics"].as_array().unwrap()[..] else { panic!("{json}") };
    assert_eq!(json!([temp["topic"], temp["payload"]]), json!(["plant/temp", "21.5"]));
    assert!(temp["rate"].as_f64().unwrap() > 0.0, "{json}");
    assert!(table.contains("21.5") && table.lines().all(|line| line.chars().count() <= 80), "{table}");
    assert!(!table.contains('\u{202e}'), "{table}");
}
