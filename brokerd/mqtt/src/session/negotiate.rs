//! The terms that server and client agree on at CONNECT. They depend only on the CONNECT and the server's limits.

use std::sync::Arc;

use super::{Capabilities, Will};
use crate::codec::wire::MAX_VARINT;
use crate::codec::{ConnAck, MAX_PACKET_LEN, Recipient};
use crate::packet::Connect;
use crate::{Qos, ReasonCode, Version};

/// The limits of this server.
#[derive(Clone, Debug)]
pub struct ServerLimits {
    /// Our Receive Maximum.
    pub receive_maximum: u16,
    /// The maximum number of unacknowledged QoS 1 and 2 messages to a client.
    pub max_inflight: u16,
    /// Our Maximum Packet Size.
    pub max_packet_size: u32,
    /// Our Topic Alias Maximum.
    pub topic_alias_maximum: u16,
    /// The maximum number of aliases that we assign on one connection.
    pub topic_alias_out: u16,
    /// The longest keep alive for 5.0 in seconds; 0 means no limit.
    pub max_keep_alive: u16,
    /// The expiry of a 3.x session with clean session 0, in seconds.
    pub session_expiry: u32,
    /// The longest session expiry in seconds.
    pub max_session_expiry: u32,
    /// The longest client identifier in bytes.
    pub max_client_id_len: usize,
    /// The features of this server.
    pub capabilities: Capabilities,
    /// Response Information, for 5.0 clients that ask for it.
    pub response_information: Option<Arc<str>>,
}

/// The agreed terms. They own their data, because they move to the worker of the session together with the socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Negotiated {
    /// The protocol version of the connection.
    pub version: Version,
    /// Whether the client is a 3.x bridge.
    pub is_bridge: bool,
    /// The identifier from the client or the server.
    pub client_id: Arc<str>,
    /// Whether the server assigned the identifier.
    pub is_assigned: bool,
    /// Clean Session or Clean Start.
    pub clean_start: bool,
    /// The effective keep alive in seconds; 0 turns it off.
    pub keep_alive: u16,
    /// The keep alive that the client requested.
    pub asked_keep_alive: u16,
    /// The effective session expiry in seconds.
    pub session_expiry: u32,
    /// The session expiry that the client requested (5.0).
    pub asked_session_expiry: Option<u32>,
    /// The longest session expiry that a DISCONNECT may request.
    pub max_session_expiry: u32,
    /// The maximum number of unacknowledged messages that we may send to the client.
    pub window: u16,
    /// The maximum number of unacknowledged messages that the client may send to us.
    pub our_receive_maximum: u16,
    /// The largest packet that we accept.
    pub our_max_packet_size: u32,
    /// The largest packet that the client accepts.
    pub maximum_packet_size: Option<u32>,
    /// Request Problem Information.
    pub wants_reasons: bool,
    /// The maximum number of aliases that the client may use.
    pub our_alias_maximum: u16,
    /// The maximum number of aliases that we may assign.
    pub alias_maximum: u16,
    /// The user name, for display. A listener without an authenticator ignores it.
    pub username: Option<Box<str>>,
    /// The features of this server.
    pub capabilities: Capabilities,
    /// Response Information, if the client requested it.
    pub response_information: Option<Arc<str>>,
    /// Authentication Method. The caller must check that the server supports it before beginning the exchange.
    pub authentication_method: Option<Arc<str>>,
    /// The Authentication Data that ends the exchange, for the CONNACK.
    pub authentication_data: Option<Box<[u8]>>,
    /// The will of the client.
    pub will: Option<Will>,
}

