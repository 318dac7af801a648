//! Listeners, transports, and the workers that own connections and sessions.

mod compat;
#[doc(hidden)]
pub mod internal;
pub mod listener;
pub mod transport;
pub mod worker;
