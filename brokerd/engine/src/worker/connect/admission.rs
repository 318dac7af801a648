//! Refuses banned clients before their passwords are checked, and delays the answer to wrong passwords.

use std::time::Duration;

use brokerd_base::metrics::Counter;
use mqtt::ReasonCode;
use mqtt::session::Negotiated;
use tokio::time::{Instant, sleep_until};

use crate::listener::Connected;
use crate::worker::handle::ShardHandle;
use crate::worker::parts::client_log::refusal::Refusal;
use crate::worker::parts::rule_runner::RULE_CLIENT_ID;
use crate::worker::settings::custom_queues::DEAD_LETTERS;

/// Minimum time from CONNECT to the refusal of a wrong password. It exceeds the time of the password check, and so
/// hides whether the user exists.
const REFUSAL_DELAY: Duration = Duration::from_millis(250);

/// Checks the address alone, before an expensive TLS handshake.
///
/// # Errors
/// The address is banned. The client gets no answer, because it does not speak MQTT yet.
pub(crate) fn check_address(shard: &ShardHandle, connected: &Connected) -> Result<(), Option<String>> {
    let shard = shard.borrow();
    let Some(ban) = shard.policy().ban_of_address(connected.peer().ip()) else { return Ok(()) };
    shard.counters().inc(Counter::ClientsBanned);
    Err(Some(format!("banned: {ban}")))
}

/// Checks the address, client id and user name of a CONNECT.
///
/// # Errors
/// Returns the answer for the client, and the cause for the log.
pub(crate) fn check_connect(
    shard: &ShardHandle,
    connected: &Connected,
    client: &Negotiated,
) -> Result<(), (Refusal, String)> {
    if connected.through().is_of_bridges() {
        return Ok(());
    }
    if client.client_id.starts_with("$bridge/") && client.client_id.ends_with(DEAD_LETTERS) {
        return Err((ReasonCode::NotAuthorized.into(), "the client id is that of a dead-letter queue".to_owned()));
    }
    if store::successor_id(&client.client_id).is_some() {
        return Err((ReasonCode::NotAuthorized.into(), "the client id is that of a superseded session".to_owned()));
    }
    if store::segment_id(&client.client_id).is_some() {
        return Err((ReasonCode::NotAuthorized.into(), "the client id is that of a stored backlog".to_owned()));
    }
    if *client.client_id == *RULE_CLIENT_ID {
        return Err((ReasonCode::NotAuthorized.into(), "the client id is that of rules".to_owned()));
    }
    let shard = shard.borrow();
    if shard.shared().histories.reserves(&client.client_id) {
        return Err((ReasonCode::NotAuthorized.into(), "the client id is that of a history".to_owned()));
    }
    let (address, user) = (connected.peer().ip(), client.username.as_deref());
    let tenant = connected.through().config.scope.tenant.fixed().map_or("", |name| name);
    let of_tenant = || shard.policy().ban_of_tenant(tenant, &client.client_id, user);
    if let Some(ban) = shard.policy().ban_of(address, &client.client_id, user).or_else(of_tenant) {
        shard.counters().inc(Counter::ClientsBanned);
        return Err((ReasonCode::Banned.into(), ban.to_string()));
    }
    Ok(())
}

/// Delays the refusal of a wrong password. Like all clients without a CONNACK, waiting clients use part of
/// `mqtt.max_partial_bytes`, which limits their number.
pub(crate) async fn delay_refusal(shard: &ShardHandle, came: Instant) {
    let is_wanted = shard.borrow().shared().access.slows_guesses();
    if is_wanted {
        sleep_until(came + REFUSAL_DELAY).await;
    }
}
