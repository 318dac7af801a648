//! What the released `ClientView` lacks: further values of a session, and the recent connections of its client.

use std::sync::Arc;

use brokerd_base::registry::Service;

use crate::worker::manage::by_client_id::IndexedRow;
use crate::worker::parts::connection_log::ConnectionEvent;
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::Shard;
use crate::worker::shared::Shared;
use crate::worker::workers::Workers;
use mqtt::session::EndCause;
use store::Drops;

pub struct ClientDetails {
    /// Empty without a tenant.
    pub tenant: String,
    /// Empty without one.
    pub mountpoint: String,
    pub is_connected: bool,
    /// The name that its login has proven.
    pub user: Option<String>,
    pub epoch: u64,
    /// Why its last connection has ended.
    pub end_cause: Option<EndCause>,
    pub drops: Option<Drops>,
}

impl Workers {
    pub async fn client_details(&self, client_ids: &[Arc<str>]) -> Vec<IndexedRow<ClientDetails>> {
        let row = |_: usize, entry: &Entry, _: &Shared| {
            vec![ClientDetails {
                tenant: entry.identity.tenant().to_owned(),
                mountpoint: entry.identity.mountpoint().map(ToString::to_string).unwrap_or_default(),
                is_connected: entry.conn.is_some(),
                user: entry.identity.principal.name().map(str::to_owned),
                epoch: entry.epoch.0,
                end_cause: entry.history.end_cause(),
                drops: entry.history.drops().cloned(),
            }]
        };
        self.rows_by_id(client_ids, client_ids.len(), row).await
    }

    /// Whether a client has a session on this node, which may be arriving or departing.
    pub async fn has_client(&self, client_id: &str) -> bool {
        self.with_entry(client_id, |entry, _| !entry.is_bridge()).await == Some(true)
    }

    /// Whether the cluster may have stored sessions that no node has loaded, as during a failover.
    pub async fn may_lack_sessions(&self) -> bool {
        let service = self.call(0, |shard| shard.shared().forward.service()).await;
        !matches!(service, Some(Service::Unreplicated | Service::Serving))
    }

    /// The events of a client on this node, and since when they are complete. `None` if the log is off. Any worker may have
    /// refused the client.
    pub async fn connection_events(&self, client_id: &str) -> Option<(Vec<ConnectionEvent>, u64)> {
        let client_id: Arc<str> = client_id.into();
        let parts = self.call_each(move |shard: &mut Shard| shard.log().connection_log.events_of(&client_id)).await;
        parts.into_iter().flatten().reduce(|(mut all, since), (events, complete_since)| {
            all.extend(events);
            (all, since.max(complete_since))
        })
    }
}
