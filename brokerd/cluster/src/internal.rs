//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::claims::will_handover::hand_over_wills;
pub use crate::start::roster::{delay_leave, set_stored_routes, unmet_members};
pub use crate::start::saved_queues::{
    DamagedQueues, LoadedQueues, RestoredQueues, SavedQueues, await_backlogs, down_peer_with_queue, load_queues,
    peer_with_backlog, save_queues,
};
