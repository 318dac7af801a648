//! The links to other nodes: opening them, and the traffic on each. Does not decide about membership.

pub(super) mod accept;
pub(super) mod dial;
mod flooding;
pub(super) mod forward;
pub(crate) mod full_disk;
pub(super) mod handshake;
pub(crate) mod last_wills;
pub(super) mod orphans;
pub(crate) mod partition;
pub(super) mod probing;
mod receive;
pub(super) mod requests;
pub(super) mod retained;
pub(super) mod roster;
pub(super) mod serve;
mod silence;
pub(super) mod stop;
mod storm;
pub(super) mod ticket_keys;
pub(super) mod unstored;
