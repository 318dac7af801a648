//! Who can read and write certificates.

use tests::cluster::Cluster;
use tests::http_service::Service;
use tests::wait::eventually;

use super::*;

const NOT_AUTHORIZED: u8 = 0x87;
const OF_GROUP: &str = "$sparkplug/certificates/spBv1.0/g/#";
const ALLOW_ALL: &str = "allow all all #\nallow all all $sparkplug/#\n";

fn with_acl(options: NodeOptions, acl: &tempfile::NamedTempFile) -> NodeOptions {
    options.set("auth.acl_file", acl.path().to_str().unwrap())
}

/// The default listener belongs to a tenant, and `tcp:all` has no mountpoint.
fn with_tenant() -> NodeOptions {
    let options = single().set("listeners.tcp.default.tenant", "acme").set("listeners.tcp.all.bind", "127.0.0.1:0");
    options.set("listeners.tcp.default.mountpoint", "t/${tenant}/")
}

#[tokio::test]
async fn reader_needs_the_original_topic_even_after_aware_is_off() {
    let acl = file(&format!("deny all subscribe spBv1.0/secret/#\n{ALLOW_ALL}"));
    let plant = Plant::start(with_acl(single(), &acl), AWARE).await;
    let mut client = plant.client("client").await;
    for (config, name) in [(AWARE, "a"), ("", "not retained")] {
        plant.reload(config).await;
        client.publish(BIRTH, &birth(name), 1).await;
        for prefix in ["", "$share/s/", "$queue/"] {
            for rest in ["#", "+/+/+/+/+", "certificates/#", "certificates/spBv1.0/secret/DBIRTH/n/d"] {
                assert_eq!(client.subscribe(&format!("{prefix}$sparkplug/{rest}"), 0).await, NOT_AUTHORIZED, "{rest}");
            }
        }
        assert_eq!(client.subscribe(OF_GROUP, 0).await, 0);
        let found = client.receive().await;
        assert_eq!((&*found.topic, found.retain, found.payload), (CERTIFICATE, true, birth("a")));
    }
    let shown = plant.node.ctl().run(&["clients", "show", "client"]).await.stdout;
    assert!(shown.contains("need the permission to subscribe to `spBv1.0/secret/DBIRTH/n/d`"), "{shown}");
}

#[tokio::test]
async fn revocation_ends_subscriptions_and_empties_queues() {
    for options in [single(), single().set("persistence.backend", "disk"), with_tenant()] {
        let acl = file(ALLOW_ALL);
        let plant = Plant::start(with_acl(options, &acl), AWARE).await;
        let resume = async |id| Raw::connect(plant.node.mqtt(), &Connect::v5(id).persistent()).await;
        for id in ["revoked", "allowed"] {
            let mut host = resume(id).await;
            assert_eq!([host.subscribe(OF_GROUP, 1).await, host.subscribe("+/certificates/#", 1).await], [1, 1]);
            host.disconnect().await;
        }
        let mut edge = plant.client("edge").await;
        edge.publish(BIRTH, &birth("queued"), 1).await;
        std::fs::write(&acl, format!("deny client revoked subscribe spBv1.0/g/#\n{ALLOW_ALL}")).unwrap();
        plant.reload(AWARE).await;
        let (mut revoked, mut allowed) = (resume("revoked").await, resume("allowed").await);
        edge.publish(BIRTH, &birth("live"), 1).await;
        edge.publish("end/certificates", b"", 1).await;
        assert_eq!(
            [allowed.receive().await.payload, allowed.receive().await.payload],
            [birth("queued"), birth("live")]
        );
        assert_eq!(revoked.receive().await.topic, "end/certificates");
    }
}

#[tokio::test]
async fn external_source_is_asked_about_the_original() {
    let service =
        Service::start(|body| (if body.contains("\"spBv1.0/secret/DBIRTH") { 403 } else { 204 }, String::new())).await;
    for cache_for in ["0s", "1m"] {
        let options = single().set("authz.http.url", &service.url()).set("authz.cache_for", cache_for);
        let plant = Plant::start(options.set("authz.cache_size", "1"), AWARE).await;
        let mut host = plant.client("host").await;
        assert_eq!(host.subscribe("$sparkplug/certificates/spBv1.0/secret/#", 0).await, NOT_AUTHORIZED);
        assert_eq!(host.subscribe(OF_GROUP, 0).await, 0);
        plant.client("edge").await.publish(BIRTH, &birth("a"), 1).await;
        assert_eq!(host.receive().await.topic, CERTIFICATE);
    }
}

