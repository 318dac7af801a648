//! Paths and names of released versions. New code uses the items as they are declared.

pub mod handoff {
    pub use crate::{
        Contact, Departure, Former, Handoff, Host, Member, Network, Opened, Parts, Replica, StartError, StoreEntry,
        Timeouts, View,
    };
}
