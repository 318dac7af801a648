//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

use crate::datadir::{DataDir, Error};

/// Replaces a file of the data directory. After a crash, it has either the old bytes or the new ones.
///
/// # Errors
/// The disk is full, or has failed.
pub fn write_data_file(directory: &DataDir, name: &str, bytes: &[u8]) -> Result<(), Error> {
    directory.write(name, bytes)
}
