//! Added, changed and removed listeners.

use std::os::unix::fs::PermissionsExt;

use tests::cluster::metric;
use tests::mosquitto::{self, Subscriber};
use tests::ports;

use super::*;

const EXTRA_LISTENER: &str = "[listeners.tcp.extra]\nbind = '127.0.0.1:0'\n";

#[tokio::test]
async fn only_clients_of_a_removed_listener_are_disconnected() {
    let it = ConfiguredNode::start("").await;
    let mut other = it.client("other").await;
    it.reload(EXTRA_LISTENER).await;
    let address = it.address("extra").await;
    let mut client = Raw::connect(address, &Connect::v5("a")).await;
    it.reload("").await;
    assert_eq!(client.expect_close().await, Some(SHUTTING_DOWN));
    assert!(is_closed(address).await);
    other.expect_silence().await;
}

#[tokio::test]
async fn changed_listener_keeps_port_and_applies_limits() {
    let it = ConfiguredNode::start(EXTRA_LISTENER).await;
    let address = it.address("extra").await;
    let mut client = Raw::connect(address, &Connect::v5("a")).await;
    it.reload(&format!("{EXTRA_LISTENER}max_connections = 1\nmessages_rate = 20\nbacklog = 9")).await;
    let mut second = Raw::open(address, Version::V5).await;
    assert_eq!(second.next_packet().await, None, "the first client still counts");
    client.publish_numbers("a", 0..25).await;
    client.expect_silence().await;
    assert!(metric(&it.node, "client.over_rate").await > 0);
}

#[tokio::test]
async fn clients_stay_when_the_address_changes() {
    let it = ConfiguredNode::start(EXTRA_LISTENER).await;
    let (old, new) = (it.address("extra").await, ports::free());
    let mut client = Raw::connect(old, &Connect::v5("a")).await;
    // `localhost` needs the port that the old socket still has.
    for bind in [new.to_string(), format!("localhost:{}", new.port()), new.to_string()] {
        it.reload(&format!("listeners.tcp.extra.bind = '{bind}'")).await;
        Raw::connect(new, &Connect::v5("b")).await;
    }
    assert!(is_closed(old).await);
    client.expect_silence().await;
}

#[tokio::test]
async fn failed_rebind_restores_the_old_socket() {
    let address = ports::free();
    let it = ConfiguredNode::start(&format!("listeners.tcp.old.bind = '{address}'")).await;
    let mut client = Raw::connect(address, &Connect::v5("a")).await;
    // Both are the same address for the kernel, which shows only after the old socket is closed.
    let twice =
        format!("listeners.tcp.a.bind = '{address}'\nlisteners.tcp.b.bind = '[::ffff:127.0.0.1]:{}'", address.port());
    let answer = it.try_reload(&format!("mqtt.max_inflight = 7\n{twice}")).await;
    assert!(answer.code == 1 && answer.stderr.contains("listeners.tcp.b.bind"), "{answer:?}");
    assert_eq!(it.value("mqtt.max_inflight").await, "100");
    Raw::connect(address, &Connect::v5("b")).await;
    client.expect_silence().await;
}

#[tokio::test]
async fn unix_socket_is_updated_and_removed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("mqtt.sock");
    let it = ConfiguredNode::start("").await;
    for mode in [0o600, 0o660] {
        it.reload(&format!("[listeners.unix.local]\nsocket = '{}'\nmode = '0{mode:o}'", path.display())).await;
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, mode);
    }
    it.reload("").await;
    assert!(!path.exists());
}

#[tokio::test]
async fn stopped_listener_stays_stopped() {
    let it = ConfiguredNode::start(EXTRA_LISTENER).await;
    it.node.ctl().run(&["listeners", "stop", "tcp:extra"]).await.ok();
    let address = ports::free();
    it.reload(&format!("listeners.tcp.extra.bind = '{address}'")).await;
    assert!(is_closed(address).await);
    it.node.ctl().run(&["listeners", "start", "tcp:extra"]).await.ok();
    Raw::connect(address, &Connect::v5("a")).await;
}

#[tokio::test]
async fn new_listener_opens_after_undrain() {
    let [first, _second] = ConfiguredNode::pair(EXTRA_LISTENER).await;
    let drained = first.node.ctl().table(&["node", "drain"]).await;
    assert_eq!(drained.code, 0, "{drained:?}");
    let address = ports::free();
    first.reload(&format!("listeners.tcp.new.bind = '{address}'")).await;
    assert!(is_closed(address).await);
    let undrained = first.node.ctl().table(&["node", "undrain"]).await;
    assert_eq!(undrained.code, 0, "{undrained:?}");
    Raw::connect(address, &Connect::v5("a")).await;
}

#[tokio::test]
async fn tls_listener_is_added_and_gets_other_certificate_files() {
    let (directory, address) = (tempfile::tempdir().unwrap(), ports::free());
    let issue = |name: &str| {
        let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
        let [certificate, key] = ["pem", "key"].map(|kind| format!("{}/{name}.{kind}", directory.path().display()));
        std::fs::write(&certificate, made.cert.pem()).unwrap();
        std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        (format!("[listeners.tls.a]\nbind = '{address}'\ncertificate = '{certificate}'\nkey = '{key}'"), certificate)
    };
    let it = ConfiguredNode::start("").await;
    let (text, ca) = issue("old");
    it.reload(&text).await;
    let mut stays = Subscriber::start(address, &["--cafile", &ca, "-t", "a", "-i", "stays"]).await;
    let (text, ca) = issue("new");
    it.reload(&text).await;
    mosquitto::publish(address, &["--cafile", &ca, "-t", "a", "-m", "1"]).await;
    assert_eq!(stays.message().await, "1");
}
