use std::net::SocketAddr;

use brokerd_cluster::discovery::Discovery;
use platform::watch;
use tests::discovery::{DnsServer, Etcd, Kubernetes};

use super::place::{DiscoverySource, loopback_address};

async fn find_peers(way: &mut Box<dyn Discovery>) -> (Vec<SocketAddr>, Option<String>) {
    let found = way.look().await;
    let mut others: Vec<_> = found.addresses.into_iter().filter(|address| *address != loopback_address(1)).collect();
    others.sort();
    (others, found.trouble)
}

async fn late_nodes_are_found(mut place: DiscoverySource) {
    let mut way = place.discovery(loopback_address(1));
    assert_eq!(find_peers(&mut way).await.0, [], "nobody is there yet");
    place.set_nodes(&[loopback_address(2), loopback_address(3)]).await;
    assert_eq!(find_peers(&mut way).await, (vec![loopback_address(2), loopback_address(3)], None));
}

async fn list_changes_are_seen(mut place: DiscoverySource) {
    let mut way = place.discovery(loopback_address(1));
    place.set_nodes(&[loopback_address(2), loopback_address(3)]).await;
    assert_eq!(find_peers(&mut way).await.0, [loopback_address(2), loopback_address(3)]);
    place.set_nodes(&[loopback_address(3), loopback_address(4)]).await;
    assert_eq!(find_peers(&mut way).await, (vec![loopback_address(3), loopback_address(4)], None));
}

async fn listed_node_finds_itself(mut place: DiscoverySource) {
    let mut way = place.discovery(loopback_address(1));
    place.set_nodes(&[loopback_address(1)]).await;
    let found = way.look().await;
    assert_eq!((found.addresses, found.trouble), (vec![loopback_address(1)], None));
}

async fn discovery_failure_is_reported_until_fixed(mut place: DiscoverySource) {
    place.fail().await;
    let mut way = place.discovery(loopback_address(1));
    let (nobody, first) = find_peers(&mut way).await;
    assert!(nobody.is_empty() && first.is_some(), "{nobody:?} {first:?}");
    assert_eq!(find_peers(&mut way).await, (nobody, first));
    place.recover().await;
    place.set_nodes(&[loopback_address(2)]).await;
    assert_eq!(find_peers(&mut way).await, (vec![loopback_address(2)], None));
}

macro_rules! contract {
    ($($way:ident: $place:expr;)*) => { $(
        mod $way {
            use super::*;

            contract!(@claims $place; late_nodes_are_found
                list_changes_are_seen
                listed_node_finds_itself
                discovery_failure_is_reported_until_fixed);
        }
    )* };
    (@claims $place:expr; $($claim:ident)*) => { $(
        #[tokio::test]
        async fn $claim() {
            super::$claim($place).await;
        }
    )* };
}

contract! {
    seeds: DiscoverySource::Seeds(watch::Sender::default());
    dns_addresses: DiscoverySource::Addresses(DnsServer::start().await);
    dns_services: DiscoverySource::Services(DnsServer::start().await);
    etcd: DiscoverySource::Etcd(Box::new(Etcd::start().await), Vec::new());
    kubernetes: DiscoverySource::Kubernetes(Kubernetes::start().await);
}
