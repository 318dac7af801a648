//! A program that uses only `brokerd::embed`.

use std::pin::Pin;
use std::sync::Arc;

use brokerd::embed::login::{Conversation, Mechanism, Step, user};
use brokerd::embed::store::{self, Store};
use brokerd::embed::{Builder, Config, Error};
use tests::packet::{Connect, auth_properties};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

fn config(directory: &tempfile::TempDir) -> Config {
    let path = directory.path().display();
    Config::new()
        .set("node.data_dir", format!("{path}/data"))
        .set("admin.listen", format!("unix:{path}/admin.sock"))
        .set("listeners.tcp.default.bind", "127.0.0.1:0")
}

/// Accepts everybody as `ann` of this tenant.
struct Knock(&'static str);

impl Mechanism for Knock {
    fn method(&self) -> &str {
        "KNOCK"
    }

    fn begin(&self) -> Box<dyn Conversation> {
        Box::new(Self(self.0))
    }
}

impl Conversation for Knock {
    fn step<'a>(&'a mut self, _: Option<&'a [u8]>) -> Pin<Box<dyn Future<Output = Step> + Send + 'a>> {
        Box::pin(async { Step::Success { principal: user(self.0, "ann").unwrap(), data: None } })
    }
}

#[tokio::test]
async fn broker_uses_the_given_store_and_login() {
    let directory = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::embedded(store::memory(), store::Settings::default()).unwrap());
    let broker =
        Builder::new(config(&directory)).store(store.clone()).login(Arc::new(Knock(""))).start().await.unwrap();
    let connect = Connect::v5("pump").persistent().property(auth_properties("KNOCK", b""));
    let _client = Raw::connect(broker.listener_address("tcp:default").unwrap(), &connect).await;
    assert!(broker.metrics().await.contains(&("live_connections.count", 1)));
    broker.stop().await;
    let session = store.scan_sessions(None, 2, false).await.unwrap().items.pop().unwrap();
    assert_eq!(session.record.unwrap().principal.as_deref(), Some("ann"));
}

#[tokio::test]
async fn file_with_a_tenant_is_applied_and_read_again() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("brokerd.toml");
    std::fs::write(&file, "[listeners.tcp.acme]\nbind = '127.0.0.1:0'\ntenant = 'acme'\nmountpoint = 'acme/'").unwrap();
    let config = config(&directory).file(&file);
    let broker = Builder::new(config.clone()).start().await.unwrap();
    let mut watcher = Raw::connect(broker.listener_address("tcp:default").unwrap(), &Connect::v5("watcher")).await;
    watcher.subscribe("#", 0).await;
    let mut pump = Raw::connect(broker.listener_address("tcp:acme").unwrap(), &Connect::v5("pump")).await;
    pump.publish("t", b"x", 1).await;
    assert_eq!(watcher.receive().await.topic, "acme/t");

    std::fs::write(&file, "mqtt.max_inflight = 'many'").unwrap();
    assert!(matches!(broker.reload().await, Err(Error::Reload(why)) if why.contains("mqtt.max_inflight")));
    broker.stop().await;
    assert!(matches!(Builder::new(config).start().await, Err(Error::Config(why)) if why.contains("mqtt.max_inflight")));
}

#[tokio::test]
async fn stopped_cluster_node_starts_again_in_the_same_process() {
    for replicas in [0, 1] {
        let directory = tempfile::tempdir().unwrap();
        let config = config(&directory)
            .set("persistence.backend", "disk")
            .set("persistence.replicas", replicas)
            .set("auth.identities", true)
            .set("listeners.tcp.default.allow_anonymous", true)
            .set("health.listen", "127.0.0.1:0")
            .set("cluster.bind", "127.0.0.1:0")
            .set("cluster.secret", tests::node::SECRET);
        for has_session in [false, true] {
            let broker = Builder::new(config.clone()).start().await.unwrap();
            let address = broker.listener_address("tcp:default").unwrap();
            let (_, connack) = Raw::try_connect(address, &Connect::v5("pump").persistent()).await;
            assert_eq!(connack.session_present, has_session);
            broker.stop().await;
        }
    }
}

#[tokio::test]
async fn changed_file_adds_a_tenant_whose_user_can_log_in() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("brokerd.toml");
    std::fs::write(&file, "# no tenant yet").unwrap();
    let config = config(&directory).file(&file).set("node.reload_on_change", true);
    let broker = Builder::new(config).login(Arc::new(Knock("acme"))).start().await.unwrap();
    std::fs::write(&file, "[listeners.tcp.acme]\nbind = '127.0.0.1:0'\ntenant = 'acme'\nmountpoint = 'acme/'").unwrap();
    let find = async || broker.listener_address("tcp:acme").ok_or_else(String::new);
    let address = eventually(MAX_WAIT, "the listener is open", find).await;
    Raw::connect(address, &Connect::v5("pump").property(auth_properties("KNOCK", b""))).await;
    let without_tenant = broker.listener_address("tcp:default").unwrap();
    let refused = Raw::try_connect(without_tenant, &Connect::v5("pump").property(auth_properties("KNOCK", b""))).await;
    assert_eq!(refused.1.code, 0x87, "there it would reach all topics");
    assert_eq!(user("", "acme\0ann"), None);
    broker.stop().await;
}

#[tokio::test]
async fn only_an_ephemeral_broker_forgets_its_sessions() {
    let directory = tempfile::tempdir().unwrap();
    let ephemeral = Config::ephemeral().set("listeners.tcp.default.bind", "127.0.0.1:0");
    let other = Builder::new(ephemeral.clone()).start().await.unwrap();
    for (config, is_kept) in [(config(&directory), true), (ephemeral, false)] {
        for has_session in [false, is_kept] {
            let broker = Builder::new(config.clone()).start().await.unwrap();
            let address = broker.listener_address("tcp:default").unwrap();
            assert_eq!(
                Raw::try_connect(address, &Connect::v5("pump").persistent()).await.1.session_present,
                has_session
            );
            broker.stop().await;
        }
    }
    let socket = std::path::PathBuf::from(other.admin_endpoint().strip_prefix("unix:").unwrap());
    other.stop().await;
    assert!(!socket.parent().unwrap().exists());
}
