//! The values of a session that the released `ClientView` lacks.

use std::sync::Arc;

use crate::worker::manage::by_client_id::IndexedRow;
use crate::worker::sessions::entry::Entry;
use crate::worker::shared::Shared;
use crate::worker::workers::Workers;

#[non_exhaustive]
pub struct ClientDetails {
    /// Empty without a tenant.
    pub tenant: String,
    pub is_connected: bool,
}

pub async fn client_details(workers: &Workers, client_ids: &[Arc<str>]) -> Vec<IndexedRow<ClientDetails>> {
    let row = |_: usize, entry: &Entry, _: &Shared| {
        vec![ClientDetails { tenant: entry.identity.tenant().to_owned(), is_connected: entry.conn.is_some() }]
    };
    workers.rows_by_id(client_ids, client_ids.len(), row).await
}
