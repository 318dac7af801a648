//! Paths of released versions. New code uses the items where they are declared.

pub mod handoff {
    pub use crate::{
        Contact, Departure, Former, Handoff, Host, Member, Network, Opened, Parts, Replica, StartError, StoreEntry,
        Timeouts, View,
    };
}
