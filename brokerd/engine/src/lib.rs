//! Listeners, transports, and the workers that own connections and sessions.

pub mod listener;
pub mod transport;
pub mod worker;
