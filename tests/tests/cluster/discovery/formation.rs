//! How real nodes form a cluster through discovery, as operators see it.

use tests::cluster::{Cluster, member_states};
use tests::discovery::{DnsServer, Etcd, Kubernetes};
use tests::node::Node;
use tests::ports;
use tests::wait::{MAX_WAIT, eventually};

use super::nodes::{addresses, by_dns, by_etcd, by_kubernetes, node, self_reported_problem, start_all};
use super::place::SERVICE;

/// How often all nodes start at once. Each time, they must form one cluster.
const REPEATS: usize = 3;
const NAMES: [&str; 3] = ["n1", "n2", "n3"];

async fn wait_for_members(node: &Node, names: &[&str]) {
    let what = format!("{} sees {names:?} up", node.name());
    eventually(MAX_WAIT * 3, &what, async || {
        let seen = member_states(node).await?;
        let up = seen.values().all(|state| state == "up");
        if up && seen.keys().eq(names.iter()) { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
}

#[tokio::test]
async fn dns_forms_one_cluster() {
    for _ in 0..REPEATS {
        let names = DnsServer::start().await;
        let options: Vec<_> = NAMES.iter().map(|name| by_dns(node(name), &names)).collect();
        names.set_service(SERVICE, &addresses(&options));
        let cluster = start_all(options).await;
        cluster.wait_until_all_up().await;
        assert_eq!(self_reported_problem(&cluster.nodes[0]).await, "", "nobody was late");
    }
}

#[tokio::test]
async fn etcd_forms_one_cluster() {
    for _ in 0..REPEATS {
        let etcd = Etcd::start().await;
        let cluster = start_all(NAMES.iter().map(|name| by_etcd(node(name), &etcd)).collect()).await;
        cluster.wait_until_all_up().await;
    }
}

#[tokio::test]
async fn kubernetes_forms_one_cluster() {
    let api = Kubernetes::start().await;
    let options: Vec<_> = NAMES.iter().map(|name| by_kubernetes(node(name), &api)).collect();
    api.set_nodes(&addresses(&options));
    start_all(options).await.wait_until_all_up().await;
}

#[tokio::test]
async fn full_seed_lists_form_one_cluster() {
    for _ in 0..REPEATS {
        let mut options: Vec<_> = NAMES.iter().map(|name| node(name)).collect();
        let seeds = addresses(&options);
        options.iter_mut().for_each(|options| options.seeds.clone_from(&seeds));
        start_all(options).await.wait_until_all_up().await;
    }
}

#[tokio::test]
async fn lone_dns_node_raises_no_alarm() {
    let names = DnsServer::start().await;
    let options = by_dns(node("n1"), &names).set("cluster.join_timeout", "2s");
    names.set_service(SERVICE, &[options.cluster_bind]);
    let alone = Node::start(options).await;
    assert_eq!(self_reported_problem(&alone).await, "");
}

#[tokio::test]
async fn late_dns_name_joins_the_nodes() {
    let names = DnsServer::start().await;
    let options: Vec<_> =
        NAMES[..2].iter().map(|name| by_dns(node(name), &names).set("cluster.join_timeout", "500ms")).collect();
    let listed = addresses(&options);
    let cluster = start_all(options).await;
    let alone = self_reported_problem(&cluster.nodes[0]).await;
    assert!(alone.contains("no seed answers (dns: `_gossip._udp.brokerd.test` does not resolve"), "{alone}");
    names.set_service(SERVICE, &[ports::free(), listed[0], listed[1]]);
    cluster.wait_until_all_up().await;
    for node in &cluster.nodes {
        eventually(MAX_WAIT, "the alarm is over", async || match self_reported_problem(node).await {
            none if none.is_empty() => Ok(()),
            alarm => Err(alarm),
        })
        .await;
    }
}

#[tokio::test]
async fn node_joins_after_dns_update() {
    let names = DnsServer::start().await;
    names.set_service(SERVICE, &[ports::free()]); // of a node that no longer exists
    let first = Node::start(node("n1")).await;
    let second = Node::start(by_dns(node("n2"), &names).set("cluster.join_timeout", "500ms")).await;
    assert!(self_reported_problem(&second).await.contains("no seed answers"), "the old address is dead");
    names.set_service(SERVICE, &[first.cluster()]);
    Cluster { nodes: vec![first, second] }.wait_until_all_up().await;
}

#[tokio::test]
async fn dns_failure_spares_joined_nodes() {
    let names = DnsServer::start().await;
    let options: Vec<_> =
        NAMES[..2].iter().map(|name| by_dns(node(name), &names).set("cluster.dns.period", "100ms")).collect();
    names.set_service(SERVICE, &addresses(&options));
    let cluster = start_all(options).await;
    cluster.wait_until_all_up().await;
    names.set_broken(true);
    let node = &cluster.nodes[0];
    eventually(MAX_WAIT, "failures are counted", async || {
        let counted = node.ctl().run(&["broker", "metrics", "--node", node.name()]).await.ok();
        match counted["cluster.discovery.failures"].as_u64() {
            Some(count) if count >= 5 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    cluster.wait_until_all_up().await;
    assert_eq!(self_reported_problem(node).await, "");
    // The look-up during which the server failed reports another reason than later ones.
    let lines = node.log().matches("cannot look up peers").count();
    assert!((1..=2).contains(&lines), "logged {lines} times, not once for its reason:\n{}", node.log());
}

#[tokio::test]
async fn foreign_seed_is_not_joined() {
    let theirs = Node::start(node("t1")).await;
    let mut options = node("n1").set("cluster.join_timeout", "500ms");
    options.secret = Some("another secret, of another cluster".into());
    options.seeds = vec![theirs.cluster()];
    let ours = Node::start(options).await;
    // Until the seed has refused the secret, it only seems to be silent.
    let why = self_reported_problem(&ours).await;
    assert!(why.contains("no seed answers") || why.contains("refused the cluster secret"), "{why}");
    wait_for_members(&ours, &["n1"]).await;
    wait_for_members(&theirs, &["t1"]).await;
    assert_eq!(self_reported_problem(&theirs).await, "");
}

#[tokio::test]
async fn clusters_merge_only_with_the_same_secret() {
    let names = DnsServer::start().await;
    let pair = async |pair: [&str; 2]| {
        let mut options: Vec<_> =
            pair.iter().map(|name| by_dns(node(name), &names).set("cluster.dns.period", "500ms")).collect();
        let seeds = addresses(&options);
        options.iter_mut().for_each(|options| options.seeds.clone_from(&seeds));
        let cluster = start_all(options).await;
        cluster.wait_until_all_up().await;
        (cluster, seeds)
    };
    let ((a, in_a), (b, in_b)) = (pair(["a1", "a2"]).await, pair(["b1", "b2"]).await);
    let mut foreign = node("x1");
    foreign.secret = Some("another secret, of another cluster".into());
    let foreign = Node::start(foreign).await;
    wait_for_members(&a.nodes[0], &["a1", "a2"]).await;
    names.set_service(SERVICE, &[&in_a[..], &in_b[..], &[foreign.cluster()]].concat());
    for node in a.nodes.iter().chain(&b.nodes) {
        wait_for_members(node, &["a1", "a2", "b1", "b2"]).await;
    }
    wait_for_members(&foreign, &["x1"]).await;
}

#[tokio::test]
async fn nodes_join_when_etcd_returns() {
    let mut etcd = Etcd::prepare();
    let options = NAMES[..2].iter().map(|name| by_etcd(node(name), &etcd).set("cluster.join_timeout", "500ms"));
    let mut cluster = Cluster { nodes: options.map(Node::launch).collect() };
    eventually(MAX_WAIT, "the node says why it waits", async || {
        let status = cluster.nodes[0].ctl().run(&["cluster", "status"]).await.stdout;
        if status.contains("discovery fails (etcd: ") && status.contains("joining") { Ok(()) } else { Err(status) }
    })
    .await;
    etcd.launch().await;
    for node in &mut cluster.nodes {
        node.wait_until_ready().await;
    }
    cluster.wait_until_all_up().await;
    etcd.kill().await;
    wait_for_members(&cluster.nodes[1], &["n1", "n2"]).await;
}

#[tokio::test]
async fn etcd_key_of_lost_node_expires() {
    let etcd = Etcd::start().await;
    let mut cluster = start_all(NAMES.iter().map(|name| by_etcd(node(name), &etcd)).collect()).await;
    cluster.wait_until_all_up().await;
    let (n1, n2, n3) = (cluster.nodes[0].cluster(), cluster.nodes[1].cluster(), cluster.nodes[2].cluster());
    // Reads the list as another node would.
    let own = brokerd_cluster::discovery::LocalNode {
        cluster: "brokerd".into(),
        node: "reader".into(),
        address: "127.0.0.1:1".parse().unwrap(),
    };
    let mut reader = brokerd_cluster::discovery::from_config(&super::place::etcd(vec![etcd.url()]), &own).unwrap();
    let listed = reader.look().await.addresses;
    assert!([n1, n2, n3].iter().all(|node| listed.contains(node)), "{listed:?}");
    cluster.nodes[1].ctl().run(&["cluster", "leave"]).await.ok();
    let listed = reader.look().await.addresses;
    assert!(listed.contains(&n1) && !listed.contains(&n2), "{listed:?}");
    cluster.nodes[2].kill9();
    eventually(MAX_WAIT, "the killed node's key is gone", async || {
        let listed = reader.look().await.addresses;
        if listed.contains(&n1) && !listed.contains(&n3) { Ok(()) } else { Err(format!("{listed:?}")) }
    })
    .await;
}
