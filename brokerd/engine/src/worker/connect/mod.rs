//! The steps from an accepted socket to a session with a connection.

pub(crate) mod admission;
pub(crate) mod attach;
pub(crate) mod authenticate;
mod common_name;
mod forwarded;
pub(crate) mod handshake;
pub(crate) mod history;
pub(crate) mod linger;
pub(crate) mod reader;
pub(crate) mod refuse;
mod tenant_limits;
pub(crate) mod tls;
pub(crate) mod transport_layers;
