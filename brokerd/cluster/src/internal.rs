//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::claims::last_withdrawals::{has_held_withdrawals, hold_withdrawals, release_withdrawals};
pub use crate::claims::will_handover::{hand_over_wills, take_loss_of_last_peer};
pub use crate::start::drop_handlers;
pub use crate::start::handover::{answer_handovers_with, has_full_disk, has_running_peer, request_handover};
pub use crate::start::log_readers::{await_log_readers, pending_log_reader};
pub use crate::start::roster::{
    has_left, is_draining, lacks_routes_of, leave_lock, note_stored_data, remember_generations, set_stored_routes,
    successors_for_shared_store,
};
pub use crate::start::saved_copies::SavedCopies;
pub use crate::start::saved_queues::{
    DamagedQueues, LoadedQueues, RestoredQueues, SavedQueues, await_backlogs, down_peer_with_queue,
    keep_jobs_in_queues, load_queues, peer_with_backlog, save_queues,
};
pub use crate::start::undelivered::{exchange_last_wills, undelivered_to_members, undelivered_to_orphans};
pub use crate::start::unstored::{
    await_forgotten_copies, copy_own_messages, keep_until_stored, let_full_nodes_stop_first, unstored_messages,
    watch_overflow,
};
