//! Behaviour that is specific to one discovery method.

use std::time::{Duration, Instant};

use brokerd_cluster::discovery::{DEADLINE, from_config};
use brokerd_config as config;
use tests::discovery::{DnsServer, Etcd, Kubernetes};
use tests::wait::{MAX_WAIT, eventually};
use tokio::net::TcpListener;

use super::place::{self, NAME, local_node, loopback_address};

fn dns(names: &DnsServer) -> Box<dyn brokerd_cluster::discovery::Discovery> {
    let settings = place::dns(names, NAME, config::DnsRecord::A);
    from_config(&config::Discovery::Dns(settings), &local_node(loopback_address(1))).unwrap()
}

#[tokio::test]
async fn dns_returns_ipv4_and_ipv6() {
    let names = DnsServer::start().await;
    names.set_host(NAME, &[[127, 0, 0, 2].into(), "::1".parse().unwrap()]);
    let mut found = dns(&names).look().await.addresses;
    found.sort();
    assert_eq!(found, [loopback_address(2), "[::1]:7946".parse().unwrap()]);
}

#[tokio::test]
async fn silent_name_server_times_out() {
    let names = DnsServer::start().await;
    names.set_silent(true);
    let mut way = dns(&names);
    let began = Instant::now();
    let trouble = way.look().await.trouble.expect("a trouble");
    assert!(began.elapsed() < DEADLINE * 2 && trouble.contains(NAME), "{trouble} after {:?}", began.elapsed());
    names.set_silent(false);
    names.set_host(NAME, &[[127, 0, 0, 2].into()]);
    assert_eq!(way.look().await.addresses, [loopback_address(2)]);
}

#[tokio::test]
async fn unanswered_query_keeps_other_results() {
    let names = DnsServer::start().await;
    names.set_host(NAME, &[[127, 0, 0, 2].into()]);
    names.drop_aaaa_queries();
    let found = dns(&names).look().await;
    assert_eq!((found.addresses, found.trouble), (vec![loopback_address(2)], None));
    names.set_service(place::SERVICE, &[loopback_address(3), loopback_address(4)]);
    names.drop_queries_for(&format!("h0.{}", place::SERVICE));
    let services = place::dns(&names, place::SERVICE, config::DnsRecord::Srv);
    let found = from_config(&config::Discovery::Dns(services), &local_node(loopback_address(1))).unwrap().look().await;
    assert_eq!((found.addresses, found.trouble), (vec![loopback_address(4)], None));
}

#[tokio::test]
async fn full_etcd_still_lists_nodes() {
    let etcd = Etcd::start().await;
    let settings = place::etcd(vec![etcd.url()]);
    from_config(&settings, &local_node(loopback_address(1))).unwrap().look().await;
    etcd.set_full().await;
    let found = from_config(&settings, &local_node(loopback_address(2))).unwrap().look().await;
    assert_eq!(found.addresses, [loopback_address(1)]);
    assert!(found.trouble.as_deref().is_some_and(|why| why.contains("etcdctl alarm disarm")), "{found:?}");
}

#[tokio::test]
async fn lookups_neither_cache_nor_leak_tasks() {
    let names = DnsServer::start().await;
    names.set_host(NAME, &[[127, 0, 0, 2].into()]);
    let mut way = dns(&names);
    way.look().await;
    let (asked, metrics) = (names.queries(), tokio::runtime::Handle::current().metrics());
    let mut looks = 1;
    for _ in 0..20 {
        assert_eq!(way.look().await.addresses, [loopback_address(2)]);
        looks += 1;
    }
    assert_eq!(names.queries(), looks * asked, "a question was answered from memory");
    eventually(MAX_WAIT, "the sockets of old looks are gone", async || match metrics.num_alive_tasks() {
        few if few <= 4 => Ok(()),
        many => Err(format!("{many} tasks")),
    })
    .await;
}