/// Negotiates the terms of a CONNECT. `assign` creates a client identifier if the client has none.
///
/// # Errors
/// The code for the CONNACK, after which the connection is closed.
pub fn negotiate(
    connect: &Connect<'_>,
    limits: &ServerLimits,
    assign: impl FnOnce() -> String,
) -> Result<Negotiated, ReasonCode> {
    if connect.client_id.len() > limits.max_client_id_len {
        return Err(ReasonCode::ClientIdentifierNotValid);
    }
    let will = connect.will.as_ref().map(Will::of);
    if let Some(will) = &will {
        limits.capabilities.check_will(will)?;
    }
    let is_assigned = connect.client_id.is_empty();
    let client_id: Arc<str> = if is_assigned { assign().into() } else { connect.client_id.into() };
    let is_v5 = connect.version == Version::V5;
    let asked_session_expiry = connect.session_expiry.filter(|_| is_v5);
    let session_expiry = match (is_v5, connect.clean_start) {
        (true, _) => asked_session_expiry.unwrap_or(0).min(limits.max_session_expiry),
        (false, true) => 0,
        (false, false) => limits.session_expiry.min(limits.max_session_expiry),
    };
    // A 3.x server cannot announce a shorter keep alive, so the client may rely on its own [MQTT-3.1.2-24].
    let is_over =
        is_v5 && limits.max_keep_alive != 0 && (connect.keep_alive == 0 || connect.keep_alive > limits.max_keep_alive);
    Ok(Negotiated {
        version: connect.version,
        is_bridge: connect.is_bridge,
        client_id,
        is_assigned,
        clean_start: connect.clean_start,
        keep_alive: if is_over { limits.max_keep_alive } else { connect.keep_alive },
        asked_keep_alive: connect.keep_alive,
        session_expiry,
        asked_session_expiry,
        max_session_expiry: limits.max_session_expiry,
        window: connect.receive_maximum.min(limits.max_inflight).max(1),
        our_receive_maximum: limits.receive_maximum,
        our_max_packet_size: limits.max_packet_size,
        maximum_packet_size: connect.maximum_packet_size,
        wants_reasons: connect.request_problem_information,
        our_alias_maximum: if is_v5 { limits.topic_alias_maximum } else { 0 },
        alias_maximum: if is_v5 { connect.topic_alias_maximum.min(limits.topic_alias_out) } else { 0 },
        username: connect.username.map(Into::into),
        capabilities: limits.capabilities,
        response_information: limits
            .response_information
            .clone()
            .filter(|_| is_v5 && connect.request_response_information),
        authentication_method: connect.authentication_method.map(Into::into),
        authentication_data: None,
        will,
    })
}

impl Negotiated {
    /// The CONNACK with the agreed terms. It states only what differs from the defaults (5.0 section 3.2.2.3).
    #[must_use]
    pub fn connack(&self, session_present: bool) -> ConnAck<'_> {
        let mut ack = ConnAck::new(ReasonCode::Success, session_present);
        if self.version != Version::V5 {
            return ack;
        }
        ack.assigned_client_id = self.is_assigned.then_some(&*self.client_id);
        ack.server_keep_alive = (self.keep_alive != self.asked_keep_alive).then_some(self.keep_alive);
        let expiry_differs = self.asked_session_expiry.unwrap_or(0) != self.session_expiry;
        ack.session_expiry = expiry_differs.then_some(self.session_expiry);
        ack.receive_maximum = (self.our_receive_maximum != u16::MAX).then_some(self.our_receive_maximum);
        // Omitted if only the protocol limits a packet (3.2.2.3.6). Clients accept at most the largest Variable Byte
        // Integer.
        let is_limited = (self.our_max_packet_size as usize) < MAX_PACKET_LEN;
        ack.maximum_packet_size = is_limited.then_some(self.our_max_packet_size.min(MAX_VARINT as u32));
        ack.topic_alias_maximum = (self.our_alias_maximum != 0).then_some(self.our_alias_maximum);
        let Capabilities { max_qos, retain, wildcards, subscription_ids, shared, exclusive: _ } = self.capabilities;
        ack.maximum_qos = (max_qos != Qos::ExactlyOnce).then_some(max_qos);
        ack.retain_available = (!retain).then_some(false);
        ack.wildcard_available = (!wildcards).then_some(false);
        ack.subscription_ids_available = (!subscription_ids).then_some(false);
        ack.response_information = self.response_information.as_deref();
        ack.shared_available = (!shared).then_some(false);
        ack.authentication_method = self.authentication_method.as_deref(); // [MQTT-4.12.0-5]
        ack.authentication_data = self.authentication_data.as_deref();
        ack
    }

    /// The client's limits for responses.
    #[must_use]
    pub const fn recipient(&self) -> Recipient {
        let maximum_packet_size = match self.maximum_packet_size {
            Some(size) => size,
            None => u32::MAX,
        };
        Recipient { version: self.version, maximum_packet_size, wants_reasons: self.wants_reasons }
    }

    /// The QoS of the will, if the client has one.
    #[must_use]
    pub fn will_qos(&self) -> Option<Qos> {
        self.will.as_ref().map(Will::qos)
    }
}
