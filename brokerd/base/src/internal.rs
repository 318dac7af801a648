//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

use std::sync::atomic::Ordering;

use crate::datadir::{DataDir, Error};
use crate::router::OnDelivered;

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
