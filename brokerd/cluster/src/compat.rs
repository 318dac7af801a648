//! Paths of released versions. New code uses the items where they are declared.

pub mod cluster {
    #[doc(hidden)]
    pub use crate::fuzz;
    pub use crate::{
        Answer, AskError, Cluster, Contact, Departure, ForgetError, Inputs, JoinError, Link, Member, MemberState,
        Members, Process, Remember, RetainedParts, RouteSum, StartError, claims, discovery, gossip, secret, try_bind,
        versions,
    };
}
