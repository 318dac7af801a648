//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::start::saved_queues::{
    DamagedQueues, RestoredQueues, SavedQueues, down_peer_with_queue, restore_queues, save_queues,
};
