//! Announces the routes of a replica's sessions before the workers load them, so that the step Load need not. A surplus
//! route costs at most a message that this node does not need.

use std::sync::Arc;

use store::SessionHead;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::node::Handoff;
use super::timeouts;

pub(super) type RoutePage = Vec<Arc<str>>;

/// Omits filters that begin with `$`. The route of a shared group or of a history says that it is on this node.
pub(super) fn routes_of(sessions: &[SessionHead]) -> RoutePage {
    let subscriptions = sessions.iter().flat_map(|head| &head.record).flat_map(|record| &record.subscriptions);
    subscriptions.filter(|it| !it.filter.starts_with('$')).map(|it| it.filter.clone()).collect()
}

#[derive(Default)]
pub(super) struct EarlyRoutes {
    announced: Vec<RoutePage>,
}

impl EarlyRoutes {
    /// Runs until it is dropped. `owner` is the suspected node.
    pub(super) async fn announce(&mut self, handoff: &Handoff, owner: &str, mut pages: mpsc::Receiver<RoutePage>) {
        let network = &handoff.parts.network;
        let is_importing = || handoff.state.lock().is_importing;
        while let Some(page) = pages.recv().await {
            // A silent node may only be overloaded, and these routes are work for all nodes.
            while !is_importing() && !network.refuses_connections(owner) {
                sleep(timeouts::TICK).await;
            }
            network.expect_routes(&page, true);
            self.announced.push(page);
            tokio::task::yield_now().await;
        }
        std::future::pending().await
    }

    /// Withdraws the routes that have no subscriber here. The pauses leave the CPU to the clients that reconnect.
    pub(super) async fn withdraw_unused(self, handoff: &Handoff) {
        for page in self.announced {
            sleep(timeouts::TICK).await;
            handoff.parts.network.expect_routes(&page, false);
        }
    }
}
