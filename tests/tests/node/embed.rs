//! A program that uses only `brokerd::embed`.

use std::pin::Pin;
use std::sync::Arc;

use brokerd::embed::login::{Conversation, Mechanism, Principal, Step};
use brokerd::embed::store::{self, Store};
use brokerd::embed::{Builder, Config, Error};
use tests::packet::{Connect, auth_properties};
use tests::raw::Raw;

fn config(directory: &tempfile::TempDir) -> Config {
    let path = directory.path().display();
    Config::new()
        .set("node.data_dir", format!("{path}/data"))
        .set("admin.listen", format!("unix:{path}/admin.sock"))
        .set("listeners.tcp.default.bind", "127.0.0.1:0")
}

struct Knock;

impl Mechanism for Knock {
    fn method(&self) -> &str {
        "KNOCK"
    }

    fn begin(&self) -> Box<dyn Conversation> {
        Box::new(Self)
    }
}

impl Conversation for Knock {
    fn step<'a>(&'a mut self, _: Option<&'a [u8]>) -> Pin<Box<dyn Future<Output = Step> + Send + 'a>> {
        Box::pin(async { Step::Success { principal: Principal::User("ann".into()), data: None } })
    }
}

#[tokio::test]
async fn broker_uses_the_given_store_and_login() {
    let directory = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::embedded(store::memory(), store::Settings::default()).unwrap());
    let broker = Builder::new(config(&directory)).store(store.clone()).login(Arc::new(Knock)).start().await.unwrap();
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
