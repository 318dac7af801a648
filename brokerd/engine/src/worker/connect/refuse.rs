//! Sends a CONNACK with an error.

use std::time::Duration;

use brokerd_base::metrics::Counter;
use mqtt::codec::{ConnAck, Recipient};
use mqtt::{ReasonCode, codec};
use tokio::time::timeout;

use crate::transport::Transport;
use crate::worker::connect::linger::close_without_session;
use crate::worker::handle::ShardHandle;
use crate::worker::parts::client_log::refusal::Refusal;
use crate::worker::parts::client_log::{ClientInfo, REFUSED};

/// Refuses a client, logs the reason, and closes the connection. The answer is one small packet into an empty socket
/// buffer, so a short timeout is enough.
pub(crate) async fn refuse(
    shard: &ShardHandle,
    transport: Transport,
    to: Recipient,
    caller: ClientInfo<'_>,
    refusal: &Refusal,
) {
    let reason = refusal.reason;
    let connack = ConnAck { reason_string: Some(&refusal.text), ..ConnAck::new(reason, false) };
    let mut answer = Vec::new();
    codec::connack(&mut answer, to.version, &connack, Some(to.maximum_packet_size));
    {
        let shard = shard.borrow();
        shard.counters().inc(Counter::ConnackError);
        if matches!(reason, ReasonCode::BadUserNameOrPassword | ReasonCode::NotAuthorized) {
            shard.counters().inc(Counter::ConnackAuthError);
            let why = caller.cause.unwrap_or(&refusal.text);
            shard.log().report_wrong_login(caller, why);
        }
        shard.log().log_refusal(REFUSED, caller, &refusal.text);
    }
    let _ = timeout(Duration::from_secs(1), transport.write_all(&answer)).await;
    close_without_session(shard, transport);
}
