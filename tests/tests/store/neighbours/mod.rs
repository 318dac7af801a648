//! A tenant or a history never harms its neighbours.

mod former_tenant;
mod histories;
mod limits;
mod pools;
mod same_load;
mod turning_on;

use serde_json::Value;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{MAX_WAIT, eventually};

const QUOTA_EXCEEDED: u8 = 0x97;

/// The client `acme-1` belongs to the tenant `acme`.
fn with_tenants(options: NodeOptions) -> NodeOptions {
    options
        .set("client_attrs", "[{ name = 'org', from = 'clientid', regex = '^([^-]+)-' }]")
        .set("listeners.tcp.default.tenant", "${client_attrs.org}")
        .set("listeners.tcp.default.mountpoint", "${tenant}/")
}

async fn connect(node: &Node, client_id: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(client_id)).await
}

async fn resume(node: &Node, client_id: &str) -> (Raw, bool) {
    let (client, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5(client_id).persistent()).await;
    (client, connack.session_present)
}

/// Returns when the node has closed the connection.
async fn leave(mut client: Raw) {
    client.send(&[0xE0, 0]).await;
    while client.next_packet().await.is_some() {}
}

async fn add_sleeper(node: &Node, client_id: &str, filter: &str) {
    let (mut client, _) = resume(node, client_id).await;
    client.subscribe(filter, 1).await;
    leave(client).await;
}

/// Returns the reason code.
async fn try_retain(client: &mut Raw, topic: &str, payload: &[u8]) -> u8 {
    let id = client.next_packet_id();
    client.send(&PublishOut::new(topic, payload, 1, id).retained().encode(Version::V5)).await;
    match client.expect().await {
        Packet::Puback(_, code) => code,
        other => panic!("{other:?}"),
    }
}

async fn wait_for_puback(client: &mut Raw, expected: u8) {
    eventually(MAX_WAIT, &format!("the PUBACK has {expected:#x}"), async || {
        let code = client.try_publish("unread", b"x").await;
        if code == expected { Ok(()) } else { Err(format!("{code:#x}")) }
    })
    .await;
}

async fn tenant(node: &Node, name: &str) -> Value {
    node.ctl().run(&["tenants", "show", name]).await.ok()
}