#[tokio::test]
async fn certificate_stays_below_its_mountpoint() {
    let acl = file(&format!(
        "deny client spy subscribe spBv1.0/g/#\ndeny client outside subscribe t/acme/spBv1.0/g/#\n{ALLOW_ALL}"
    ));
    let plant = Plant::start(with_acl(with_tenant(), &acl), AWARE).await;
    let (mut edge, mut spy) = (plant.client("edge").await, plant.client("spy").await);
    let mut outside = Raw::connect(plant.node.listener("tcp:all"), &Connect::v5("outside")).await;
    for filter in ["t/acme/$sparkplug/#", "t/+/+/certificates/#", "+/+/+/+/spBv1.0/+/+/+"] {
        assert_eq!(outside.subscribe(filter, 0).await, NOT_AUTHORIZED, "{filter}");
    }
    assert_eq!([outside.subscribe(OF_GROUP, 0).await, spy.subscribe(OF_GROUP, 0).await], [0, NOT_AUTHORIZED]);
    assert_eq!(spy.subscribe("$share/s/+/certificates/#", 0).await, 0);
    edge.publish(BIRTH, &birth("a"), 1).await;
    assert_eq!(spy.subscribe("+/certificates/#", 0).await, 0);
    edge.publish("end/certificates", b"", 1).await;
    assert_eq!(spy.receive().await.topic, "end/certificates");
    assert_eq!(outside.try_publish(&format!("t/acme/{CERTIFICATE}"), b"x").await, NOT_AUTHORIZED);
    edge.subscribe(OF_GROUP, 0).await;
    assert_eq!(edge.receive().await.topic, CERTIFICATE);
    outside.expect_silence().await;
}

/// Filters that match the certificate of the tenant but not its birth, and that ordinary topics match too.
const VAGUE_FILTERS: [&str; 3] = ["t/+/+/certificates/#", "t/+/+/+/+/+/+/+", "$share/s/t/acme/+/certificates/#"];
const TELLING_FILTER: &str = "t/+/+/certificates/spBv1.0/#";

#[tokio::test]
async fn node_without_the_mountpoint_protects_its_certificates() {
    let filters = [VAGUE_FILTERS[0], VAGUE_FILTERS[1], TELLING_FILTER].join(" ");
    let acl = file(&format!("allow client spy subscribe {filters}\ndeny client spy all #\n{ALLOW_ALL}"));
    let options = with_acl(NodeOptions::clustered("n1", &[]), &acl).set("listeners.tcp.default.mountpoint", "t/acme/");
    let plant = Plant::start(options, AWARE).await;
    let other = Node::start(with_acl(NodeOptions::clustered("n2", &[plant.node.cluster()]), &acl)).await;
    tests::cluster::wait_for_states(&plant.node, &[("n1", "up"), ("n2", "up")]).await;
    let mut edge = plant.client("edge").await;
    let mut host = Raw::connect(other.mqtt(), &Connect::v5("host")).await;
    assert_eq!(host.subscribe(TELLING_FILTER, 0).await, 0);
    // From the second round on, a certificate is retained too.
    for filter in VAGUE_FILTERS {
        let mut spy = Raw::connect(other.mqtt(), &Connect::v5("spy")).await;
        assert_eq!([spy.subscribe(TELLING_FILTER, 0).await, spy.subscribe(filter, 0).await], [NOT_AUTHORIZED, 0]);
        edge.publish(BIRTH, &birth("a"), 1).await;
        assert_eq!(host.receive().await.payload, birth("a"));
        edge.publish("a/certificates/b/c/d/e", b"ordinary", 1).await;
        assert_eq!(spy.receive().await.payload, b"ordinary", "{filter}");
    }
}

