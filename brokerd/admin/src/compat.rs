//! Paths and names of released versions. New code uses the items as they are declared.

pub(crate) mod in_doctor {
    pub use crate::doctor::{
        MemberInfo as Mate, Requirements as Needs, check_durability as promise, load_averages as load,
        two_node_warning as pair,
    };
}

pub(crate) mod in_grpc {
    pub use crate::grpc::{ApplyFn as Take, BridgeControl as Bridging, RuleControl as Ruling, UnsentTails as Rest};
}

pub(crate) mod in_health {
    pub use crate::health::Readiness as Sign;
}
