//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

use std::sync::atomic::Ordering;

pub use crate::datadir::rollback::{allow_rollback, forbid_rollback};
use crate::datadir::{DataDir, Error};
pub use crate::mode::ClusterMode;
pub use crate::router::index::full_queues::{
    ANY_FULL_STORE_FILTER, full_store_filter, full_stores, is_full_store_filter, refused_mqtt3_filter,
};
pub use crate::router::index::histories::{ANY_HISTORY_FILTER, only_history_filter, peers_with_only_histories};
use crate::router::{OnDelivered, Ticket};
pub use crate::shares::{Shares, share_of};
pub use crate::tasks::blocking_future;

/// Who waits for a [`Ticket`]. That type cannot grow, so the highest bits of its token have this value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TicketKind {
    /// A sender that repeats a refused message.
    Refusable = 0,
    /// Nobody would repeat the message, which is a will for example.
    Accepted = 1,
    /// A job from the backlog of another node, on its way to another member.
    Backlog = 2,
    /// A publisher that can only be refused by closing its connection.
    Mqtt3 = 3,
}

impl TicketKind {
    const SHIFT: u32 = 62;

    #[inline]
    #[must_use]
    pub const fn token(self, number: u64) -> u64 {
        (self as u64) << Self::SHIFT | number
    }

    #[inline]
    #[must_use]
    pub fn of(ticket: Option<Ticket>) -> Self {
        match ticket.map(|ticket| ticket.token >> Self::SHIFT) {
            Some(0) => Self::Refusable,
            Some(2) => Self::Backlog,
            Some(3) => Self::Mqtt3,
            _ => Self::Accepted,
        }
    }
}

/// Replaces a file of the data directory. After a crash, it has either the old bytes or the new ones.
///
/// # Errors
/// The disk is full, or has failed.
pub fn write_data_file(directory: &DataDir, name: &str, bytes: &[u8]) -> Result<(), Error> {
    directory.write(name, bytes)
}

/// Lets a full disk store these deliveries in its reserve. Their publishers have their acknowledgements, so a refusal
/// would lose them.
pub fn allow_reserve(done: &OnDelivered) {
    done.may_use_reserve.store(true, Ordering::Relaxed);
}

#[inline]
#[must_use]
pub fn may_use_reserve(done: &OnDelivered) -> bool {
    done.may_use_reserve.load(Ordering::Relaxed)
}

/// Like [`OnDelivered::fail`], for a full store. The outcome is `FullThere` unless something else fails too.
pub fn fail_for_space(done: &OnDelivered) {
    done.lacks_space.store(true, Ordering::Release);
}

/// Whether a holder may send this message too.
#[must_use]
pub fn is_will_or_last_event(id: mqtt::MessageId) -> bool {
    crate::registry::is_will(id) || crate::registry::event_order(id).is_some_and(|(_, is_last)| is_last)
}

/// The bytes of memory until the node refuses new clients. Negative beyond that.
#[must_use]
pub fn spare_memory(overload: &crate::overload::Overload) -> i64 {
    overload.spare_bytes()
}

/// Reports memory that a history holds only until others need it. Repeat this every second.
pub fn report_yielding_memory(overload: &crate::overload::Overload, bytes: u64) {
    overload.set_yielding(bytes);
}
