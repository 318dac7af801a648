//! nginx in front of two nodes with `config/nginx-stream.conf`: PROXY protocol version 1. It has no health checks, but
//! notices a dead node when a client connects.

use tests::balancer::Balancer;

use crate::backends::Backends;

#[tokio::test]
async fn nginx_passes_client_addresses() {
    let behind = Backends::start().await;
    let nginx = Balancer::nginx(&behind.cluster.nodes).await;
    behind.check_client_addresses(&nginx).await;
}

#[tokio::test]
async fn messages_cross_nodes_behind_nginx() {
    let behind = Backends::start().await;
    let nginx = Balancer::nginx(&behind.cluster.nodes).await;
    behind.check_delivery(&nginx).await;
}

#[tokio::test]
async fn nginx_avoids_a_killed_node() {
    let mut behind = Backends::start().await;
    let nginx = Balancer::nginx(&behind.cluster.nodes).await;
    behind.check_failover(&nginx, async || ()).await; // nginx notices with the next client
}

#[tokio::test]
async fn nginx_keeps_a_client_on_its_node() {
    let behind = Backends::start().await;
    let nginx = Balancer::nginx(&behind.cluster.nodes).await;
    behind.check_clients_return(&nginx, |_, number| [127, 0, 3, number]).await;
}
