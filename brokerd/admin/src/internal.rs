//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::grpc::feature_counters::{FeatureCounters, show_counters};
pub use crate::grpc::set_aside::{count_set_aside, watch_set_aside};
pub use crate::grpc::stored_config::{ConfigAccess, ConfigControl, LINK_USER};
