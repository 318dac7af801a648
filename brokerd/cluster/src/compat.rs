//! Paths and names of released versions. New code uses the items as they are declared.

pub mod cluster {
    #[doc(hidden)]
    pub use crate::fuzz;
    pub use crate::{
        Answer, AskError, Cluster, Contact, Departure, ForgetError, Inputs, JoinError, Link, Member, MemberState,
        Members, Process, Remember, RetainedParts, RouteSum, StartError, claims, discovery, gossip, secret, try_bind,
        versions,
    };
}

pub use crate::{RequestHandler as Answer, SaveAddresses as Remember};

pub(crate) mod in_discovery {
    pub use crate::discovery::{LocalNode as Own, MAX_ADDRESSES as MOST, from_config as by};
}