#[tokio::test]
async fn dead_etcd_endpoints_are_skipped() {
    let (etcd, silent) = (Etcd::start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let silent = format!("http://{}", silent.local_addr().unwrap());
    let closed = format!("http://{}", tests::ports::free());
    let mut way =
        from_config(&place::etcd(vec![silent, closed, etcd.url()]), &local_node(loopback_address(1))).unwrap();
    let found = way.look().await;
    assert_eq!((found.addresses, found.trouble), (vec![loopback_address(1)], None));
}

#[tokio::test]
async fn lost_etcd_key_is_written_again() {
    let etcd = Etcd::start().await;
    let settings = place::etcd(vec![etcd.url()]);
    let (mut first, mut second) = (
        from_config(&settings, &local_node(loopback_address(1))).unwrap(),
        from_config(&settings, &local_node(loopback_address(1))).unwrap(),
    );
    first.look().await;
    second.look().await; // the same node after a restart: its key has another lease
    second.withdraw().await;
    let mut other = from_config(&settings, &local_node(loopback_address(2))).unwrap();
    assert_eq!(other.look().await.addresses, [loopback_address(2)], "the key is gone with the second lease");
    first.look().await;
    assert_eq!(other.look().await.addresses, [loopback_address(1), loopback_address(2)]);
    let stranger = brokerd_cluster::discovery::LocalNode { cluster: "other".into(), ..local_node(loopback_address(3)) };
    assert_eq!(from_config(&settings, &stranger).unwrap().look().await.addresses, [loopback_address(3)]);
}

#[tokio::test]
async fn kubernetes_api_needs_ca_and_token() {
    let api = Kubernetes::start().await;
    api.set_nodes(&[loopback_address(2)]);
    let look = async |settings: config::Kubernetes| {
        from_config(&config::Discovery::Kubernetes(settings), &local_node(loopback_address(1))).unwrap().look().await
    };
    let stranger = Kubernetes::start().await;
    let wrong = look(config::Kubernetes { ca_file: stranger.file("ca.crt"), ..place::kubernetes(&api) }).await;
    assert!(wrong.trouble.as_deref().is_some_and(|why| why.contains("TLS")), "{wrong:?}");
    assert!(api.paths().is_empty(), "the token was sent to somebody unknown");
    let missing = look(config::Kubernetes { token_file: api.file("none"), ..place::kubernetes(&api) }).await;
    assert!(missing.trouble.as_deref().is_some_and(|why| why.contains("none cannot be read")), "{missing:?}");
    std::fs::write(api.file("old"), "an old token").unwrap();
    let old = look(config::Kubernetes { token_file: api.file("old"), ..place::kubernetes(&api) }).await;
    assert!(old.trouble.as_deref().is_some_and(|why| why.contains("401") && why.contains("Unauthorized")), "{old:?}");
}

#[tokio::test]
async fn rotated_kubernetes_token_is_reread() {
    let api = Kubernetes::start().await;
    api.set_nodes(&[loopback_address(2), loopback_address(3)]);
    std::fs::write(api.file("rotated"), "expired").unwrap();
    std::fs::write(api.file("namespace"), "mqtt").unwrap();
    let settings = config::Kubernetes { token_file: api.file("rotated"), namespace: None, ..place::kubernetes(&api) };
    let mut way = from_config(&config::Discovery::Kubernetes(settings), &local_node(loopback_address(1))).unwrap();
    assert!(way.look().await.trouble.is_some());
    std::fs::write(api.file("rotated"), tests::discovery::TOKEN).unwrap();
    assert_eq!(
        way.look().await.addresses,
        [loopback_address(2), loopback_address(3)],
        "endpoints that are not ready count"
    );
}

#[tokio::test]
async fn etcd_lease_expires_without_renewal() {
    let etcd = Etcd::start().await;
    let config::Discovery::Etcd(settings) = place::etcd(vec![etcd.url()]) else { unreachable!() };
    let brief = config::Discovery::Etcd(config::Etcd { ttl: Duration::from_secs(2), ..settings });
    let (mut dies, mut lives) = (
        from_config(&brief, &local_node(loopback_address(2))).unwrap(),
        from_config(&brief, &local_node(loopback_address(1))).unwrap(),
    );
    dies.look().await;
    assert_eq!(lives.look().await.addresses, [loopback_address(1), loopback_address(2)]);
    drop(dies); // like a crash: the node does not withdraw its key
    eventually(MAX_WAIT, "the dead node's key is gone, and the living one's is not", async || {
        match lives.look().await.addresses[..] {
            [one] if one == loopback_address(1) => Ok(()),
            ref other => Err(format!("{other:?}")),
        }
    })
    .await;
}

#[tokio::test]
async fn etcd_password_file_is_read_again() {
    let etcd = Etcd::start().await;
    etcd.enable_auth("pw").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "wrong\n").unwrap();
    let config::Discovery::Etcd(settings) = place::etcd(vec![etcd.url()]) else { unreachable!() };
    let login = Some(("root".to_owned(), file.path().to_owned()));
    let mut way = from_config(
        &config::Discovery::Etcd(config::Etcd { login, ..settings.clone() }),
        &local_node(loopback_address(1)),
    )
    .unwrap();
    let refused = way.look().await.trouble.expect("a trouble");
    assert!(refused.contains("authentication failed"), "{refused}");
    std::fs::write(file.path(), "pw\n").unwrap();
    assert_eq!(way.look().await.addresses, [loopback_address(1)]);
    assert_eq!(way.look().await.trouble, None, "the lease is kept alive");
    let without =
        from_config(&config::Discovery::Etcd(settings), &local_node(loopback_address(2))).unwrap().look().await;
    assert!(without.trouble.is_some(), "{without:?}");
}
