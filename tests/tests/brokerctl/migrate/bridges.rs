//! mosquitto's `connection` sections become bridges.

use std::os::unix::fs::PermissionsExt;

use tests::mock_broker::MockBroker;
use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;

use super::{check_config, directory, has_open_listeners, lost_settings, migrate, start, written_config};

#[tokio::test]
async fn migrated_bridge_forwards_messages() {
    let (cloud, local) = (MockBroker::start().await, ports::free());
    let config = format!(
        "listener {} 127.0.0.1\nallow_anonymous true\nconnection cloud\naddress {}\nnotifications false\n\
         topic sensors/# out 1 \"\" plant7/\n",
        local.port(),
        cloud.address()
    );
    let dir = directory(&[("m.conf", &config)]);
    migrate(dir.path()).await.ok();
    let _brokerd = start(dir.path()).await;
    let mut visit = cloud.read_connect().await;
    visit.send(&[0x20, 2, 0, 0]).await;
    assert_eq!(visit.level & 0x7f, 4, "mosquitto's default is MQTT 3.1.1");
    Raw::connect(local, &Connect::v5("device")).await.publish("sensors/a", b"21", 1).await;
    let message = visit.message().await.unwrap();
    assert_eq!((&*message.topic, message.text()), ("plant7/sensors/a", "21"));
}

#[tokio::test]
async fn settings_are_carried_over() {
    let config = "connection my.cloud\naddresses 127.0.0.2 127.0.0.3:8883 # two\ntopic a/#\ntopic b/# in 2\n\
                  clientid plant7\nusername ann\npassword hunter 2\nbridge_cafile own.pem\nbridge_certfile own.pem\n\
                  bridge_keyfile own.key\nbridge_alpn mqtt\ncleansession true\nkeepalive_interval 30\n\
                  try_private false\nbridge_outgoing_retain false\nbridge_max_packet_size 131072\n";
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (certificate, key) = (own.cert.pem(), own.signing_key.serialize_pem());
    let dir = directory(&[("m.conf", config), ("own.pem", &certificate), ("own.key", &key)]);
    std::fs::set_permissions(dir.path().join("own.key"), PermissionsExt::from_mode(0o600)).unwrap();
    assert!(!migrate(dir.path()).await.ok().to_string().contains("hunter"));
    check_config(dir.path()).await;
    let expected = r#"[bridges.my-cloud]
address = ["mqtts://127.0.0.2:1883", "mqtts://127.0.0.3:8883"]
topic = [
  'a/# out 0',
  'b/# in 2',
]
protocol = "3.1.1"
remote_clientid = "plant7"
remote_username = "ann"
remote_password_file = "DIR/new/bridge-my-cloud.password"
tls_ca = "DIR/own.pem"
tls_certificate = "DIR/own.pem"
tls_key = "DIR/own.key"
tls_alpn = ["mqtt"]
clean_session = true
keepalive = 30
max_packet_size = 131072
outgoing_retain = false
state_topic = "$SYS/broker/connection/plant7/state"
try_private = false
"#;
    let written = written_config(dir.path()).replace(dir.path().to_str().unwrap(), "DIR");
    assert!(written.ends_with(expected), "{written}");
    let password = dir.path().join("new/bridge-my-cloud.password");
    assert_eq!(std::fs::read_to_string(&password).unwrap(), "hunter 2\n");
    assert_eq!(password.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn unsupported_settings_are_reported_and_the_result_is_valid() {
    for (lines, reason, enabled) in [
        ("bridge_insecure true", "tls_server_name", 1),
        ("round_robin true", "in order", 1),
        ("start_type lazy", "stays connected", 1),
        ("topic b out 2", "QoS 1 instead of 2", 1),
        ("topic b/#/c", "not bridged", 1),
        ("notifications_local_only true", "its own clients", 1),
        ("clientid a+b", "state_topic", 1),
        ("bridge_psk hunter2", "pre-shared", 0),
        ("bridge_cafile missing.pem", "`bridge_cafile`: the file", 0),
        ("bridge_capath certs", "one file", 0),
        ("bridge_tls_version tlsv1.3", "TLS 1.2", 0),
        ("bridge_max_packet_size 10", "128", 0),
        ("username ann\npassword \"hunter2\"", "password file", 0),
        ("connection b\naddress 127.0.0.2:1883\ntopic a/# in", "circle", 1),
    ] {
        let dir = directory(&[("m.conf", &format!("connection b\naddress 127.0.0.2\ntopic a/# out 1\n{lines}\n"))]);
        let migrated = migrate(dir.path()).await;
        assert_eq!(migrated.code, 8, "{lines}: {migrated:?}");
        assert!(matches!(&lost_settings(&migrated)[..], [only] if only.contains(reason)), "{lines}: {migrated:?}");
        assert!(!migrated.stdout.contains("hunter2"), "{lines}");
        assert_eq!(written_config(dir.path()).matches("[bridges.").count(), enabled, "{lines}");
        assert!(has_open_listeners(dir.path()), "{lines}");
        check_config(dir.path()).await;
    }
}
