//! Runs a broker in your program: make a [`Config`], give it to a [`Builder`], and start a [`Broker`].
//! `examples/embed.rs` is a whole program.
//!
//! The broker logs with `tracing`, and handles no signals.

mod config;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brokerd_config::Bind;
pub use config::Config;
use tokio_util::task::AbortOnDropHandle;

use brokerd_node::broker::triggers::{Triggers, WatchedFiles, reload_on_trigger, watch_secret_files};
use brokerd_node::broker::{self, StartOptions};

/// Your own logins, by the enhanced authentication of MQTT 5. See [`Builder::login`].
pub mod login {
    pub use brokerd_access::auth::{Conversation, Credentials, Mechanism, Principal, Step};

    /// A user of a tenant, such as [`Credentials::tenant`]. An empty `tenant` stands for none. Returns `None` if a name
    /// contains NUL, which could name another tenant.
    #[must_use]
    pub fn user(tenant: &str, name: &str) -> Option<Principal> {
        let is_valid = !tenant.contains('\0') && !name.contains('\0');
        is_valid.then(|| Principal::User(brokerd_access::identities::full_name(tenant, name).into()))
    }
}

/// Your own store: implement [`store::Backend`], and wrap it in a [`store::Store`]. See [`Builder::store`].
/// `examples/own_store.rs` is a whole backend.
pub mod store {
    pub use ::store::{
        Backend, BackendStats, Body, Caps, Claim, Claimed, DecodeError, Delayed, Entry, Expired, NewSessions, Op,
        Outcome, Page, Retained, SessionHead, SessionRecord, Settings, Sid, Stamp, Store, StoreError, Stored, Survives,
        UnixMillis, Waiting, decode_entry, decode_message, decode_session, encode_entry, encode_message,
        encode_session, memory,
    };
    pub use async_trait::async_trait;
    pub use mqtt::{Message, MessageId, PacketId, Qos};
}

/// The text names the key or file, and the remedy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// One line for each problem.
    #[error("invalid configuration: {0}")]
    Config(String),
    #[error("cannot start the broker: {0}")]
    Start(String),
    #[error("cannot reload the configuration: {0}")]
    Reload(String),
    #[error("the broker has failed: {0}")]
    Failed(String),
}

#[must_use]
pub struct Builder {
    config: Config,
    options: StartOptions,
}

impl Builder {
    pub fn new(config: Config) -> Self {
        Self { config, options: StartOptions::default() }
    }

    /// Replaces the store of `persistence.backend`.
    pub fn store(mut self, store: Arc<store::Store>) -> Self {
        self.options.store = Some(store);
        self
    }

    /// Adds a mechanism beside the configured logins. Without any of those, clients can still connect without a login.
    ///
    /// Make its users with [`login::user`]. With a password file or `auth.identities`, they must be in the password file.
    /// The user database accepts only its own credentials.
    pub fn login(mut self, mechanism: Arc<dyn login::Mechanism>) -> Self {
        self.options.mechanisms.push(mechanism);
        self
    }

    /// Starts a node on the current tokio runtime, with worker threads of its own. Completes when clients can connect.
    ///
    /// # Errors
    /// The configuration is invalid, or an address, file or store is unavailable.
    pub async fn start(self) -> Result<Broker, Error> {
        Box::pin(self.start_node()).await // keeps the caller's future small
    }

    async fn start_node(mut self) -> Result<Broker, Error> {
        let directory = self.config.create_temporary_directory()?;
        let files = self.config.watch();
        let origin = self.config.origin()?;
        let config = origin.running.config().clone();
        for warning in &config.warnings {
            tracing::warn!("{warning}");
        }
        let files = config.node.reload_on_change.then(|| files.with_files(origin.running.reloaded_files()));
        let secrets = WatchedFiles::for_secrets(origin.running.secret_files());
        let owns_store = self.options.store.is_none();
        let started = broker::Broker::start(origin, self.options, |_| {}).await;
        let node = Arc::new(started.map_err(|error| Error::Start(format!("{error:#}")))?);
        let watcher = AbortOnDropHandle::new(tokio::spawn(watch_files(node.clone(), files, secrets)));
        Ok(Broker { node, watcher, owns_store, drain_on_stop: config.node.drain_on_stop, _directory: directory })
    }
}

async fn watch_files(node: Arc<broker::Broker>, files: Option<WatchedFiles>, secrets: WatchedFiles) {
    let reloads = reload_on_trigger(&node, Triggers { hangups: None, files }, |_| {});
    tokio::join!(reloads, watch_secret_files(&node, secrets));
}

/// A running node. End it with [`Self::stop`], because a drop does not.
pub struct Broker {
    node: Arc<broker::Broker>,
    /// The only other owner of `node`.
    watcher: AbortOnDropHandle<()>,
    owns_store: bool,
    drain_on_stop: Duration,
    /// Of an ephemeral broker.
    _directory: Option<tempfile::TempDir>,
}

impl Broker {
    /// The bound address of a listener such as `tcp:default`. `None` for a Unix socket, or an unknown listener.
    #[must_use]
    pub fn listener_address(&self, id: &str) -> Option<SocketAddr> {
        let listener = self.node.listeners().iter().find(|listener| listener.id() == id)?;
        let Bind::Address(bound) = &listener.config.bind else { return None };
        Some(bound.address())
    }

    /// The value for `brokerctl --endpoint`.
    #[must_use]
    pub fn admin_endpoint(&self) -> String {
        self.node.admin_endpoint()
    }

    /// The counters and gauges of `docs/metrics.md` that have no label.
    pub async fn metrics(&self) -> Vec<(&'static str, u64)> {
        self.node.status().figures().await.into_iter().map(|metric| (metric.name, metric.value)).collect()
    }

    /// Reads the configuration and its files again, like `brokerctl conf reload`.
    ///
    /// # Errors
    /// A file is invalid, or an address is unavailable. Nothing has changed then.
    pub async fn reload(&self) -> Result<(), Error> {
        self.node.reload().await.map(drop).map_err(Error::Reload)
    }

    /// Completes if the node cannot go on. Stop it then.
    pub async fn failed(&self) -> Error {
        Error::Failed(self.node.failed().await)
    }

    /// Moves clients and sessions to the other nodes, if any, and stops, like SIGTERM. Afterwards, another node can use
    /// its directory and addresses.
    pub async fn stop(self) {
        self.watcher.abort();
        let _cancelled = self.watcher.await;
        tokio::select! {
            biased;
            _ = self.node.failed() => {}
            () = self.node.drain_before_stop(self.drain_on_stop) => {}
        }
        if let Some(node) = Arc::into_inner(self.node) {
            Box::pin(node.stop_and_release(self.owns_store)).await;
        }
    }
}
