//! Applies the limits of a tenant to a CONNECT.

use std::time::Duration;

use brokerd_access::auth::Identity;
use mqtt::session::{Negotiated, Will};
use sparkplug::{Kind, Topic};
use tokio::time::timeout;

use crate::worker::handle::ShardHandle;
use crate::worker::parts::tenants::questions::ConnectionUsage;
use crate::worker::parts::tenants::tenant::ConnectionPermit;

const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);

/// For a client with a tenant. An error is the cause of the refusal.
pub(super) async fn admit(
    shard: &ShardHandle,
    client: &Negotiated,
    identity: &Identity,
) -> Result<ConnectionPermit, String> {
    let (tenants, tenant) = (shard.borrow().shared().tenants.clone(), identity.tenant());
    let is_connected_here = || {
        let shard = shard.borrow();
        shard.sessions().by_id(&client.client_id).is_some_and(|it| it.conn.is_some() && it.identity.tenant() == tenant)
    };
    let mut elsewhere = ConnectionUsage::default();
    if !is_connected_here() && tenants.is_filled_by_peers(tenant) {
        let answer = timeout(QUESTION_TIMEOUT, tenants.questions.ask(tenant, client.client_id.clone())).await;
        elsewhere = answer.ok().and_then(Result::ok).unwrap_or_default();
    }
    let permit = tenants.admit(tenant, is_connected_here() || elsewhere.is_connected, elsewhere.connections)?;
    match client.clean_start.then(|| will_objection(shard, client, identity, &permit)).flatten() {
        Some(objection) => Err(objection),
        None => Ok(permit),
    }
}

/// A will cannot be refused when it is due. One that replaces a retained message is the usual status of a device. A client
/// with a queue is needed to free the storage, so call this once a resumed session is here.
pub(super) fn will_objection(
    shard: &ShardHandle,
    client: &Negotiated,
    identity: &Identity,
    permit: &ConnectionPermit,
) -> Option<String> {
    let will = client.will.as_ref().filter(|_| permit.tenant().is_storage_full())?;
    let shard = shard.borrow();
    let shared = shard.shared();
    let resumed = shard.sessions().by_id(&client.client_id).filter(|_| !client.clean_start);
    let is_new = |topic: &str| shared.retained.matching(topic, None, 1, shared.now()).messages.is_empty();
    let adds_certificate = |topic: Topic<'_>| topic.kind == Kind::Birth && shard.policy().has_certificate(&topic);
    let adds_retained = |Will { message, .. }: &Will| {
        message.retain && !message.payload().is_empty() && is_new(message.topic())
            || Topic::parse(message.topic()).is_some_and(adds_certificate)
    };
    if !adds_retained(will) || resumed.is_some_and(|entry| entry.session.held().0 > 0) {
        return None;
    }
    permit.tenant().count_refused_message();
    let tenant = identity.tenant();
    Some(format!("the tenant {tenant:?} has reached its `max_stored_bytes`, and the will adds a retained message"))
}
