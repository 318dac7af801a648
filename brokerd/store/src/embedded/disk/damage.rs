use std::error::Error;
use std::iter::successors;

use fjall::Keyspace;
use rustix::io::Errno;

use crate::error::StoreError;

/// Temporary errors, because the process lacks a resource. A later read may succeed. All other errors mean damage.
const TRANSIENT: [Errno; 4] = [Errno::INTR, Errno::MFILE, Errno::NFILE, Errno::NOMEM];

pub(super) fn read_error(table: &Keyspace, error: &fjall::Error) -> StoreError {
    let causes = successors(error.source(), |cause| (**cause).source());
    let errno = causes.filter_map(|cause| cause.downcast_ref()).find_map(Errno::from_io_error);
    if errno.is_some_and(|errno| TRANSIENT.contains(&errno)) {
        return StoreError::Unavailable(format!("cannot be read: {error}"));
    }
    StoreError::Damaged(table.path().display().to_string(), error.to_string())
}
