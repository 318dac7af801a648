//! A single node in this process, for features that only the library offers, such as custom enhanced authentication.

use std::net::SocketAddr;
use std::thread::JoinHandle;

use brokerd_config::{Machine, Sources};
use brokerd_node::broker::{Broker, Origin, StartOptions};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::wait::within_max_wait;

#[derive(Debug)]
pub struct InProcessNode {
    pub mqtt: SocketAddr,
    pub health: Option<SocketAddr>,
    pub admin: String,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
    _directory: tempfile::TempDir,
}

impl InProcessNode {
    pub async fn start(sets: &[&str], given: StartOptions) -> Self {
        let directory = tempfile::Builder::new().prefix("brokerd-test").tempdir().expect("a directory");
        let at = directory.path().display();
        let own = [
            format!("node.data_dir={at}/data"),
            format!("admin.listen=unix:{at}/admin.sock"),
            "node.workers=2".into(),
            "persistence.backend=memory".into(),
            "listeners.tcp.default.bind=127.0.0.1:0".into(),
        ];
        let set = own.into_iter().chain(sets.iter().map(ToString::to_string)).collect();
        let sources = Sources { set, node_name: Some("n1".into()), machine: Machine::here(), ..Sources::default() };
        let origin = Origin::fixed(sources).unwrap_or_else(|problems| panic!("{problems:?}"));
        let (addresses_tx, addresses) = oneshot::channel();
        let stop = CancellationToken::new();
        let stopping = stop.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async move {
                let started = Broker::start(origin, given, |_| {}).await;
                let broker = started.unwrap_or_else(|error| panic!("{error:#}"));
                let mqtt = broker.listeners().iter().find_map(|listener| listener.address()).expect("a listener");
                let _ = addresses_tx.send((mqtt, broker.health_address(), broker.admin_endpoint()));
                stopping.cancelled().await;
                broker.stop().await;
            });
        });
        let (mqtt, health, admin) = within_max_wait("the node is ready", addresses).await.expect("the node started");
        Self { mqtt, health, admin, stop, thread: Some(thread), _directory: directory }
    }
}

impl Drop for InProcessNode {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join(); // the thread has already printed its panic
        }
    }
}
