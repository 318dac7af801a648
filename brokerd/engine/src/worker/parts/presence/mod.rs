//! Events about clients, for `$presence/CLIENTID` and for event rules. Another node holds the last event of each
//! client, in case this one fails.

pub(crate) mod order;

use std::sync::Arc;

use brokerd_base::registry::{ClientEvent, Epoch};
use mqtt::session::Closing;
use mqtt::{Message, Qos, ReasonCode};

/// Seconds in which a client of a failed node can connect again, so that nobody learns that it was gone.
pub(crate) const RETURN: u32 = 3;
/// The reason of a client whose node could not say goodbye.
pub(crate) const NODE_FAILED: &str = "its node failed";
/// UTF-8 text, as a property of MQTT 5.0.
const IS_TEXT: [u8; 2] = [1, 1];
/// The most bytes of filters in one event. The rest follows in the next one.
pub(crate) const FILTERS: usize = 64 << 10;

/// Why a connection has ended, in the words of EMQX.
pub(crate) fn disconnect_cause(closing: Closing, is_discarding: bool) -> String {
    let cause = match closing {
        Closing::Normal => "normal",
        Closing::WithWill => "disconnect_with_will_message",
        Closing::Lost => "tcp_closed",
        Closing::Violation(_) => "protocol_error",
        Closing::Redirected => "use_another_server",
        Closing::Server(ReasonCode::SessionTakenOver) if is_discarding => "discarded",
        Closing::Server(ReasonCode::SessionTakenOver) => "takenover",
        Closing::Server(ReasonCode::AdministrativeAction) => "kicked",
        Closing::Server(ReasonCode::KeepAliveTimeout) => "keepalive_timeout",
        Closing::Server(ReasonCode::NotAuthorized) => "not_authorized",
        Closing::Server(ReasonCode::Banned) => "banned",
        Closing::Server(ReasonCode::ServerShuttingDown) => "server_shutting_down",
        Closing::Server(ReasonCode::ServerBusy) => "server_busy",
        Closing::Server(ReasonCode::QuotaExceeded) => "quota_exceeded",
        Closing::Server(_) => "internal_error",
    };
    cause.to_owned()
}

pub(crate) fn event_message(event: &ClientEvent, topic: &str) -> Message {
    let mut message = Message::new(topic, &IS_TEXT, &event.to_json());
    message.qos = Qos::AtLeastOnce;
    message
}

/// The client ids, and the connections that have ended.
pub(crate) type Former = Vec<(Arc<str>, Epoch)>;

/// Finds the clients without a saved end of their connection.
pub(crate) fn connected_before(sessions: &[store::SessionHead]) -> Former {
    let was_connected = |head: &&store::SessionHead| head.record.as_ref().is_some_and(|it| it.detached_at.is_none());
    let former = sessions.iter().filter(was_connected);
    former.map(|head| ((*head.client_id).into(), Epoch(head.epoch))).collect()
}
