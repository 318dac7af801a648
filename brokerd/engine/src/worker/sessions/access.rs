//! A connection's state for re-authentication and for external sources of permissions. Most connections have none.

use brokerd_access::auth::{CertChain, Connection, Conversation, DecisionCache};
use mqtt::Version;
use mqtt::packet::SubscriptionOptions;
use mqtt::session::Granted;

use crate::listener::Connected;
use crate::transport::Transport;

#[derive(Default)]
pub(crate) struct AccessState {
    /// The mechanism's state during re-authentication, while it is the mechanism's turn.
    pub(crate) conversation: Option<Box<dyn Conversation>>,
    pub(crate) decisions: DecisionCache,
    /// Distinguishes this connection from later connections of its session when answers arrive.
    pub(crate) id: Option<u64>,
    /// Whether sources are being queried about the existing subscriptions.
    pub(crate) is_in_review: bool,
    /// The subscriptions that the last SUBSCRIBE repeats during an outage, as they were before. Ordered by serial.
    pub(crate) unchanged: Box<[Granted]>,
    /// The automatic subscriptions about which no source has answered yet.
    pub(crate) postponed: Box<[(String, SubscriptionOptions)]>,
}

pub(crate) fn connection_info(connected: &Connected, transport: &Transport, version: Version) -> Box<Connection> {
    Box::new(Connection {
        listener: connected.listener(),
        port: connected.peer().port(),
        certificate: transport.certificate(),
        is_mqtt_31: version == Version::V31,
    })
}

/// `None` without a client certificate.
pub(crate) fn cert_chain(connected: &Connected, transport: &Transport) -> Option<CertChain> {
    let certificates = connected.certificates(transport)?;
    let trusted_cas = connected.trusted_cas(&certificates);
    Some(CertChain::new(connected.listener(), certificates, trusted_cas))
}