#[tokio::test]
async fn queued_certificate_is_revoked_after_its_mountpoint_is_gone() {
    let acl = file(ALLOW_ALL);
    let options = with_acl(single(), &acl).set("listeners.tcp.all.bind", "127.0.0.1:0");
    let plant = Plant::start(options, &format!("{AWARE}listeners.tcp.default.mountpoint = 't/acme/'")).await;
    let resume = async || Raw::connect(plant.node.listener("tcp:all"), &Connect::v5("spy").persistent()).await;
    let mut spy = resume().await;
    assert_eq!(spy.subscribe(VAGUE_FILTERS[0], 1).await, 1);
    spy.disconnect().await;
    let mut edge = plant.client("edge").await;
    edge.publish(BIRTH, &birth("a"), 1).await;
    edge.publish("a/certificates", b"ordinary", 1).await;
    std::fs::write(&acl, format!("deny client spy subscribe t/acme/spBv1.0/g/#\n{ALLOW_ALL}")).unwrap();
    plant.reload("").await;
    assert_eq!(resume().await.receive().await.payload, b"ordinary");
}

#[tokio::test]
async fn clients_cannot_forge_or_delete_certificates() {
    let rule = r#"[rules.copy]
        sql = 'SELECT * FROM "t/acme/in"'
        actions = [{ function = "republish", args = { topic = "t/acme/${payload}", retain = true } }]"#;
    let plant = Plant::start(with_tenant(), &[AWARE, rule].concat()).await;
    let mut client = plant.client("client").await;
    client.publish(BIRTH, &birth("a"), 1).await;
    for topic in [CERTIFICATE, &format!("$delayed/1/{CERTIFICATE}")] {
        assert_eq!(client.try_publish(topic, b"x").await, NOT_AUTHORIZED);
    }
    for (topic, payload) in [(CERTIFICATE, ""), (BIRTH, ""), ("in", CERTIFICATE)] {
        client.publish_retained(topic, payload.as_bytes(), 0).await;
    }
    client.subscribe(OF_GROUP, 0).await;
    assert_eq!(client.receive().await.payload, birth("a"));
}

#[tokio::test]
async fn full_tenant_loses_the_outdated_certificate() {
    let options = with_tenant().set("tenants.max_stored_bytes", "1MiB").set("health.listen", "127.0.0.1:0");
    let plant = Plant::start(options, AWARE).await;
    let (mut edge, mut host) = (plant.client("edge").await, plant.client("host").await);
    edge.publish(BIRTH, &birth("a"), 1).await;
    for node in 0..2 {
        edge.publish(&format!("spBv1.0/large/NBIRTH/{node}"), &birth(&"n".repeat(600_000)), 1).await;
    }
    eventually(std::time::Duration::from_secs(30), "the tenant is full", async || {
        match edge.try_publish("x", b"x").await {
            0x97 => Ok(()),
            code => Err(code.to_string()),
        }
    })
    .await;
    host.subscribe(CERTIFICATE, 0).await;
    assert_eq!(host.receive().await.payload, birth("a"));
    for (name, certificate) in [("b", birth("b")), ("longer", Vec::new())] {
        edge.publish(BIRTH, &birth(name), 0).await;
        assert_eq!(host.receive().await.payload, certificate);
    }
    let (_, page) = tests::http::get(plant.node.health(), "/metrics").await.unwrap();
    assert!(page.contains("brokerd_sparkplug_overflows_total 1\n"), "{page}");
}

#[tokio::test]
async fn certificates_cross_a_cluster_with_replicas() {
    let adjust = |options: NodeOptions| {
        options.set("sparkplug.aware", "true").set("persistence.backend", "disk").set("persistence.replicas", "1")
    };
    let cluster = Cluster::start_with(3, adjust).await;
    let mut edge = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("edge")).await;
    let mut host = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("host")).await;
    host.subscribe(&format!("$share/s/{OF_GROUP}"), 0).await;
    host.subscribe(BIRTH, 0).await;
    for qos in 0..=2 {
        let payload = birth(&qos.to_string());
        edge.publish(BIRTH, &payload, qos).await;
        let mut received = [host.receive().await, host.receive().await].map(|it| (it.topic, it.payload));
        received.sort();
        assert_eq!(received, [CERTIFICATE, BIRTH].map(|topic| (topic.to_owned(), payload.clone())));
    }
}
