//! The management API. Answers brokerctl for this node, and for the cluster by asking the other nodes. Makes no
//! decisions: it asks other modules and converts their answers.

mod access_change;
mod access_differences;
mod admins;
mod alarm_history;
mod answer;
mod asker;
mod audit_log;
mod authz;
mod bans;
mod bridges;
mod caller;
mod capacity;
mod client_events;
mod client_queue;
mod cluster_ops;
mod conditional;
mod convert;
mod export;
mod fanout;
pub(crate) mod feature_counters;
mod identities;
mod import;
mod incoming;
mod local;
mod nodes;
mod operation;
mod page;
mod query;
mod reload;
mod requests;
mod role;
mod routes;
mod rule_api;
mod select;
mod service;
mod session_end;
mod sessions;
pub(crate) mod set_aside;
mod socket;
mod sparkplug_views;
mod store_state;
pub(crate) mod stored_config;
mod stored_data;
mod tenants;
mod top;
mod topic_tree;
mod topics;
mod traces;
mod user_import;
mod user_list;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use access_change::{AccessChange, Outcome};
pub use answer::{NodeInfo, ThisNode};
pub use asker::{ApplyFn, Asker, Dashboard, Parts};
pub use bridges::BridgeControl;
use brokerd_base::metrics::Counters;
use brokerd_config as config;
use brokerd_engine::listener::Service;
pub use cluster_ops::{Doctor, Listing, Outside, ReloadSecrets};
pub use conditional::{etag_of_ban, etag_of_rows, etag_of_rule};
pub use export::UnsentTails;
pub use import::{Import, Imported, Spool};
pub use local::{Gauge, Listener, ListenersView, Local, LocalParts, Order, ReloadAccess};
pub use nodes::Nodes;
pub use operation::Operation;
use proto::admin::admin_server::AdminServer;
use proto::admin::query_server::QueryServer;
use proto::endpoint::Endpoint;
pub use reload::{ReloadMode, Reloaded, Reloading};
pub use requests::summarize;
pub use role::{Need, Role};
pub use rule_api::RuleControl;
pub use socket::StartError;
pub use stored_data::StoredData;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tower::Service as _;

pub use self::alarm_history::AlarmHistory;
pub use feature_counters::FeatureCounters;
pub use set_aside::count_set_aside;
pub use stored_config::{ConfigAccess, ConfigControl, LINK_USER};

/// Limit for a request, in bytes. A client id alone can have 65,535.
const MAX_REQUEST: usize = 256 * 1024;
/// Limit for concurrent requests of a connection. HTTP/2 delays further ones.
const MAX_STREAMS: u32 = 32;
const KEEPALIVE: Duration = Duration::from_secs(20);
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

pub struct AdminParts {
    pub listen: config::Endpoint,
    /// `proto::endpoint::runtime_dir()`, except in tests.
    pub runtime_dir: PathBuf,
    /// The object that also answers other nodes.
    pub this_node: Arc<ThisNode>,
    pub nodes: Option<Arc<dyn Nodes>>,
    pub counters: Arc<Counters>,
}

/// The running API. Dropping it stops the API at once, and removes its socket and token.
#[derive(Debug)]
pub struct Admin {
    endpoint: Endpoint,
    stop: CancellationToken,
    task: JoinHandle<()>,
    _files: socket::FileGuard,
}

impl Admin {
    /// The address, with the actual port.
    #[must_use]
    pub const fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Refuses new requests, waits up to half a second for running ones, and stops.
    pub async fn stop(mut self) {
        self.stop.cancel();
        let _ = tokio::time::timeout(STOP_TIMEOUT, &mut self.task).await;
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Checks whether the endpoint is available, before a long start.
///
/// # Errors
/// Like [`serve`].
pub async fn try_bind(listen: &config::Endpoint, runtime_dir: &Path) -> Result<(), StartError> {
    socket::bind(listen, runtime_dir, true).await.map(drop) // `serve` checks whether a certificate is needed
}

/// Binds the endpoint and serves it on the current runtime.
///
/// # Errors
/// If the endpoint is in use or cannot be created. The message names `admin.listen` and its value.
pub async fn serve(parts: AdminParts, tls: Option<Arc<Service>>) -> Result<Admin, StartError> {
    let bound = socket::bind(&parts.listen, &parts.runtime_dir, tls.is_some()).await?;
    if let Some(nodes) = &parts.nodes {
        parts.this_node.set_nodes(nodes);
    }
    let admins = parts.this_node.identities.clone();
    let service = service::Service { this: parts.this_node, nodes: parts.nodes };
    let mut query = QueryServer::new(service.clone()).max_decoding_message_size(MAX_REQUEST);
    let mut admin = AdminServer::new(service).max_decoding_message_size(MAX_REQUEST);
    // Both services are always ready. The router of tonic would add axum to the build.
    let service = tower::service_fn(move |request: hyper::Request<tonic::body::Body>| {
        if query::serves_path(request.uri().path()) { query.call(request) } else { admin.call(request) }
    });
    let service = InterceptedService::new(service, caller::CallerAuthenticator::new(bound.token, admins));
    let stop = CancellationToken::new();
    let incoming = incoming::Incoming::new(bound.listener, tls, parts.counters);
    let serving = Server::builder()
        .max_concurrent_streams(MAX_STREAMS)
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE))
        .serve_with_incoming_shutdown(service, incoming, stop.clone().cancelled_owned());
    let task = tokio::spawn(brokerd_base::boxed(async move {
        if let Err(error) = serving.await {
            tracing::error!(%error, "the management API ended");
        }
    }));
    Ok(Admin { endpoint: bound.endpoint, stop, task, _files: bound.files })
}

/// Lets a caller distinguish an invalid name from other refusals of a command.
pub fn check_user_name(name: &str) -> Result<(), brokerd_access::identities::BadName> {
    brokerd_access::identities::Key::new(brokerd_access::identities::Kind::Identity, name).map(drop)
}
