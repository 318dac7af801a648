//! Kafka throttles, hangs, grows and refuses.

use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::fake::{FakeKafka, Idempotence};
use super::{wait_for_error, wait_for_row};

fn options(kafka: &FakeKafka) -> NodeOptions {
    NodeOptions::single("b1")
        .set("bridges.cloud.address", &format!("kafka://{}/log", kafka.address))
        .set("bridges.cloud.topic", "['#']")
}

async fn start(options: NodeOptions) -> (Node, Raw) {
    let node = Node::start(options).await;
    wait_for_row(&node, "state", "up").await;
    let device = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    (node, device)
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

async fn publish(device: &mut Raw, payloads: &[String]) {
    for payload in payloads {
        device.publish("sensors/1", payload.as_bytes(), 1).await;
    }
}

/// Kafka gets these payloads once each, in order, and nothing else.
async fn assert_written(node: &Node, kafka: &FakeKafka, payloads: &[String]) {
    kafka.records(payloads.len()).await;
    wait_for_row(node, "waiting", 0).await;
    let written: Vec<_> = kafka.state().records.iter().map(|record| record.payload.clone()).collect();
    let starts: Vec<_> = written.iter().map(|payload| &payload[..payload.len().min(4)]).collect();
    assert!(written == payloads, "{starts:?}");
}

#[tokio::test]
async fn throttling_causes_no_duplicates() {
    let kafka = FakeKafka::start(None).await;
    kafka.state().throttle_ms = 50;
    // Idempotence would hide a batch that is sent again.
    kafka.state().idempotence = Idempotence::Unknown;
    let (node, mut device) = start(options(&kafka)).await;
    publish(&mut device, &numbers(50)).await;
    assert_written(&node, &kafka, &numbers(50)).await;
}

#[tokio::test]
async fn lost_response_causes_no_duplicates() {
    let kafka = FakeKafka::start(None).await;
    kafka.state().responses_to_lose = 2;
    let (node, mut device) = start(options(&kafka)).await;
    publish(&mut device, &numbers(50)).await;
    assert_written(&node, &kafka, &numbers(50)).await;
    assert_eq!(kafka.state().responses_to_lose, 0);
}

#[tokio::test]
async fn silent_server_times_out() {
    let kafka = FakeKafka::start(None).await;
    let (node, mut device) = start(options(&kafka).set("bridges.cloud.timeout", "3s")).await;
    kafka.state().is_silent = true;
    publish(&mut device, &numbers(5)).await;
    wait_for_error(&node, "Kafka").await;
    kafka.state().is_silent = false;
    assert_written(&node, &kafka, &numbers(5)).await;
}

#[tokio::test]
async fn one_working_bootstrap_server_is_enough() {
    let kafka = FakeKafka::start(None).await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let servers = [tests::ports::free(), silent.local_addr().unwrap(), kafka.address];
    let addresses = servers.map(|server| format!("'kafka://{server}/log'")).join(", ");
    let (node, mut device) = start(options(&kafka).set("bridges.cloud.address", &format!("[{addresses}]"))).await;
    publish(&mut device, &numbers(5)).await;
    assert_written(&node, &kafka, &numbers(5)).await;
}

#[tokio::test]
async fn new_partitions_are_used_as_by_the_java_client() {
    const PARTITIONS: i32 = 7;
    // The values of Kafka's `Utils.murmur2`.
    let hashes = [("21", -973_932_308), ("foobar", -790_332_482), ("abc", 479_470_107)];
    let kafka = FakeKafka::start(None).await;
    let (_node, mut device) = start(options(&kafka).set("bridges.cloud.timeout", "3s")).await;
    device.publish("abc", b"before", 1).await;
    kafka.records(1).await;
    kafka.state().partitions = PARTITIONS;
    for (key, hash) in hashes {
        eventually(MAX_WAIT, &format!("`{key}` goes to its new partition"), async || {
            let count = kafka.state().records.len();
            device.publish(key, b"after", 1).await;
            let record = kafka.records(count + 1).await.remove(count);
            let is_right = record.key == key && record.partition == (hash & i32::MAX) % PARTITIONS;
            if is_right { Ok(()) } else { Err(format!("{record:?}")) }
        })
        .await;
    }
}

#[tokio::test]
async fn denied_idempotence_falls_back_with_a_warning() {
    let kafka = FakeKafka::start(None).await;
    kafka.state().idempotence = Idempotence::Denied;
    let (node, mut device) = start(options(&kafka)).await;
    publish(&mut device, &numbers(5)).await;
    assert_written(&node, &kafka, &numbers(5)).await;
    assert!(node.log().contains("does not allow idempotent writes"), "{}", node.log());
}

#[tokio::test]
async fn missing_topic_is_named_and_not_created() {
    let kafka = FakeKafka::start(None).await;
    let address = format!("kafka://{}/other", kafka.address);
    let node = Node::start(options(&kafka).set("bridges.cloud.address", &address)).await;
    wait_for_error(&node, "has no topic `other`").await;
    assert!(!kafka.state().was_asked_to_create);
}

/// The messages wait while writing is denied, and then leave in full batches.
async fn start_with_backlog(kafka: &FakeKafka, payloads: &[String]) -> Node {
    kafka.state().denies_writes = true;
    let (node, mut device) = start(options(kafka)).await;
    publish(&mut device, payloads).await;
    wait_for_error(&node, "denies access to the topic `log`").await;
    kafka.state().denies_writes = false;
    node
}

#[tokio::test]
async fn oversized_json_batch_is_split() {
    let kafka = FakeKafka::start(None).await;
    // JSON doubles each quote.
    let payloads: Vec<_> = (0..40).map(|number| format!("{number}{}", "\"".repeat(40_000))).collect();
    let node = start_with_backlog(&kafka, &payloads).await;
    assert_written(&node, &kafka, &payloads).await;
}

/// Kafka ends with these payloads in order, and has no others. Before that, a record may have overtaken a refused request, once.
async fn assert_ends_in_order(node: &Node, kafka: &FakeKafka, payloads: &[String]) {
    kafka.records(payloads.len()).await;
    wait_for_row(node, "waiting", 0).await;
    let written: Vec<_> = kafka.state().records.iter().map(|record| record.payload.clone()).collect();
    let last_copies = written.iter().enumerate().filter(|(at, payload)| !written[at + 1..].contains(payload));
    let starts: Vec<_> = written.iter().map(|payload| &payload[..payload.len().min(4)]).collect();
    assert!(last_copies.map(|(_, payload)| payload).eq(payloads), "{starts:?}");
    let copies = |payload| written.iter().filter(|one| *one == payload).count();
    assert!(payloads.iter().all(|payload| copies(payload) <= 2), "{starts:?}");
}

#[tokio::test]
async fn only_the_oversized_record_of_a_batch_is_skipped() {
    let kafka = FakeKafka::start(None).await;
    kafka.state().max_batch_bytes = 10_000;
    let mut payloads = numbers(6);
    payloads.insert(3, "x".repeat(20_000));
    let node = start_with_backlog(&kafka, &payloads).await;
    assert_ends_in_order(&node, &kafka, &numbers(6)).await;
}

/// librdkafka sends a record of over 512 KiB alone.
#[tokio::test]
async fn refused_large_record_causes_no_duplicates() {
    let kafka = FakeKafka::start(None).await;
    kafka.state().max_batch_bytes = 400_000;
    let mut payloads = numbers(6);
    payloads.insert(3, "x".repeat(600_000));
    let node = start_with_backlog(&kafka, &payloads).await;
    assert_written(&node, &kafka, &numbers(6)).await;
}

/// librdkafka ends a request at 512 KiB, or after a millisecond. It sends the next one although Kafka has refused the first.
#[tokio::test]
async fn records_keep_final_order_after_a_refused_request() {
    let kafka = FakeKafka::start(None).await;
    kafka.state().max_batch_bytes = 400_000;
    let mut accepted = numbers(6);
    accepted[3] += &" ".repeat(100_000);
    let mut payloads = accepted.clone();
    payloads.insert(3, "x".repeat(450_000));
    let node = start_with_backlog(&kafka, &payloads).await;
    assert_ends_in_order(&node, &kafka, &accepted).await;
}

#[tokio::test]
async fn only_failed_partition_is_resent() {
    const ROUNDS: usize = 20;
    // Of two partitions, these keys have the first and the second.
    const TOPICS: [&str; 2] = ["foobar", "abc"];
    let kafka = FakeKafka::start(None).await;
    kafka.state().partitions = 2;
    kafka.state().denies_writes = true;
    let (node, mut device) = start(options(&kafka).set("bridges.cloud.timeout", "3s")).await;
    for number in numbers(ROUNDS) {
        for topic in TOPICS {
            device.publish(topic, number.as_bytes(), 1).await;
        }
    }
    wait_for_error(&node, "denies access").await;
    kafka.state().failing_partition = Some(0);
    kafka.state().denies_writes = false;
    wait_for_error(&node, "Not enough in-sync replicas: check the replicas and `min.insync.replicas` of the topic")
        .await;
    assert!(kafka.records(1).await.iter().all(|record| record.key == TOPICS[1]));
    kafka.state().failing_partition = None;
    wait_for_row(&node, "waiting", 0).await;
    let records = kafka.records(2 * ROUNDS).await;
    for topic in TOPICS {
        let payloads: Vec<_> = records.iter().filter(|it| it.key == topic).map(|it| it.payload.clone()).collect();
        assert_eq!(payloads, numbers(ROUNDS), "{topic}");
    }
}

#[tokio::test]
async fn wrong_password_is_named_and_read_again() {
    let kafka = FakeKafka::start(None).await;
    kafka.state().login = "\0edge\0right";
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(password.path(), "hunter2\n").unwrap();
    let options = options(&kafka)
        .set("bridges.cloud.remote_username", "edge")
        .set("bridges.cloud.remote_password_file", &password.path().display().to_string());
    let node = Node::start(options).await;
    wait_for_error(&node, "Invalid username or password").await;
    std::fs::write(password.path(), "right\n").unwrap();
    wait_for_row(&node, "state", "up").await;
    assert!(!node.log().contains("hunter2"));
}

/// Kafka and the bridge both present one self-signed certificate for `name`, and both trust only that.
async fn with_tls(name: &str, host: &str) -> (FakeKafka, NodeOptions, [tempfile::NamedTempFile; 2]) {
    let own = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    let provider = Arc::new(files::tls::provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build().unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![own.cert.der().clone()], key);
    let kafka = FakeKafka::start(Some(TlsAcceptor::from(Arc::new(config.unwrap())))).await;
    kafka.state().host = host.trim_matches(['[', ']']).to_owned();
    let files = [own.cert.pem(), own.signing_key.serialize_pem()].map(|pem| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), pem).unwrap();
        file
    });
    let [certificate, key] = files.each_ref().map(|file| file.path().display().to_string());
    let options = options(&kafka)
        .set("bridges.cloud.address", &format!("kafkas://{host}:{}/log", kafka.address.port()))
        .set("bridges.cloud.tls_ca", &certificate)
        .set("bridges.cloud.tls_certificate", &certificate)
        .set("bridges.cloud.tls_key", &key);
    (kafka, options, files)
}

#[tokio::test]
async fn mutual_tls_to_an_ipv6_literal() {
    // This is 127.0.0.1, so the machine needs no IPv6 address.
    let (kafka, options, _files) = with_tls("::ffff:127.0.0.1", "[::ffff:127.0.0.1]").await;
    let (node, mut device) = start(options).await;
    publish(&mut device, &numbers(5)).await;
    assert_written(&node, &kafka, &numbers(5)).await;
}

#[tokio::test]
async fn certificate_for_another_host_is_refused() {
    let (_kafka, options, _files) = with_tls("127.0.0.2", "127.0.0.1").await;
    wait_for_error(&Node::start(options).await, "certificate verify failed").await;
}
