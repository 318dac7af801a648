//! Listeners, transports, and the workers that own connections and sessions.

mod compat;
pub mod listener;
pub mod transport;
pub mod worker;
