//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::backend::QueuedId;
pub use crate::embedded::replica::set_aside::{SET_ASIDE_MARK, SetAsideReason, SetAsideStore, set_aside};
pub use crate::fan_out::{FAN_OUT_END, cursor_note, early_note, fan_out_position, session_has};
pub use crate::format::delayed_file::{decode_delayed_file, encode_delayed_file};
pub use crate::front::overflow::{
    allow_overflow, count_overflow, find_unwritten, first_unwritten_will, has_overflow, has_unwritten_delayed,
    is_falling_behind, is_nearly_full, may_lack_changes,
};
pub use crate::front::queued_ids::{OVERFLOW_NOTE, QueuedIds, index_queues, queued_ids};
pub use crate::front::spare_space::{spare_bytes, spare_space_shrinks};
pub use crate::record::{successor_id, superseded_id};
pub use crate::reserve::{adds_only_unrepeatable, drop_replaced_will};
