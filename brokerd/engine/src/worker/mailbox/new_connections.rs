//! Connections that have no session yet.

use brokerd_access::auth::Identity;
use mqtt::session::Negotiated;

use crate::listener::{Connected, HandshakePermit};
use crate::transport::{Detached, StdSocket};

pub(crate) struct AcceptedSocket {
    /// Non-blocking, and not registered with any runtime.
    pub(crate) socket: StdSocket,
    /// Counts as a connection of its listener until dropped.
    pub(crate) connected: Connected,
    /// A permit for a TLS handshake, held until a worker takes the socket. Limits how many connections are accepted
    /// ahead.
    pub(crate) permit: Option<HandshakePermit>,
}

pub(crate) struct ClientHandover {
    pub(crate) transport: Detached,
    pub(crate) client: AuthenticatedClient,
}

pub(crate) struct AuthenticatedClient {
    pub(crate) negotiated: Negotiated,
    pub(crate) unread: Vec<u8>,
    pub(crate) connected: Connected,
    pub(crate) identity: Identity,
}
