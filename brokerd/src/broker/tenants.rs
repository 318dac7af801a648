//! Gives the limits of tenants to the parts that enforce them, and tells these what the tenants use on other nodes.

use std::time::Duration;

use brokerd_base::retain::Retained;
use brokerd_config::Extensions;
use brokerd_engine::worker::Workers;
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn configure(extensions: &Extensions, workers: &Workers, retained: &Retained) {
    workers.configure_tenants(&extensions.tenants);
    retained.set_tenant_roots(extensions.tenant_roots());
}

pub(super) async fn share_usage(workers: Workers, stop: CancellationToken) {
    let run = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            workers.update_tenants(&[]).await;
        }
    };
    stop.run_until_cancelled(run).await;
}
