//! Gives the limits of tenants to the parts that enforce them, and tells these what the tenants use on other nodes.

pub(super) mod metrics;
mod peer_usage;
pub(super) mod unisolated;
pub(super) mod unmatched;

use std::time::Duration;

use brokerd_admin::grpc::Asker;
use brokerd_base::retain::Retained;
use brokerd_config::{Listeners, Tenants};
use brokerd_engine::worker::Workers;
use tokio_util::sync::CancellationToken;

use self::peer_usage::{FETCH_TIMEOUT, PeerUsage};

const INTERVAL: Duration = Duration::from_secs(1);

/// `limits` also has the stored ones.
pub(super) fn configure(listeners: &Listeners, limits: &Tenants, workers: &Workers, retained: &Retained) {
    workers.configure_tenants(limits);
    let roots = listeners.tenant_roots();
    workers.set_has_neighbours(roots.has_neighbours());
    retained.set_tenant_roots(roots);
}

/// Old sessions would hold client ids and exclusive subscriptions, and take messages that no client can fetch.
pub(super) async fn retire_old_sessions(listeners: &Listeners, workers: &Workers) {
    if listeners.with_tenants().next().is_some() {
        workers.retire_unreachable_sessions().await;
    }
}

pub(super) async fn share_usage(workers: Workers, asker: Asker, stop: CancellationToken) {
    let fetch = |node: String| {
        let asker = asker.clone();
        async move { asker.active_tenants_of(&node, FETCH_TIMEOUT).await }
    };
    let run = async {
        let mut usage = PeerUsage::default();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let peers = if workers.has_tenant_limits() { asker.serving_peers() } else { Vec::new() };
            workers.update_tenants(&usage.refresh(&peers, fetch).await).await;
        }
    };
    let answering = asker.clone().answer_connection_questions(workers.clone());
    stop.run_until_cancelled(async { tokio::join!(run, answering) }).await;
}
