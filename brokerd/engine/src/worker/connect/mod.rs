//! The steps from an accepted socket to a session with a connection.

pub(crate) mod admission;
pub(crate) mod attach;
pub(crate) mod authenticate;
pub(crate) mod greet;
pub(crate) mod greeting;
pub(crate) mod parting;
pub(crate) mod refuse;
pub(crate) mod tls;
pub(crate) mod transport_layers;
