//! Paths of released versions. New code uses the items where they are declared.

pub mod cluster {
    #[doc(hidden)]
    pub use crate::fuzz;
    pub use crate::{
        AskError, Cluster, Contact, Departure, ForgetError, Inputs, JoinError, Link, Member, MemberState, Members,
        Process, RequestHandler, RetainedParts, RouteSum, SaveAddresses, StartError, claims, discovery, gossip, secret,
        try_bind, versions,
    };
}
